"""`read`: finds the sets and jobs that are set up on this host.

It reads systemd's files and starts no process. Call it in a thread.
"""

from __future__ import annotations

import re
from pathlib import Path

from raftd.node.diagnosis import units
from raftd.workloads.host_records import DROP_IN, MARK_SUFFIX, MARKS, Inventory, job_in

_ETC = "etc/systemd/system"
_UNIT_DIRECTORIES = (_ETC, "run/systemd/system", "lib/systemd/system")


def read(name: str) -> Inventory | None:
    """Return the inventory, or None if it is unknown, or the node `name` is not a service."""
    if not units.invocation(f"raftd@{name}.service"):
        return None
    try:
        enabled = _enabled_units()
        drop_ins = _drop_ins()
        files = _names_in(units.ROOT / MARKS)
    except OSError:
        return None
    agents = [unit for unit in enabled if unit.startswith(units.AGENT)]
    timed = [unit for unit in drop_ins if f"{unit.removesuffix('.service')}.timer" in enabled]
    return Inventory(
        sets=tuple(sorted({units.elected_by(agent) for agent in agents})),
        services={service: job_in(text) or "" for service, text in drop_ins.items()},
        timed=tuple(timed),
        marks=tuple(file.removesuffix(MARK_SUFFIX) for file in files),
    )


def installed_jobs(name: str) -> dict[str, str]:
    """Return a service for each job whose drop-in certainly uses the node `name`."""
    if not units.invocation(f"raftd@{name}.service"):
        return {}
    try:
        drop_ins = _drop_ins()
    except OSError:
        return {}
    services: dict[str, str] = {}
    for service, text in drop_ins.items():
        is_own = "--socket=" not in text and set(re.findall(r"--node=(\S+)", text)) <= {name}
        if is_own and (job := job_in(text)):
            services.setdefault(job, service)
    return services


def _enabled_units() -> set[str]:
    enabled: set[str] = set()
    for directory in _UNIT_DIRECTORIES:
        for name in _names_in(units.ROOT / directory):
            if name.endswith((".wants", ".requires")):
                enabled.update(_names_in(units.ROOT / directory / name))
    return enabled


def _drop_ins() -> dict[str, str]:
    """Return the text of each service's drop-in. It is empty if the node may not look at it."""
    texts = {}
    for name in _names_in(units.ROOT / _ETC):
        if not name.endswith(".d"):
            continue
        try:
            text = (units.ROOT / _ETC / name / DROP_IN).read_text("ascii", errors="replace")
        except (FileNotFoundError, NotADirectoryError):
            continue
        except PermissionError:
            text = ""
        texts[name.removesuffix(".d")] = text
    return texts


def _names_in(directory: Path) -> list[str]:
    """List a directory, which may be missing. The names of units and jobs are always ASCII."""
    try:
        return sorted(path.name for path in directory.iterdir() if path.name.isascii())
    except (FileNotFoundError, NotADirectoryError):
        return []
