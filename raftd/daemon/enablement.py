"""`facts`: reports raftd's running systemd units that would not start at the next boot.

It reads systemd's links and starts no process. Call it in a thread.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from shlex import join

from raftd.findings import Fact
from raftd.node.diagnosis import units

_TARGET = "raftd.target"
_DAEMONS = ("raftd-elect@", "raftd-replica@", "raftd-fence@")
_ETC = "etc/systemd/system"
_AT_BOOT = (_ETC, "run/systemd/generator", "usr/local/lib/systemd/system", "lib/systemd/system")


def facts(*, is_alone: bool) -> Iterator[Fact]:
    """Yield a fact if a unit is masked or not enabled. Raises OSError if that is unknown.

    `is_alone` says that this node is the only member."""
    own_id = os.environ.get("INVOCATION_ID")
    if not own_id:
        return
    running = _running_units()
    nodes = [unit for unit in running if unit.startswith("raftd@")]
    own = [unit for unit in nodes if units.invocation(unit) == own_id]
    if not own:  # this process is not a raftd@ service
        return
    if is_alone and not _wanted_by(own[0]):  # somebody is only trying raftd out
        return
    daemons = own + [unit for unit in running if unit.startswith(_DAEMONS)]
    wanted_by = {unit: _wanted_by(unit) for unit in daemons}
    # The target must be enabled too if it starts one of the units, or will after the repair.
    if any(by in {_TARGET, ""} for by in wanted_by.values()):
        wanted_by[_TARGET] = _wanted_by(_TARGET)
    slices = [file.name for file in (units.ROOT / _ETC).glob("system-raftd*.slice")]
    masked: set[str] = set()
    for unit in (*wanted_by, *slices):
        masked.update(_masks(unit))
    disabled = [unit for unit, by in wanted_by.items() if not by]
    if masked or disabled:
        yield _not_enabled(sorted(masked), disabled)


def _running_units() -> list[str]:
    """Return raftd's running units. systemd keeps a link "invocation:UNIT" for each of them."""
    links = (units.ROOT / "run/systemd/units").glob("invocation:raftd*")
    return sorted(link.name.partition(":")[2] for link in links)


def _not_enabled(masked: list[str], disabled: list[str]) -> Fact:
    states = [f"{unit} is masked" for unit in masked]
    states += [f"{unit} is not enabled" for unit in disabled]
    steps = []
    if masked:
        steps.append(join(["systemctl", "unmask", *masked]))
    if disabled:
        steps.append(join(["systemctl", "enable", *disabled]))
    cause = f"not all of raftd's units would start at boot: {', '.join(states)}"
    return Fact("unit-not-enabled", cause, " && ".join(steps))


def _wanted_by(unit: str) -> str:
    """Return a unit that pulls `unit` in at boot, or "". The usual links are tried first."""
    for usual in ("multi-user.target", _TARGET):
        if (units.ROOT / _ETC / f"{usual}.wants" / unit).is_symlink():
            return usual
    for top in _AT_BOOT:
        for directory in (units.ROOT / top).glob("*.target.*s"):  # .wants and .requires
            # raftd-elect@NAME.target requires raftd-elect@NAME.target.service.
            if any((directory / n).is_symlink() for n in (unit, unit.removesuffix(".service"))):
                return directory.stem
    return ""


def _masks(unit: str) -> Iterator[str]:
    """Yield the unit or its template if it is masked: an empty file, or a link to /dev/null."""
    template = f"{unit.partition('@')[0]}@.service"
    for name in (unit, template):
        file = units.ROOT / _ETC / name
        if file.exists():
            if not file.stat().st_size:
                yield name
            return
