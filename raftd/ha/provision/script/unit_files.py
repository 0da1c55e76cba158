"""`UnitFiles`: collects the administrator's files for some units, and what these units need.

Unit files and drop-ins in /etc are copied. Everything else, such as a packaged unit or a line in
/etc/fstab, is a need. The directories are searched directly, because systemd reports the drop-ins
as of its last reload, and knows a template only through its loaded instances.
"""

from __future__ import annotations

import grp
import os
import pwd
import re
import shlex
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.programs import run
from raftd.ha.base.strict_files import Unreadable, list_names, read_text
from raftd.ha.local import files, service_commands
from raftd.ha.provision.script import needs
from raftd.ha.provision.script.model import File, Link, Need
from raftd.ha.systemd.mounts import mount_point
from raftd.ha.systemd.unit import address_of
from raftd.ha.systemd.unit_set import Graph, is_replicated

UNITS = "/etc/systemd/system"
_DIRECTORIES = (UNITS, f"{UNITS}.control")
"""`systemctl set-property` writes to the second."""
_STARTS = {"Requires", "Requisite", "Wants", "BindsTo", "Upholds", "OnFailure", "OnSuccess"}
_UNIT_NAME = re.compile(r"\w[\w:.\\-]*(@[\w:.\\-]*)?\.(service|target|socket|timer|path|slice)")
_SETTING = re.compile(r"^[ \t]*(\w+)[ \t]*=[ \t]*(.*?)[ \t\r]*$", re.MULTILINE)


def local(path: str) -> Path:
    return Path(f"{files.TOP}{path}")


def template_of(unit: str) -> str:
    """Return a@.service for a@b.service, and the unit itself if it is no instance."""
    return re.sub(r"@.*\.", "@.", unit)


def settings_in(content: bytes) -> list[tuple[str, str]]:
    """Return the keys and values in a unit file."""
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", os.fsdecode(content))
    return _SETTING.findall(text.replace("\\\n", " "))


def read_file(path: str) -> File:
    """Return a file with its mode and owner. Raises Failure."""
    try:
        status = local(path).stat()
        if not stat.S_ISREG(status.st_mode):
            raise OSError(0, "it is not a regular file")  # noqa: TRY301
        content = local(path).read_bytes()
    except OSError as error:
        raise Unreadable(Path(path), error.strerror) from None
    user, group = str(status.st_uid), str(status.st_gid)
    with suppress(KeyError):
        user = pwd.getpwuid(status.st_uid).pw_name
    with suppress(KeyError):
        group = grp.getgrgid(status.st_gid).gr_name
    return File(path, content, stat.S_IMODE(status.st_mode), f"{user}:{group}")


