"""Discovers the set of an elected unit. Each further `SetUnit` of the set has one of these roles:

    part       stops with a member (PartOf=), or a member starts it and it is bound to one.
               A part can be a slice, with the processes of external workloads
    address    a floating address that a member starts, directly or through other services
    trigger    a socket, timer or path that starts a member
    triggered  a service that a trigger in the set starts
    mount      a mount that a member needs, and no other running, enabled or elected unit needs.
               The mount of a replicated disk always belongs to the set, with its raftd-disk@.
               The mount of a shared disk belongs to the set even while other units use it

Other dependencies are not in the set. They may run on every host, except for the storage helpers
that storage.py finds. A unit *pulls* the units that it starts, as with Wants= or Requires=.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from raftd.ha.systemd.unit import ADDRESS, AGENT, DISK, TRIGGERS, Unit, address_of, disk_of
from raftd.workloads.disk_users import AT_START, ON_DEMAND

ALIAS = "Alias="
"""The hint with this prefix and a name lists the units that have that name as an alias."""
NEEDS_A_PATH = "RequiresMountsFor="
"""The hint with this key lists the units that may need a mount."""
BIND_MOUNTS = "Options=bind"
"""The hint with this key lists the bind mounts. systemd shows an active one like any other mount of
its device."""
_BLOCK_DEVICES = ("/dev/", "UUID=", "LABEL=", "PARTUUID=", "PARTLABEL=")
_CLUSTER_FILE_SYSTEMS = {"gfs2", "ocfs2", "gpfs", "lustre"}
_BOOT = {
    *("sysinit.target", "basic.target", "multi-user.target", "graphical.target"),
    *("local-fs.target", "remote-fs.target", "sockets.target", "timers.target", "paths.target"),
}
"""The targets that systemd starts at boot."""
_NEVER = (AGENT, "raftd@", "raftd.target", "-.mount", "-.slice", "system.slice", "system-raftd")
"""A set must not include raftd's own units, nor a slice that contains them."""
_KERNEL_MOUNTS = ("proc-", "sys-", "dev-")
_MOUNTS = (".mount", ".automount")
_ANY = "raftd-any"
"""A placeholder instance name. systemd cannot show a template, but can show any instance of it."""


class SetUnit(NamedTuple):
    """A unit of a set. `role` is "elected" or one of the roles above. `starts` is true if the unit
    starts with the set. `group` is its control group, if it can have processes."""

    name: str
    role: str
    starts: bool = True
    group: str = ""


class Graph:
    """The dependencies between units, loaded on demand.

    `ask` queries systemd, only once for each unit. `hints` maps a unit to other units whose files
    mention it, because systemd knows the dependencies only of the units that it has loaded."""

    def __init__(
        self, ask: Callable[[Sequence[str]], list[Unit]], hints: Mapping[str, Collection[str]]
    ) -> None:
        self._ask = ask
        self.hints = hints
        self.units: dict[str, Unit] = {}

    def load(self, names: Iterable[str]) -> None:
        """Add the units that are not yet in `units`, with one query for all of them."""
        if missing := sorted(set(names) - set(self.units)):
            self.units.update(zip(missing, self._ask(missing), strict=True))

    def __getitem__(self, name: str) -> Unit:
        self.load([name])
        return self.units[name]

    def real_name(self, name: str) -> str:
        """Return the unit of which `name` is an alias, or else `name`."""
        unit = self[name]
        if unit.load == "not-found" and unit.has_ended:
            # systemd forgets the Alias= of disabled units, such as elected ones.
            units_with_alias = self.hints.get(f"{ALIAS}{name}", ())
            return min(units_with_alias, default=name)
        return unit.id

    def starts_at_boot(
        self, name: str, without: Collection[str] = (), *, counts_triggers: bool = True
    ) -> bool:
        """Return whether the unit starts at boot, other than through the units in `without`.
        With `counts_triggers`, an enabled timer, socket or path that starts it later counts too."""
        # Follow the dependencies backward, one level at a time, in search of a boot target.
        seen = {name, *without}
        level = {name}
        while level:
            if level & _BOOT:
                return True
            self.load(level)
            starters: set[str] = set()
            for started in level:
                unit = self[started]
                starters.update(unit.pulled_by)
                for trigger in unit.triggered_by:
                    # An automount is not among TRIGGERS, so it always counts.
                    if counts_triggers or not trigger.endswith(TRIGGERS):
                        starters.add(trigger)
            level = starters - seen
            seen |= level
        return False

    def pulled(self, names: Iterable[str], through: Collection[str]) -> set[str]:
        """Return `names` and the units that they start directly, through services, or through the
        units in `through`."""
        seen = set(names)
        level = set(seen)
        while level:
            self.load(level)
            started: set[str] = set()
            for name in level:
                started.update(self[name].pulls)
            new = started - seen
            seen |= new
            level = {name for name in new if name.endswith(".service") or name in through}
        return seen


