"""`Drbd`: the commands, metadata and resource file of one DRBD 8.4 resource.

Everything that stops a resource uses drbdsetup, because drbdadm fails if any file in /etc/drbd.d
has an error.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Sequence
from contextlib import suppress

from raftd.ha.base import programs
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.plain_files import DRBD_MAJOR, names_in, text_of
from raftd.ha.disk import copy as copies
from raftd.ha.disk.copy import Copy
from raftd.workloads import disk_rules as rules

PROGRAM = "/usr/lib/raftd/disk"
RESOURCES = "/etc/drbd.d"
LOCKS = "/var/lock"
HEADER = "# Written by `raftctl disks add`, which overwrites any changes."
_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C"}
_JUST_CREATED = "0000000000000004"
"""The generation identifier of a disk that has never had data."""
_HANDLERS = ("fence-peer", "before-resync-source", "split-brain")
_REQUIRED = {
    # Without a disk, DRBD would otherwise acknowledge pending writes when it loses the peer.
    "options": {"on-no-data-accessible": "suspend-io"},
    "disk": {
        "fencing": "resource-and-stonith",
        "on-io-error": "detach",
        "disk-flushes": "yes",
        "md-flushes": "yes",
        "al-updates": "yes",
    },
    "net": {
        "protocol": "C",
        "allow-two-primaries": "no",
        **{f"after-sb-{count}pri": "disconnect" for count in range(3)},
        "rr-conflict": "disconnect",
    },
}
"""The guarantee depends on these options. The file repeats defaults to override `common`."""
_KO_COUNT = "2"
"""DRBD drops a peer whose device hangs after this many timeouts of 6 seconds."""
_DEVICE = re.compile(r'(?m)^(\s*disk\s+)"?(/[^";]+)"?;')


def run(*words: str, timeout_s: float | None = 30.0, inherits: Sequence[int] = ()) -> str:
    """Run one of the tools for disks in a fixed environment, and return its output.

    Raises Failure."""
    try:
        return programs.run(
            *words, timeout_s=timeout_s, environment=_ENVIRONMENT, inherits=inherits
        )
    except Failure as failure:
        if not isinstance(failure.__cause__, OSError):
            raise
        advice = "replicated disks need `apt install drbd-utils e2fsprogs kmod`"
        raise Failure(f"{failure}: {advice}") from None


def load_module() -> None:
    """Load the kernel module. Raises Failure unless it is DRBD 8.4."""
    if not text_of(copies.STATUS):
        run("modprobe", "drbd")
    version = text_of(copies.STATUS).partition(" (")[0].removeprefix("version: ")
    if not version.startswith("8.4."):
        refuse(
            f"raftd supports only DRBD 8.4, but this kernel has DRBD {version}: use the module of"
            " Debian's standard kernel"
        )


def _claim(path: str) -> None:
    """Replace a lock file of DRBD's tools if another user has created it first. Any user may do
    that until drbdmeta has run once, and all commands for the device would then fail."""
    with suppress(OSError):
        if (found := os.lstat(path)).st_uid != os.geteuid():
            new = f"{path}.{os.urandom(8).hex()}"
            os.mknod(new, 0o600)
            if stat.S_ISDIR(found.st_mode):
                os.rename(path, f"{new}.old")  # noqa: PTH104 - a move would wait for pathlib
            os.rename(new, path)  # noqa: PTH104


def _has_common_ko_count() -> bool:
    """Return whether an administrator has set ko-count for all resources. drbdadm cannot tell while
    there is no resource, or while a file has an error."""
    files = [each for each in names_in(RESOURCES) if each.endswith(".conf")]
    texts = map(text_of, [f"{RESOURCES}/../drbd.conf", *(f"{RESOURCES}/{each}" for each in files)])
    return any(re.search(r"(?m)^[^#\n]*\bko-count\b", each) for each in texts)


class Drbd:
    """All methods raise Failure."""

    def __init__(self, copy: Copy) -> None:
        self._copy = copy
        self.file = f"{RESOURCES}/{copy.name}.res"

    def setup(self, command: str, *options: str) -> str:
        return run("drbdsetup", command, str(self._copy.minor), *options)

    def adm(self, *words: str) -> str:
        return run("drbdadm", *words, self._copy.name)

    def meta(self, *words: str) -> str:
        _claim(f"{LOCKS}/drbd-{DRBD_MAJOR}-{self._copy.minor}")
        where = (str(self._copy.minor), "v08", self._copy.path, "internal")
        return run("drbdmeta", "--force", *where, *words, timeout_s=300).strip()

    def disconnect(self) -> None:
        run("drbdsetup", "disconnect", *map(":".join, self._endpoints()), "--force")

    def down(self) -> None:
        if self._copy.minor in copies.minors():
            run("drbdsetup", "down", self._copy.name)

    def up(self) -> None:
        """Attach the backing device, and only then connect."""
        copy = self._copy
        load_module()
        self.down()
        was_abandoned = copy.is_marked("abandoned")
        copy.unmark("abandoned", "intact")
        with suppress(Failure):
            self.meta("check-resize")  # This moves the metadata if the device has grown.
        if self.disk_id() != copy.record.id:
            raise Failure(f"{copy.path} is unreadable, or does not contain the disk {copy.name}")
        text = text_of(self.file).rstrip()
        if text != (new := _DEVICE.sub(lambda line: f'{line[1]}"{copy.path}";', text)):
            copies.write_file(self.file, new, 0o600)
        run("drbdsetup", "new-resource", copy.name)
        run("drbdsetup", "new-minor", copy.name, str(copy.minor), "0")
        self.adm("attach")
        if was_abandoned:
            copy.mark("intact")
        self.adjust()

    def adjust(self) -> None:
        """Apply the resource file and connect. If the resync is paused, only complete an attach."""
        if self._copy.is_resync_paused():
            options = (f"--{name}={value}" for name, value in _REQUIRED["options"].items())
            run("drbdsetup", "resource-options", self._copy.name, *options)
        else:
            self.adm("adjust")

    def limit_stalls(self) -> None:
        """Add ko-count to a resource of raftd 0.4, and change nothing else."""
        text = text_of(self.file).rstrip()
        if text and "ko-count" not in text and not _has_common_ko_count():
            if self._copy.read_view().link in {rules.CONNECTED, rules.CONNECTING}:
                endpoints = map(":".join, self._endpoints())
                run("drbdsetup", "net-options", *endpoints, f"--ko-count={_KO_COUNT}")
            text = text.replace("  net {", f"  net {{\n    ko-count {_KO_COUNT};")
            copies.write_file(self.file, text, 0o600)

    def disk_id(self) -> str:
        """Return the device UUID, or an empty string if there is no valid metadata."""
        with suppress(Failure):
            return self.meta("read-dev-uuid")
        return ""

    def is_blank(self) -> bool:
        """Return whether the detached device has never had data through DRBD."""
        return self.meta("get-gi").startswith(_JUST_CREATED)

    def problem(self) -> str:
        """Describe a required option or handler that is not in effect, or return ""."""
        name = self._copy.name
        try:
            is_up = self._copy.read_view().link != rules.DOWN
            shown = run("drbdsetup", "show", name, "--show-defaults") if is_up else ""
            dumped = self.adm("dump")
        except Failure as failure:
            return str(failure)
        found = dict(re.findall(r"(?m)^\s*([\w-]+)\s+([\w-]+);", shown))
        for options in _REQUIRED.values():
            for option, value in options.items():
                if found.get(option, value) != value:  # A disconnected resource has no `net`.
                    return f"DRBD's option {option} is {found[option]} instead of {value}"
        missing = [each for each in _HANDLERS if f'"{PROGRAM} {each} {name}"' not in dumped]
        return f"{self.file} lacks raftd's {missing[0]} handler" if missing else ""

    def write_file(self) -> None:
        copy = self._copy
        own, peer = map(" ".join, self._endpoints())
        # `drbdadm adjust` would detach a device that is attached by another of its names.
        shown = run("drbdsetup", "show", copy.name) if copy.kernel_name() else ""
        path = attached[2] if (attached := _DEVICE.search(shown)) else copy.path
        device = {"device": f"minor {copy.minor}", "disk": f'"{path}"'}
        device["meta-disk"] = "internal"
        timeouts = {"ping-int": "1", "ping-timeout": "30", "connect-int": "2"}
        timeouts |= {} if _has_common_ko_count() else {"ko-count": _KO_COUNT}
        secret = {"cram-hmac-alg": "sha256", "shared-secret": f'"{copy.record.secret}"'}
        sections = _REQUIRED | {
            "disk": _REQUIRED["disk"] | {"c-min-rate": "10M", "c-fill-target": "1M"},
            "net": _REQUIRED["net"] | timeouts | secret,
            "handlers": {each: f'"{PROGRAM} {each} {copy.name}"' for each in _HANDLERS},
            # drbdadm accepts this name on any host, so the host can be renamed.
            'on "_this_host"': device | {"address": own},
            'on "_remote_host"': device | {"address": peer},
        }
        lines = [HEADER, f'resource "{copy.name}" {{']
        for section, options in sections.items():
            lines += [f"  {section} {{", *(f"    {k} {v};" for k, v in options.items()), "  }"]
        copies.write_file(self.file, "\n".join([*lines, "}"]), 0o600)

    def _endpoints(self) -> list[tuple[str, str]]:
        """Return the address family and the address of this host, and then of its peer."""
        copy, record = self._copy, self._copy.record
        ips = [record.addresses[record.hosts.index(each)] for each in (copy.node, copy.peer)]
        port = record.port
        return [("ipv6", f"[{ip}]:{port}") if ":" in ip else ("ipv4", f"{ip}:{port}") for ip in ips]
