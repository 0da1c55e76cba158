"""`possible` lists the damages that a host can suffer, and `choose` picks one of them.

The targets come from the host's directories and from systemd, so they include files and units that
raftd's checks do not know.
"""

from __future__ import annotations

import random
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import PurePath
from typing import NamedTuple

from tests.hosts.damage.cluster import SERVICE
from tests.hosts.package.machine import Machine

_DATA = "/var/lib/raftd"
_COPY = "/root/undamaged"
_WEIGHTS = {"delete": 4, "truncate": 4, "owner": 3, "mode": 3, "disable": 1, "mask": 2}
_HARMLESS = ("touch", "comment", "backup")
_UNITS = f"""
systemctl list-units --plain --no-legend --state=active 'raftd*' | cut -d' ' -f1
find /etc/systemd/system -type l -name 'raftd*' -printf '%f\\n'
systemctl list-dependencies --plain --full {SERVICE} | grep -o 'raftd.*'
echo {SERVICE}
"""


class Damage(NamedTuple):
    kind: str
    target: str
    detail: str
    script: str
    repair: str | None
    """A script, or None if the file is open and therefore cannot be put back."""

    def __str__(self) -> str:
        return f"{self.kind} {self.target} {self.detail}".strip()

    @property
    def is_harmless(self) -> bool:
        return self.kind in _HARMLESS

    @property
    def loses_data(self) -> bool:
        return self.kind in {"delete", "truncate"} and self.target.startswith(_DATA)

    @property
    def family(self) -> tuple[str, str]:
        """The kind and the target, without the numbers of nodes, segments and snapshots."""
        return self.kind, re.sub(r"[0-9a-f]{8,}|\d+", "N", self.target)


def possible(host: Machine) -> list[Damage]:
    pid = host.show(f"raftd@{host.name}", "MainPID")
    links = host.run("find", f"/proc/{pid}/fd", "-printf", r"%l\n", check=False).stdout
    opened = [PurePath(each) for each in links.splitlines()]
    opened.append(PurePath(f"{_DATA}-ca"))  # The sandbox has mounted this directory.
    listed = host.until(rf"find /etc/raftd {_DATA} {_DATA}-ca -type f,d -printf '%p %y %u %m %s\n'")
    found: list[Damage] = []
    for line in sorted(listed.splitlines()):
        path, kind, owner, mode, size = line.rsplit(" ", 4)
        is_open = any(each.is_relative_to(path) for each in opened)
        found += _losses(path, int(size) if kind == "f" else 0, is_open=is_open)
        found += _permissions(path, owner, mode, is_file=kind == "f")
        found += _harmless(path, is_file=kind == "f")
    for unit in sorted(set(host.sh(_UNITS).split())):
        name = shlex.quote(unit)
        found.append(Damage("mask", unit, "", f"systemctl mask {name}", f"systemctl unmask {name}"))
        if host.show(unit, "UnitFileState") == "enabled":
            disable, enable = f"systemctl disable {name}", f"systemctl enable {name}"
            found.append(Damage("disable", unit, "", disable, enable))
            script, repair = f"{disable}; {enable} --runtime", f"{disable} --runtime; {enable}"
            found.append(Damage("disable", unit, "but enable until the reboot", script, repair))
    return found


def _with_copy(path: str, command: str) -> tuple[str, str]:
    """Return a script that applies the command to the path, and a script that undoes it."""
    name = shlex.quote(path)
    return f"rm -rf {_COPY}; cp -a {name} {_COPY}; {command} {name}", f"cp -aT {_COPY} {name}"


def _losses(path: str, size: int, *, is_open: bool) -> Iterator[Damage]:
    commands = [("delete", "", "rm -r")]
    if size:
        sizes = {"to 0": 0, "to a tenth": size // 10, "to half": size // 2, "by 2 bytes": -2}
        commands += [("truncate", text, f"truncate --size={to}") for text, to in sizes.items()]
    for kind, detail, command in commands:
        script, repair = _with_copy(path, command)
        yield Damage(kind, path, detail, script, None if is_open else repair)


def _permissions(path: str, owner: str, mode: str, *, is_file: bool) -> Iterator[Damage]:
    name = shlex.quote(path)
    modes = ("000", "400", "644", "666") if is_file else ("000", "500", "700", "755", "777")
    for kind, command, old, values in (
        ("owner", "chown", owner, ("root", "nobody")),
        ("mode", "chmod", mode, modes),
    ):
        repair = f"test ! -e {name} || {command} {old} {name}"
        for new in values:
            if new != old:
                yield Damage(kind, path, f"to {new}", f"{command} {new} {name}", repair)


def _harmless(path: str, *, is_file: bool) -> Iterator[Damage]:
    name = shlex.quote(path)
    yield Damage("touch", path, "", f"touch --no-create {name}", "true")
    if is_file and not path.startswith(_DATA):
        for end in (".bak", "~", ".dpkg-old"):
            yield Damage(
                "backup", path, f"as *{end}", f"cp {name} {name}{end}", f"rm -f {name}{end}"
            )
        if path.endswith((".toml", ".pem")):
            yield Damage("comment", path, "", *_with_copy(path, "sed -i '$a # Reviewed.'"))


def choose(chance: random.Random, among: Sequence[Damage], earlier: Sequence[Damage]) -> Damage:
    """Pick a kind, and then one of the targets that have suffered it least often."""
    kinds = sorted({each.kind for each in among})
    (kind,) = chance.choices(kinds, [_WEIGHTS.get(each, 1) for each in kinds])
    families = sorted({each.family for each in among if each.kind == kind})
    chance.shuffle(families)
    counts = Counter(each.family for each in earlier)
    family = min(families, key=lambda each: counts[each])
    return chance.choice([each for each in among if each.family == family])