def discover(
    graph: Graph, root: str, others: Collection[str] = (), *, fences: bool = False
) -> list[SetUnit]:
    """Return the members of the set, starting with the elected unit `root`.

    `others` are the units in this host's other sets. A set that `fences` keeps its mounts even
    while another unit uses them, and stops that unit with them."""
    roles = {root: "elected"}
    while new_members := _joining_units(graph, roles, others):
        roles.update(new_members)
    for mount in _own_mounts(graph, roles, others, fences=fences):
        roles[mount] = "mount"
    # The guard skips an enabled part at boot, so it must start with the set.
    enabled = [name for name in roles if roles[name] == "part" and _is_enabled(graph[name])]
    enabled += side_triggers(graph, roles)
    started = graph.pulled([root, *enabled], through=roles)
    return [SetUnit(name, role, name in started, graph[name].group) for name, role in roles.items()]


def side_triggers(graph: Graph, members: Collection[str]) -> list[str]:
    """Return the enabled triggers that start nothing that the elected unit (the first member)
    starts. An example is the timer of a backup that is part of a database's set."""
    root = next(iter(members))
    started_by_root = graph.pulled([root], through=members).intersection(members)
    enabled = [name for name in members if name.endswith(TRIGGERS) and _is_enabled(graph[name])]
    return [name for name in enabled if started_by_root.isdisjoint(graph[name].triggers)]


def _is_enabled(unit: Unit) -> bool:
    """Return whether a boot target starts the unit directly."""
    return not _BOOT.isdisjoint(unit.pulled_by)


def _joining_units(
    graph: Graph, roles: Mapping[str, str], others: Collection[str]
) -> dict[str, str]:
    """Return the units other than mounts that join the set because of the members in `roles`, with
    their roles. `others` are the units in this host's other sets."""
    pulled = graph.pulled(roles, ())
    related = {name for name in pulled if name.endswith((".service", *TRIGGERS))}
    # systemd forgets an idle trigger between two queries, and its service's TriggeredBy= with it.
    # The Triggers= of the members are therefore collected too.
    triggered: set[str] = set()
    for member in roles:
        unit = graph[member]
        related.update(unit.parts, unit.triggers, unit.triggered_by, graph.hints.get(member, ()))
        triggered.update(unit.triggers)
    graph.load(name for name in related if "@." not in name)  # A template cannot be queried.

    joining = {}
    for name in sorted(graph.units.keys() - roles.keys()):
        unit = graph[name]
        is_alias = unit.id != name
        if is_alias or name.startswith(_NEVER) or _is_storage(name):
            continue
        if unit.load != "loaded" and unit.has_ended:  # It neither runs nor can be started.
            continue
        is_pulled = name in pulled
        if name in others and not is_pulled:  # It belongs to the other set alone.
            continue
        if role := _role(unit, roles.keys(), is_pulled=is_pulled):
            joining[name] = role
        elif name in triggered:
            joining[name] = "triggered"
    return joining


def _role(unit: Unit, members: Collection[str], *, is_pulled: bool) -> str | None:
    """Return the unit's role in the set, or None if it has none. `is_pulled` means that a member
    starts the unit."""

    def any_member(names: Iterable[str]) -> bool:
        return any(name in members for name in names)

    if is_pulled and unit.id.startswith(ADDRESS):
        return "address"
    if any_member(unit.triggers):
        return "trigger"
    if is_pulled and any_member(unit.part_of + unit.binds_to):
        return "part"
    # A unit that the set does not start stays outside if it is also part of something else.
    if unit.part_of and all(name in members for name in unit.part_of):
        return "part"
    return "triggered" if any_member(unit.triggered_by) else None


def _is_storage(name: str) -> bool:
    """Return whether the unit is a mount, an automount or a raftd-disk@ service."""
    return name.endswith(_MOUNTS) or name.startswith(DISK)


