"""Discovers the set of an elected unit. Each further `SetUnit` of the set has one of these roles:

    part       stops with a member (PartOf=), or a member starts it and it is bound to one.
               A part can be a slice, with the processes of external workloads
    address    a floating address that a member starts, directly or through other services
    trigger    a socket, timer or path that starts a member
    triggered  a service that a trigger in the set starts
    mount      a mount that a member needs, and no other running, enabled or elected unit needs.
               The mount of a replicated disk always belongs to the set, with its raftd-disk@

Other dependencies are not in the set. They may run on every host, except for the storage helpers
that storage.py finds.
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
_BOOT = {
    f"{name}.target"
    for name in (
        *("sysinit", "basic", "multi-user", "graphical"),
        *("local-fs", "remote-fs", "sockets", "timers", "paths"),
    )
}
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
        if missing := sorted(set(names) - set(self.units)):
            self.units.update(zip(missing, self._ask(missing), strict=True))

    def __getitem__(self, name: str) -> Unit:
        self.load([name])
        return self.units[name]

    def real_name(self, name: str) -> str:
        """Resolve an alias. systemd forgets the Alias= of disabled units, such as elected ones."""
        unit = self[name]
        is_unknown = unit.load == "not-found" and unit.has_ended
        return min(self.hints.get(f"{ALIAS}{name}", ()), default=name) if is_unknown else unit.id

    def starts_at_boot(
        self, name: str, without: Collection[str] = (), *, counts_triggers: bool = True
    ) -> bool:
        """Return whether the unit starts at boot, other than through the units in `without`.
        With `counts_triggers`, an enabled timer, socket or path that starts it later counts too."""
        seen, found = {name, *without}, {name}
        while found and not found & _BOOT:
            self.load(found)
            units = [self[each] for each in found]
            triggers = {trigger for unit in units for trigger in unit.triggered_by}
            if not counts_triggers:
                triggers = {trigger for trigger in triggers if not trigger.endswith(TRIGGERS)}
            found = triggers.union(*(unit.pulled_by for unit in units)) - seen
            seen |= found
        return bool(found)

    def pulled(self, names: Iterable[str], through: Collection[str]) -> set[str]:
        """Return `names` and the units that they start directly, through services, or through the
        units in `through`."""
        seen = set(names)
        found = set(seen)
        while found:
            self.load(found)
            new = {each for name in found for each in self[name].pulls} - seen
            seen |= new
            found = {each for each in new if each.endswith(".service") or each in through}
        return seen


def discover(
    graph: Graph, root: str, others: Collection[str] = (), *, fences: bool = False
) -> list[SetUnit]:
    """Return the members of the set, starting with the elected unit `root`.

    `others` are the units in this host's other sets. A set that `fences` keeps its mounts even
    while another unit uses them, and stops that unit with them."""
    roles = {root: "elected"}
    while found := _neighbours(graph, roles, others):
        roles |= found
    roles |= dict.fromkeys(_mounts(graph, roles, others, fences=fences), "mount")
    # The guard skips an enabled part at boot, so it must start with the set.
    enabled = [name for name in roles if roles[name] == "part" and _is_enabled(graph[name])]
    enabled += side_triggers(graph, roles)
    started = graph.pulled([root, *enabled], roles)
    return [SetUnit(name, role, name in started, graph[name].group) for name, role in roles.items()]


def side_triggers(graph: Graph, members: Collection[str]) -> list[str]:
    """Return the enabled triggers that start nothing that the elected unit (the first member)
    starts. An example is the timer of a backup that is part of a database's set."""
    core = graph.pulled([next(iter(members))], members).intersection(members)
    enabled = [name for name in members if name.endswith(TRIGGERS) and _is_enabled(graph[name])]
    return [name for name in enabled if core.isdisjoint(graph[name].triggers)]


def _is_enabled(unit: Unit) -> bool:
    return not _BOOT.isdisjoint(unit.pulled_by)


