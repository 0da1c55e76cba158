"""`findings`: reports raftd's running systemd units that would not start at the next boot.

It reads systemd's links and starts no process. Call it in a thread.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from shlex import join

from raftd.findings import Finding, finding
from raftd.node.diagnosis import units

_TARGET = "raftd.target"
_DAEMONS = ("raftd-elect@", "raftd-replica@", "raftd-fence@")
_ETC = "etc/systemd/system"
_AT_BOOT = (_ETC, "run/systemd/generator", "usr/local/lib/systemd/system", "lib/systemd/system")


def findings(name: str, *, is_alone: bool) -> Iterator[Finding]:
    """Raises OSError if the result is unknown."""
    if not (own_id := os.environ.get("INVOCATION_ID")):
        return
    links = (units.ROOT / "run/systemd/units").glob("invocation:raftd*")
    running = sorted(each.name.partition(":")[2] for each in links)
    own = [u for u in running if u.startswith("raftd@") and units.invocation(u) == own_id]
    if not own or (is_alone and not _wanted_by(own[0])):  # not a service, or only a trial
        return
    daemons = own + [each for each in running if each.startswith(_DAEMONS)]
    wanted = {each: _wanted_by(each) for each in daemons}
    if any(by in {_TARGET, ""} for by in wanted.values()):
        wanted[_TARGET] = _wanted_by(_TARGET)
    slices = [each.name for each in (units.ROOT / _ETC).glob("system-raftd*.slice")]
    faults = {
        "unmask": sorted({mask for each in (*wanted, *slices) for mask in _masks(each)}),
        "enable": [each for each, by in wanted.items() if not by],
    }
    states = [f"{each} is masked" for each in faults["unmask"]]
    states += [f"{each} is not enabled" for each in faults["enable"]]
    if states:
        steps = [join(["systemctl", verb, *names]) for verb, names in faults.items() if names]
        cause = f"not all of raftd's units would start at boot: {', '.join(states)}"
        yield finding("unit-not-enabled", name, cause, " && ".join(steps), name)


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
    for each in (unit, f"{unit.partition('@')[0]}@.service"):
        if (file := units.ROOT / _ETC / each).exists():
            if not file.stat().st_size:
                yield each
            return
