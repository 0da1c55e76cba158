"""`StorageGraph`: follows dependencies from a set's mounts to the units that provide them.

systemd starts the dependencies of a unit even if the guard skips the unit itself. These are
typical for an encrypted file system:

    srv-data.mount -> systemd-fsck@dev-mapper-data.service
                   -> dev-mapper-data.device -> systemd-cryptsetup@data.service -> dev-sdb.device
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from raftd.ha.systemd.unit import Unit, unescaped
from raftd.ha.systemd.unit_set import Graph

MAPPERS = ("systemd-cryptsetup@", "systemd-integritysetup@", "systemd-veritysetup@")
"""Each instance creates the device /dev/mapper/INSTANCE."""
FILE_SYSTEM_TOOLS = (
    *("systemd-fsck@", "systemd-makefs@", "systemd-growfs@", "systemd-pcrfs@"),
    *("systemd-validatefs@", "systemd-quotacheck", "quotaon"),
)
"""These services work on a device that already exists."""
_HOST_SERVICES = (
    *("multipathd.", "iscsid.", "iscsi.", "open-iscsi.", "nvmf-autoconnect.", "lvm2-monitor."),
    *("blk-availability.", "systemd-udev", "modprobe@", "drbd.", "drbd@"),
    *("networking.", "ifup@", "wg-quick@", "openvpn"),
)
"""A standby needs these connections and drivers too, even if they are not enabled."""
_BLOCKDEV = "blockdev@"
_NETWORK = ("network.target", "network-pre.target", "network-online.target")
_UNRELATED = ("raftd-", "raftd@", "raftd.", "dev-drbd", _BLOCKDEV, *_NETWORK)
"""The search ignores these units. They include the devices of replicated disks, which the replica
daemon manages and reports."""
_PACKAGED = ("/lib/", "/usr/lib/")


def reachable(names: Iterable[str], neighbors: Callable[[str], Iterable[str]]) -> set[str]:
    """Return `names` and all units to which repeated calls of `neighbors` lead."""
    seen = set(names)
    pending = sorted(seen)
    while pending:
        new = set(neighbors(pending.pop())) - seen
        seen |= new
        pending += sorted(new)
    return seen


def is_device(name: str) -> bool:
    return name.endswith(".device")


def path_of(device: str) -> str:
    """Return the path of a device unit, such as /dev/sdb for dev-sdb.device."""
    return f"/{unescaped(device)}"


class StorageGraph:
    """Answers questions about the units in `graph` that could provide storage. `elected` has the
    members of all sets on this host."""

    def __init__(self, graph: Graph, elected: Collection[str]) -> None:
        self.units = graph
        self._elected = elected

    def prefetch(self, names: Iterable[str]) -> None:
        """Load `names`, and the services, mounts and devices that they start, into the graph."""
        # Each query costs a process, so all units of one level are loaded together.
        level = set(names)
        seen = {"-.mount"}  # The search does not enter the root file system.
        while level:
            self.units.load(level)
            seen |= level
            pulled: set[str] = set()
            for name in level:
                pulled.update(self.units[name].pulls)
            related = {name for name in pulled - seen if not name.startswith(_UNRELATED)}
            level = {name for name in related if name.endswith((".service", ".mount", ".device"))}

    def providers(self, names: Iterable[str]) -> set[str]:
        """Return `names`, and the devices, services and targets that they pull in on demand.
        The search does not continue through further mounts or through the host's services."""
        return reachable(names, self._direct_providers)

    def _direct_providers(self, name: str) -> list[str]:
        """Return the units that `name` starts directly and that may provide its storage."""
        if name.startswith(_UNRELATED) or self.serves_host(name):
            return []
        unit = self.units[name]
        pulled = _as_configured(unit, unit.pulls)
        providers = [other for other in sorted(pulled) if self.may_provide(other)]
        self.units.load(providers)
        if is_device(name):
            providers = [other for other in providers if not self._is_udev_hook(unit, other)]
        if name.endswith(".mount"):
            # A mount also starts a member that has WantedBy= on it. If that member starts after the
            # mount, it uses the storage instead of providing it.
            members = [other for other in providers if other in self._elected]
            users = [member for member in members if self.is_before(name, member)]
            providers = [other for other in providers if other not in users]
        return providers

    def may_provide(self, name: str) -> bool:
        """Return whether the unit could provide storage on demand. Unless it is in `_UNRELATED`, a
        device can, and so can a service or target that is in a set or does not start at boot."""
        if name.startswith(_UNRELATED):
            return False
        if is_device(name):
            return True
        if not name.endswith((".service", ".target")):
            return False
        return name in self._elected or not self.starts_at_boot(name)

    def _is_udev_hook(self, device: Unit, name: str) -> bool:
        """Return whether a package starts the unit `name` when the device appears, as mdadm does.
        Such a unit reacts to the device instead of providing it."""
        if name in device.requires or name.startswith(MAPPERS + FILE_SYSTEM_TOOLS):
            return False
        return self.units[name].path.startswith(_PACKAGED)

    def starts_at_boot(self, name: str) -> bool:
        """Return whether the unit starts at boot, other than through a member of a set."""
        return self.units.starts_at_boot(name, self._elected)

    def serves_host(self, name: str) -> bool:
        """Return whether the unit works for the whole host, whichever unit has started it."""
        if name in self._elected:
            return False
        unit = self.units[name]
        sets_up_network = any(user in _NETWORK for user in unit.pulled_by)
        if name.startswith(_HOST_SERVICES) or sets_up_network:
            return True
        # A package's daemon, such as lvmlockd, is not specific to a volume unless it has instances.
        is_daemon = name.endswith(".service") and not unit.is_oneshot
        is_instance = "@" in name
        return is_daemon and not is_instance and unit.path.startswith(_PACKAGED)

    def requirements(self, name: str) -> set[str]:
        """Return the units without which `name` cannot start, as they are while it is stopped."""
        unit = self.units[name]
        return _as_configured(unit, unit.requires)

    def is_before(self, first: str, second: str) -> bool:
        """Return whether systemd orders `first` directly before `second`."""
        # systemd forgets idle units, so only the unit that declares an ordering may show it.
        return second in self.units[first].before or first in self.units[second].after


def _as_configured(unit: Unit, dependencies: Iterable[str]) -> set[str]:
    """Return a unit's dependencies as they are while it is stopped.

    An active mount depends on the kernel's name for its device, which can have other dependencies
    than the name in fstab. That name survives in the mount's After=blockdev@DEVICE.target."""
    names = set(dependencies)
    kernel_devices = {name for name in names if is_device(name) and path_of(name) == unit.what}
    if not kernel_devices or not unit.is_active:
        return names
    configured_devices = set()
    for target in unit.after:
        if target.startswith(_BLOCKDEV):
            device = target.removeprefix(_BLOCKDEV).removesuffix(".target")
            configured_devices.add(f"{device}.device")
    configured_devices -= kernel_devices
    if not configured_devices:
        return names
    return (names - kernel_devices) | configured_devices