def _neighbours(graph: Graph, roles: Mapping[str, str], others: Collection[str]) -> dict[str, str]:
    """Return the units that join the set because of the members in `roles`, with their roles."""
    pulled = graph.pulled(roles, ())
    near = {each for each in pulled if each.endswith((".service", *TRIGGERS))}
    for name in roles:
        unit = graph[name]
        near.update(unit.parts, unit.triggers, unit.triggered_by, graph.hints.get(name, ()))
    graph.load(each for each in near if "@." not in each)  # a template cannot be queried
    # systemd forgets an idle trigger between two queries, and its service's TriggeredBy= with it.
    triggered = {each for name in roles for each in graph[name].triggers}
    found = {}
    for name in sorted(graph.units.keys() - roles.keys()):
        unit = graph[name]
        if unit.id != name or name.startswith(_NEVER) or _is_storage(name):
            continue
        is_pulled = name in pulled
        is_there = unit.load == "loaded" or not unit.has_ended
        is_free = is_pulled or name not in others
        role = _role(unit, roles.keys(), is_pulled=is_pulled)
        if is_there and is_free and (role or name in triggered):
            found[name] = role or "triggered"
    return found


def _role(unit: Unit, members: Collection[str], *, is_pulled: bool) -> str | None:
    def any_member(names: Iterable[str]) -> bool:
        return any(each in members for each in names)

    if is_pulled and unit.id.startswith(ADDRESS):
        return "address"
    if any_member(unit.triggers):
        return "trigger"
    if is_pulled and any_member(unit.part_of + unit.binds_to):
        return "part"
    # A unit that the set does not start stays outside if it is also part of something else.
    if unit.part_of and all(each in members for each in unit.part_of):
        return "part"
    return "triggered" if any_member(unit.triggered_by) else None


def _is_storage(name: str) -> bool:
    return name.endswith(_MOUNTS) or name.startswith(DISK)


def is_replicated(unit: Unit) -> bool:
    """Return whether the unit must stop here before another host can use its disk."""
    return any(each.startswith(DISK) for each in (unit.id, *unit.requires))


def disks_in(members: Iterable[SetUnit]) -> dict[str, str]:
    """Return the names of a set's replicated disks, and when each is mounted."""
    return {d: AT_START if m.starts else ON_DEMAND for m in members if (d := disk_of(m.name))}


def needed_mounts(graph: Graph, members: Collection[str]) -> set[str]:
    """Return the mounts that the members need. Those that the host mounts at boot are omitted,
    unless they are on a replicated disk."""
    mounts: set[str] = set()
    found = set(members)
    while found:  # a mount needs the one above it
        units = [graph[name] for name in found]
        near = {each for unit in units for each in unit.pulls + unit.parts + unit.triggered_by}
        near = {each for each in near - mounts if _is_storage(each)}
        near = {each for each in near if not each.startswith(_NEVER + _KERNEL_MOUNTS)}
        graph.load(near)
        # Without a file, systemd could not mount it again.
        found = {each for each in near if graph[each].path and graph[each].load == "loaded"}
        found = {name for name in found if not _belongs_to_host(graph, name, members)}
        mounts |= found
    return mounts


def _belongs_to_host(graph: Graph, mount: str, members: Collection[str]) -> bool:
    unit = graph[mount]
    if is_replicated(unit):
        return False
    # The timer of a backup may use NFS on every host, but must not mount the holder's disk.
    is_on_disk = any(name.startswith(("dev-", "systemd-fsck@")) for name in unit.requires)
    return graph.starts_at_boot(mount, members, counts_triggers=not is_on_disk)