def is_replicated(unit: Unit) -> bool:
    """Return whether the unit is a raftd-disk@ service or requires one, as the mount of a
    replicated disk does. Such a unit must stop here before another host can use the disk."""
    return any(name.startswith(DISK) for name in (unit.id, *unit.requires))


def is_bind_mount(graph: Graph, name: str) -> bool:
    has_option = not {"bind", "rbind"}.isdisjoint(graph[name].options)
    return has_option or name in graph.hints.get(BIND_MOUNTS, ())


def is_shared_disk(graph: Graph, name: str) -> bool:
    """Return whether a unit mounts a block device that must not be mounted on two hosts. Whether
    other hosts see the same device is unknown, so a local disk counts too."""
    unit = graph[name]
    is_on_device = unit.what.startswith(_BLOCK_DEVICES) or "loop" in unit.options
    if not is_on_device or is_replicated(unit) or is_bind_mount(graph, name):
        return False
    return "ro" not in unit.options and unit.file_system not in _CLUSTER_FILE_SYSTEMS


def disks_in(members: Iterable[SetUnit]) -> dict[str, str]:
    """Return the names of a set's replicated disks, and when each is mounted."""
    disks = {}
    for member in members:
        if disk := disk_of(member.name):
            disks[disk] = AT_START if member.starts else ON_DEMAND
    return disks


def needed_mounts(graph: Graph, members: Collection[str]) -> set[str]:
    """Return the mounts, automounts and raftd-disk@ services that the members need. Those that the
    host mounts at boot are omitted, unless they are on a replicated disk."""
    mounts: set[str] = set()
    level = set(members)
    while level:  # A mount can need further mounts, such as that of its parent directory.
        related: set[str] = set()
        for name in level:
            unit = graph[name]
            related.update(unit.pulls, unit.parts, unit.triggered_by)
        candidates = {name for name in related - mounts if _is_storage(name)}
        candidates = {name for name in candidates if not name.startswith(_NEVER + _KERNEL_MOUNTS)}
        graph.load(candidates)
        # Without a unit file, systemd could not mount the file system again.
        startable = {
            name for name in candidates if graph[name].path and graph[name].load == "loaded"
        }
        level = {name for name in startable if not _belongs_to_host(graph, name, members)}
        mounts |= level
    return mounts


def _belongs_to_host(graph: Graph, mount: str, members: Collection[str]) -> bool:
    """Return whether the host needs a mount from boot on, whether or not it runs the `members`."""
    unit = graph[mount]
    if is_replicated(unit):
        return False
    # The timer of a backup may use NFS on every host, but must not mount the holder's disk.
    needs_device = any(name.startswith(("dev-", "systemd-fsck@")) for name in unit.requires)
    is_on_disk = needs_device or is_shared_disk(graph, mount)
    return graph.starts_at_boot(mount, members, counts_triggers=not is_on_disk)


def _own_mounts(
    graph: Graph, members: Collection[str], others: Collection[str], *, fences: bool
) -> list[str]:
    """Return the needed mounts that belong to the set, because no unit outside it shares them.
    `discover` describes `others` and `fences`."""
    mounts = needed_mounts(graph, members)

    def is_shared(name: str) -> bool:
        mount = graph[name]
        if is_replicated(mount):
            return False
        outside_users = {*mount.pulled_by, *mount.triggers} - mounts - set(members)
        if not outside_users.isdisjoint(others):
            return True
        # The running users stop together with a shared disk, and with each mount that needs one.
        needs_shared_disk = any(
            is_shared_disk(graph, disk) for disk in mounts & {name, *mount.requires}
        )
        if fences or needs_shared_disk:
            return False
        running_users = {user for user in outside_users if not graph[user].has_ended}
        if not running_users:
            return False
        # Some storage helpers, such as systemd-growfs@, require their mount. They do not count.
        return not running_users.issubset(_started_by_mounts(graph, mounts))

    # A mount that leaves the set becomes an outside user of the mounts that it needs.
    while True:
        shared = {name for name in mounts if is_shared(name)}
        if not shared:
            return sorted(mounts)
        mounts -= shared


def _started_by_mounts(graph: Graph, mounts: Collection[str]) -> set[str]:
    """Return the services that the mounts start, directly or through services and devices."""
    devices = {name for name in graph.pulled(mounts, ()) if name.endswith(".device")}
    return {name for name in graph.pulled(mounts, through=devices) if name.endswith(".service")}