class UnitFiles:
    """The files and needs of one set or job. Methods raise Failure.

    `generated` are the files that a command of the script writes. `elsewhere` are the units that
    another set or job describes."""

    def __init__(
        self, graph: Graph, generated: Collection[str] = (), elsewhere: Collection[str] = ()
    ) -> None:
        self._graph = graph
        self._generated = generated
        self._seen = set(elsewhere)
        self._entries: dict[str, File | Link] = {}
        self.needs: set[Need] = set()
        self.notes: set[str] = set()

    @property
    def entries(self) -> tuple[File | Link, ...]:
        return tuple(self._entries[path] for path in sorted(self._entries))

    def add_units(self, names: Iterable[str]) -> None:
        """Add units or templates, and the other units that their files start."""
        new_names = sorted(set(names) - self._seen)
        self._seen.update(new_names)
        for name in new_names:
            self._add_unit(name)

    def _add_unit(self, name: str) -> None:
        if address := address_of(name):
            self.needs.add(Need("address", address.replace("-", "/", 2)))
        if not name.startswith("raftd-"):
            if is_replicated(self._graph[_queryable(name)]):  # `raftctl disks add` writes it.
                self.add_drop_ins(name)
                return
            if not self._has_own_file(name):
                self._need_unit(name)
            self._need_programs(name)
        self.add_files(name)

    def add_files(self, name: str) -> None:
        """Add the administrator's unit file, drop-ins and links for a unit."""
        for unit in (name, template_of(name)):
            self.add_path(f"{UNITS}/{unit}")
            for directory in (f"{UNITS}/{unit}.wants", f"{UNITS}/{unit}.requires"):
                for started in list_names(local(directory)):
                    self.add_path(f"{directory}/{started}")
                    self._add_dependency(started)
        self.add_drop_ins(name)

    def add_drop_ins(self, name: str) -> None:
        stem, _, kind = name.rpartition(".")
        prefix = stem.partition("@")[0]
        # The drop-ins in a-.service.d apply to a-b.service.
        shared = [f"{prefix[: dash.end()]}.{kind}" for dash in re.finditer("-", prefix)]
        for unit in (name, template_of(name), *shared):
            for directory in _DIRECTORIES:
                for path in _drop_ins(f"{directory}/{unit}.d"):
                    self.add_path(path)
            for path in _drop_ins(f"/usr/local/lib/systemd/system/{unit}.d"):
                self.needs.add(Need("file", path))
            for path in _drop_ins(f"/run/systemd/system/{unit}.d"):
                self.notes.add(f"{path} is not copied, because it does not survive a reboot.")
        for path in _drop_ins(f"{UNITS}/{kind}.d"):
            self.notes.add(f"{path} is not copied, because it applies to every {kind}.")

    def add_path(self, path: str) -> None:
        """Add a file or link if it exists, and what its settings refer to."""
        if path in self._entries or path in self._generated or not os.path.lexists(local(path)):
            return
        if local(path).is_symlink():
            self._add_link(path)
            return
        file = read_file(path)
        self._entries[path] = file
        user, _, group = file.owner.partition(":")
        self._need_account("user", user)
        self._need_account("group", group)
        if not path.endswith(".toml"):
            self._add_references(settings_in(file.content))

    def _add_link(self, path: str) -> None:
        target = str(local(path).readlink())
        if Path(path).parent.suffix in {".wants", ".requires"}:
            # Only the link's name matters. Its target depends on the release of Debian.
            target = re.sub(r"^/usr/lib/", "/lib/", target)
        elif target != os.devnull:
            self.needs.add(Need("file", os.path.normpath(Path(path).parent / target)))
        self._entries[path] = Link(path, target)

    def _add_references(self, settings: list[tuple[str, str]]) -> None:
        has_dynamic_user = any(key == "DynamicUser" for key, _ in settings)
        for key, value in settings:
            if key in _STARTS:
                for unit in value.split():
                    self._add_dependency(re.sub(r"@.*%.*\.", "@.", unit))
            elif key in {"User", "Group"} and not has_dynamic_user:
                self._need_account(key.lower(), value)
            elif key == "EnvironmentFile":
                self._need_if_present(Need("file", value.removeprefix("-")))
            elif key.startswith("Exec"):
                with suppress(ValueError):  # systemd rejects such a line too.
                    for need in needs.of_arguments(shlex.split(value.lstrip("-@:+!|"))):
                        self._need_if_present(need)

    def _add_dependency(self, name: str) -> None:
        """Add a unit that a file starts. Packaged units bring their own dependencies."""
        if name in self._seen or not _UNIT_NAME.fullmatch(name):
            return
        if self._has_own_file(name) or address_of(name):
            self.add_units([name])
        elif self._graph[_queryable(name)].load == "loaded" and not name.startswith("raftd"):
            self._need_unit(name)

    def _has_own_file(self, name: str) -> bool:
        return any(os.path.lexists(local(f"{UNITS}/{unit}")) for unit in (name, template_of(name)))

    def _need_unit(self, name: str) -> None:
        unit = self._graph[_queryable(name)]
        if name.endswith(".slice") and not unit.path:  # systemd creates it on demand.
            return
        source = unit.path
        if unit.path.startswith("/run/"):  # A generator has created the file.
            generated = dict(settings_in((read_text(local(unit.path)) or "").encode()))
            source = generated.get("SourcePath", "")
        if source == "/etc/fstab":
            line = _fstab_line(mount_point(name))
            source = f"the line `{line}` in /etc/fstab, after `systemctl daemon-reload`"
        self.needs.add(Need("unit", _queryable(name), source))

    def _need_programs(self, name: str) -> None:
        if name.endswith(".service") and "@." not in name:
            shown = run("systemctl", *service_commands.show(name))
            for program in service_commands.required_programs(shown):
                self.needs.add(Need("program", program))
        elif name.endswith(".mount"):
            text = read_text(local(self._graph[name].path)) or ""
            file_system = dict(settings_in(text.encode())).get("Type", "")
            self._need_if_present(Need("program", f"/sbin/mount.{file_system}"))

    def _need_if_present(self, need: Need) -> None:
        """Add a need unless this host does without it, as it may if a drop-in overrides a line."""
        is_path = need.name.startswith("/")
        is_present = os.path.exists(need.name) if is_path else need.kind == "program"  # noqa: PTH110
        if is_present and not need.name.startswith(("/run/", "/var/run/", "/tmp/")):  # noqa: S108
            self.needs.add(need)

    def _need_account(self, kind: str, name: str) -> None:
        if name != "root" and re.fullmatch(r"[^\W\d][\w.@-]*", name):
            self.needs.add(Need(kind, name))


def _queryable(name: str) -> str:
    """systemd cannot show a template, but can show any instance of it."""
    return name.replace("@.", "@any.")


def _drop_ins(directory: str) -> Iterator[str]:
    for name in list_names(local(directory)):
        if name.endswith(".conf") and not name.startswith("."):
            yield f"{directory}/{name}"


def _fstab_line(directory: str) -> str:
    for line in (read_text(local("/etc/fstab")) or "").splitlines():
        fields = line.split()
        is_entry = len(fields) > 1 and not fields[0].startswith("#")
        if is_entry and fields[1].replace("\\040", " ").rstrip("/") == directory:
            return " ".join(fields)
    return directory