def _mounts(
    graph: Graph, members: Collection[str], others: Collection[str], *, fences: bool
) -> list[str]:
    mounts = needed_mounts(graph, members)

    def is_shared(name: str) -> bool:
        if is_replicated(graph[name]):
            return False
        users = {*graph[name].pulled_by, *graph[name].triggers} - mounts - set(members)
        if not users.isdisjoint(others):
            return True
        running = set() if fences else {user for user in users if not graph[user].has_ended}
        return bool(running) and not running <= started_by_mounts()

    def started_by_mounts() -> set[str]:
        """Return the storage helpers. Some, such as systemd-growfs@, require their mount."""
        pulled = graph.pulled(mounts, ())
        devices = {name for name in pulled if name.endswith(".device")}
        return {name for name in graph.pulled(mounts, devices) if name.endswith(".service")}

    while shared := set(filter(is_shared, mounts)):
        mounts -= shared
    return sorted(mounts)


def mount_users(graph: Graph, members: Sequence[SetUnit]) -> dict[str, str]:
    """Return the units and templates outside the set that require one of its mounts, each with the
    kind of guard that it needs.

    For systemd, a mount that the guard has skipped satisfies the requirement, so these units would
    run on the empty directory. "Assert" makes the unit's start fail. "Condition" skips the unit,
    and is used if its failure would also make a member fail."""
    mounts = {each.name for each in members if each.role == "mount"}
    if not mounts:
        return {}
    near = {each for mount in mounts for each in graph[mount].pulled_by}
    near.update(graph.hints.get(NEEDS_A_PATH, ()))
    near -= {each.name for each in members}
    asked = {name: name.replace("@.", f"@{_ANY}.") for name in near if f"@{_ANY}." not in name}
    graph.load(asked.values())
    users = sorted(name for name in asked if not mounts.isdisjoint(graph[asked[name]].requires))
    names = [each.name for each in members]
    pulled = graph.pulled(names, ()) if users else set()
    pulled |= {f"{each.partition('@')[0]}@.service" for each in pulled if "@" in each}
    return {name: "Condition" if name in pulled else "Assert" for name in users}


def external_slices(members: Sequence[SetUnit]) -> list[SetUnit]:
    """Return the slices in which no member runs, so that they are only for foreign processes.
    The generator gives the same slices a guard that keeps containers from starting in them."""
    slices = [each for each in members if each.name.endswith(".slice")]
    others = [each for each in members if each not in slices]
    return [each for each in slices if not inside(each, others)]


def inside(outer: SetUnit, members: Iterable[SetUnit]) -> list[SetUnit]:
    """Return the members that run in the slice `outer`."""
    prefix = f"{outer.group}/".replace("/_", "/")  # see `Unit.group`
    return [m for m in members if outer.group and m.group.replace("/_", "/").startswith(prefix)]


def comparable(graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the units that start with the set, named identically on all hosts that have the same
    configuration."""
    names = [each.name for each in members if each.starts and each.role != "mount"]
    return sorted({_short_name(name) for name in names} | needed_mounts(graph, names))


def lock_names(name: str) -> set[str]:
    """Return the locks for one unit.

    An address also has the lock of its bare IP, so that the prefix length and the interface in its
    name make no difference. Only a link-local address belongs to its interface. Agents of raftd 0.3
    and earlier do not know that lock, and are excluded by the lock of the short name."""
    if not (address := address_of(name)):
        return {name}
    ip, *rest = address.split("-")
    scope = rest[1:] if ip.startswith("fe80:") else []
    return {name, _short_name(name), ADDRESS + "-".join([ip, *scope])}


def is_ip_lock(lock: str) -> bool:
    return lock.startswith(ADDRESS) and not lock.endswith(".service")


def _short_name(name: str) -> str:
    """Return the name of an address without its interface, unless the address is link-local."""
    if name.startswith(ADDRESS) and not name.startswith(f"{ADDRESS}fe80:"):
        words = name.removeprefix(ADDRESS).removesuffix(".service").split("-")
        return f"{ADDRESS}{'-'.join(words[:2])}.service"
    return name


def other_locks(members: Sequence[SetUnit]) -> tuple[str, ...]:
    """Return the locks that a set needs in addition to the lock of its elected unit."""
    services = [each.name for each in members if each.name.endswith(".service")]
    roots = {each.name for each in members if each.role == "elected"}
    return tuple(sorted({lock for name in services for lock in lock_names(name)} - roots))
