"""Prints the requirements for `make test-lower-bounds`, one on each line.

Each runtime dependency is pinned to its lower bound in pyproject.toml. The tools that run the tests
keep the versions in their lock file.
"""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
_LINTERS = {"import-linter", "mypy", "pip-tools", "ruff"}
"""No test needs these tools, and some of them require newer versions of click or rich."""


def lower_bounds(requirements: list[str]) -> dict[str, str]:
    """Return the lower bound of each requirement, by name. Raises ValueError if one has none."""
    bounds = {}
    for requirement in requirements:
        match = re.match(r"([\w-]+)>=([\d.]+)", requirement)
        if match is None:
            raise ValueError(f"the dependency {requirement} needs a lower bound, as in NAME>=1.2")
        bounds[match[1]] = match[2]
    return bounds


def locked(file: Path) -> dict[str, str]:
    """Return the versions in a lock file, by name."""
    return dict(re.findall(r"^([\w-]+)==(\S+)", file.read_text(), re.MULTILINE))


def main() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    versions = lower_bounds(project["dependencies"])
    tools = locked(ROOT / "packaging/requirements-dev.txt")
    for name in project["optional-dependencies"]["dev"]:
        if name not in _LINTERS:
            versions[name] = tools[name]
    for name, version in versions.items():
        print(f"{name}=={version}")


if __name__ == "__main__":
    main()