def mount_users(graph: Graph, members: Sequence[SetUnit]) -> dict[str, str]:
    """Return the units and templates outside the set that require one of its mounts, each with the
    kind of guard that it needs.

    For systemd, a mount that the guard has skipped satisfies the requirement, so these units would
    run on the empty directory. "Assert" makes the unit's start fail. "Condition" skips the unit,
    and is used if its failure would also make a member fail."""
    mounts = {member.name for member in members if member.role == "mount"}
    if not mounts:
        return {}
    member_names = [member.name for member in members]
    candidates = set(graph.hints.get(NEEDS_A_PATH, ()))
    for mount in mounts:
        candidates.update(graph[mount].pulled_by)
    queried_as = {}
    for name in candidates.difference(member_names):
        if f"@{_ANY}." not in name:  # Such an instance exists only because of an earlier query.
            queried_as[name] = name.replace("@.", f"@{_ANY}.")
    graph.load(queried_as.values())
    users = [name for name in queried_as if mounts.intersection(graph[queried_as[name]].requires)]
    if not users:
        return {}

    started = graph.pulled(member_names, ())
    templates = {f"{name.partition('@')[0]}@.service" for name in started if "@" in name}
    needed_by_set = started | templates
    return {name: "Condition" if name in needed_by_set else "Assert" for name in sorted(users)}


def external_slices(members: Sequence[SetUnit]) -> list[SetUnit]:
    """Return the slices in which no member runs, so that they are only for foreign processes.
    The generator gives the same slices a guard that keeps containers from starting in them."""
    slices = [member for member in members if member.name.endswith(".slice")]
    others = [member for member in members if member not in slices]
    return [outer for outer in slices if not inside(outer, others)]


def inside(outer: SetUnit, members: Iterable[SetUnit]) -> list[SetUnit]:
    """Return the members that run in the slice `outer`."""
    if not outer.group:
        return []
    # systemd escapes some names in a control group's path with a leading underscore. The path of a
    # stopped unit lacks these underscores, so the comparison ignores them.
    prefix = f"{outer.group}/".replace("/_", "/")
    return [member for member in members if member.group.replace("/_", "/").startswith(prefix)]


def comparable(graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the units that start with the set, named identically on all hosts that have the same
    configuration."""
    # Whether a mount is a member depends on the other units that run on the host, so the result has
    # all needed mounts instead. Hosts may also use different interfaces for one address.
    names = [member.name for member in members if member.starts and member.role != "mount"]
    return sorted({_short_name(name) for name in names} | needed_mounts(graph, names))


def lock_names(name: str) -> set[str]:
    """Return the locks for one unit.

    An address also has the lock of its bare IP, so that the prefix length and the interface in its
    name make no difference. Only a link-local address belongs to its interface. A hold that 0.3.0
    has stored lacks that lock, and excludes other sets by the lock of the short name."""
    address = address_of(name)
    if not address:
        return {name}
    ip, _, length_and_interface = address.partition("-")
    _, separator, interface = length_and_interface.partition("-")
    ip_lock = f"{ADDRESS}{ip}"
    if ip.startswith("fe80:") and separator:
        ip_lock += f"-{interface}"
    return {name, _short_name(name), ip_lock}


def is_ip_lock(lock: str) -> bool:
    """Return whether this is the lock of a bare IP address, which is not the name of a unit."""
    return lock.startswith(ADDRESS) and not lock.endswith(".service")


def _short_name(name: str) -> str:
    """Return the name of an address without its interface, unless the address is link-local."""
    if name.startswith(ADDRESS) and not name.startswith(f"{ADDRESS}fe80:"):
        instance = name.removeprefix(ADDRESS).removesuffix(".service")
        ip_and_length = "-".join(instance.split("-")[:2])
        return f"{ADDRESS}{ip_and_length}.service"
    return name


def other_locks(members: Sequence[SetUnit]) -> tuple[str, ...]:
    """Return the locks that a set needs in addition to the lock of its elected unit."""
    locks: set[str] = set()
    for member in members:
        if member.name.endswith(".service"):
            locks |= lock_names(member.name)
    elected = {member.name for member in members if member.role == "elected"}
    return tuple(sorted(locks - elected))
