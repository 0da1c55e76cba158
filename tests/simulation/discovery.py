"""Finds the modules with stories and mutations, so that a new module needs no registration."""

import importlib
import pkgutil
from pathlib import Path


def modules(folder):
    """Import and return the modules in one of this package's folders, sorted by name."""
    directory = Path(__file__).parent / folder
    names = sorted(module.name for module in pkgutil.iter_modules([str(directory)]))
    return [importlib.import_module(f"{__package__}.{folder}.{name}") for name in names]


def stories(*, without=()):
    """Return the stories by name, except for those of the modules in `without`."""
    by_name = {}
    for module in modules("stories"):
        if module not in without:
            by_name.update(module.ALL)
    return by_name
