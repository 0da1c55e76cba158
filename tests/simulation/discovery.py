"""Finds the modules with stories and mutations, so that a new module needs no registration."""

import importlib
import pkgutil
from pathlib import Path


def modules(prefix):
    """Import and return this package's modules whose names begin with `prefix`, sorted by name."""
    names = sorted(each.name for each in pkgutil.iter_modules([str(Path(__file__).parent)]))
    return [
        importlib.import_module(f"{__package__}.{name}")
        for name in names
        if name.startswith(prefix)
    ]


def stories(*, without=()):
    """Return the stories by name. Each module stories*.py lists its own in `ALL`."""
    found = (module for module in modules("stories") if module not in without)
    return {name: story for module in found for name, story in module.ALL.items()}
