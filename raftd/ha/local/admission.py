"""Decides whether this host can run a set safely, and which units its agent must manage.

The refusals and warnings are stored in the agent's report, and in /run if the agent exits.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.systemd.unit import (
    ADDRESS,
    AGENT,
    DISK,
    TRIGGERS,
    Unit,
    check_loaded,
    ip_of,
    service_for,
)
from raftd.ha.systemd.unit_set import Graph, SetUnit, discover, lock_names, side_triggers
from raftd.workloads.fact_codes import AgentFact, Code

Sets = Mapping[str, Sequence[SetUnit]]
"""The members of each set, by the name of its elected unit."""
_PACKAGED = ("/lib/", "/usr/lib/")
_UNGUARDED = "and would start at boot without the lock if the agent were disabled"


class Verdict(NamedTuple):
    """The result of `validate_set`."""

    members: list[SetUnit]
    """The units that must not run without the lock, even after a refusal. None of them belongs to
    another set."""
    refusal: Failure | None = None
    can_continue: bool = False
    """The start guard keeps the set safe despite the refusal, so a holder need not stop the set."""
    shared_units: Sequence[SetUnit] = ()
    """The units that also belong to another set, which is not running here. An agent that refuses
    its set must stop these too."""
    at_boot: str = ""
    """The warning that remains when `tolerated` withdraws the refusal. It is set only if the sole
    reason for the refusal is that units of the set are enabled."""

    def tolerated(self, *, is_enabled: bool) -> Verdict:
        """Return the verdict without its refusal, if the only objection is that units of the set
        are enabled, and the agent `is_enabled` too.

        raftd's systemd generator then guards the set from boot on, so systemd skips the start of
        these units. They are tolerated because deployment tools enable services routinely."""
        if self.at_boot and is_enabled:
            return self._replace(refusal=None)
        return self

    @property
    def warning(self) -> AgentFact | None:
        """The warning that an agent reports if it keeps running."""
        if self.refusal is None:
            return AgentFact(Code.UNIT_ENABLED, self.at_boot) if self.at_boot else None
        if self.can_continue and not self.at_boot:
            # systemd cannot load the elected unit, which `StartBlockers` already reports.
            return None
        text = f"the agent's next start will be refused: {self.refusal}"
        return AgentFact(Code.SET_REFUSED, text)


def validate_set(graph: Graph, name: str, others: Sets, *, fences: bool = False) -> Verdict:
    """Discover and validate the set of the unit `name`. `others` are this host's other sets."""
    message = _not_electable(graph, name)
    if message is not None:
        return Verdict([], _refused(message))

    in_other_sets: set[str] = set()
    for other_members in others.values():
        in_other_sets.update(member.name for member in other_members)
    members = discover(graph, name, in_other_sets, fences=fences)
    shared = _shared_members(members, others)
    if shared:
        return _refuse_overlap(graph, name, members, shared)

    try:
        check_loaded(name, graph[name].load)
    except Failure as failure:
        return Verdict(members, failure, can_continue=True)
    message = _unbound_units_refusal(graph, [member.name for member in members])
    if message is not None:
        return Verdict(members, _refused(message))
    return _validate_boot(graph, members)


def _shared_members(members: Sequence[SetUnit], others: Sets) -> dict[str, str]:
    """Map each of the `members` that another set starts too to the elected unit of that set.

    Units are compared by their locks, because one IP address can have several unit names. Of the
    units with the role "mount", only replicated disks count."""
    owner_of_lock = {}
    for root, other_members in others.items():
        for member in other_members:
            is_plain_mount = member.role == "mount" and not member.name.startswith(DISK)
            if member.starts and not is_plain_mount:
                for lock in lock_names(member.name):
                    owner_of_lock[lock] = root

    shared = {}
    for member in members:
        for lock in lock_names(member.name) & owner_of_lock.keys():
            shared[member.name] = owner_of_lock[lock]
    return shared


def _refuse_overlap(
    graph: Graph, name: str, members: Sequence[SetUnit], shared: Mapping[str, str]
) -> Verdict:
    """Refuse the set of `name`. `shared` is the result of `_shared_members`."""
    if name in shared:
        # The elected unit itself belongs to another set, so this agent has nothing to manage.
        own_members = []
    else:
        own_members = [member for member in members if member.name not in shared]
    # A shared unit is left alone while the other set is running on this host.
    idle_names = {unit for unit, owner in shared.items() if graph[owner].has_ended}
    idle = [member for member in members if member.name in idle_names]
    first_shared = next(iter(shared))
    message = _overlap_message(graph, name, first_shared, shared[first_shared])
    return Verdict(own_members, _refused(message), shared_units=idle)


def _refused(message: str) -> Failure:
    return Failure(message, ExitCode.REFUSED)


def _restart_advice(name: str) -> str:
    return f"and then `systemctl start {service_for(name)}`"


def _not_electable(graph: Graph, name: str) -> str | None:
    """Return why the unit `name` can never be elected, or None if it can."""
    unit = graph[name]
    real = graph.real_name(name)
    if real != name:
        # Each name has its own lock, so two hosts could run the unit under different names.
        return (
            f"{name} is an alias of {real}: use {service_for(real)} on all hosts, with"
            f" `systemctl disable --now {service_for(name)} {real}` and"
            f" `systemctl enable --now {service_for(real)}`. This interrupts {real}"
        )
    if unit.may_exit:
        return (
            f"{name} exits when its work is done (Type=oneshot), so it would restart endlessly. To"
            f" run it once for all hosts, use `raftctl once --install {name} --every TIME`"
        )
    # A target that starts at boot although nobody has enabled it is part of the operating system.
    is_system = name.endswith(".target") and not unit.is_enabled and graph.starts_at_boot(name)
    is_raftd = name.startswith(("raftd@", "raftd.target"))
    if is_system or is_raftd:
        return f"{name} must run on every host: elect a service, or a target of your own"
    return None


def _overlap_message(graph: Graph, name: str, shared: str, other: str) -> str:
    """Explain that the sets of the elected units `name` and `other` both have the unit `shared`,
    and how to resolve that."""
    if shared == name and ip_of(other):
        return (
            f"{name} and {other} are the same address: elect only one of them, and run"
            f" `systemctl disable --now {service_for(name)}` on all hosts{_interruption(name)}"
        )
    if shared == name:
        return (
            f"{name} already moves with {other}: run"
            f" `systemctl disable --now {service_for(name)}` on all hosts{_interruption(name)}"
        )
    if lock_names(shared) & lock_names(other):  # The shared unit is the other set's elected unit.
        return (
            f"the set of {name} includes {shared}, but {service_for(other)} would give it to"
            f" another host: run `systemctl disable --now {service_for(other)}` on all hosts,"
            f" {_restart_advice(name)}{_interruption(other)}"
        )
    own_agent = f"{AGENT}{name.removesuffix('.service')}.service"
    if graph[own_agent].is_active:
        # Both agents are running and report the overlap, so they must give the same advice.
        name, other = sorted((name, other))
    return (
        f"{name} and {other} both need {shared}, so it could run on two hosts. To move them"
        f" together, on all hosts: run `systemctl disable --now {service_for(name)}`, add"
        f" PartOf={other} under [Unit] with `systemctl edit {name}`, and then run"
        f" `systemctl add-wants {other} {name}` and `systemctl restart {service_for(other)}`."
        " This interrupts both sets"
    )


def _interruption(name: str) -> str:
    return f". This interrupts {name} where its own agent runs it"


def _unbound_units_refusal(graph: Graph, members: Sequence[str]) -> str | None:
    """Return a refusal if the elected unit (the first member) is a target, and starts units that
    would not stop with it. Otherwise, return None."""
    root = members[0]
    if not root.endswith(".target"):
        return None
    unbound = _unbound_units(graph, members)
    if not unbound:
        return None
    edits = " and ".join(f"`systemctl edit {name}`" for name in unbound)
    return (
        f"{root} starts {' and '.join(unbound)}, which would stay behind when it moves: add"
        f" PartOf={root} under [Unit] with {edits} (or enable what may run on every host),"
        f" {_restart_advice(root)}"
    )


def _unbound_units(graph: Graph, members: Sequence[str]) -> list[str]:
    """Return the services and triggers outside the set that the set's targets start, directly or
    through the administrator's other targets. Units that start at boot anyway do not count."""
    targets = [name for name in members if name.endswith(".target")]
    unbound = set()
    for target in targets:  # This also visits the targets that the loop appends.
        outside = set(graph[target].pulls).difference(members, targets)
        for name in sorted(outside):
            if graph[name].load != "loaded" or graph.starts_at_boot(name, members):
                continue
            if name.endswith((".service", *TRIGGERS)):
                unbound.add(name)
            elif name.endswith(".target") and not graph[name].path.startswith(_PACKAGED):
                targets.append(name)
    return sorted(unbound)


def _validate_boot(graph: Graph, members: list[SetUnit]) -> Verdict:
    """Refuse the set if one of its units would start on a host that boots without the agent, and
    accept it otherwise. The first member is the elected unit."""
    root = members[0].name
    root_unit = graph[root]
    wrapper = wrapper_of(root_unit)
    if wrapper:
        return _refuse_wrapped(members, wrapper)
    enabled = enabled_units(graph, members)
    if not enabled:
        return Verdict(members)

    steps = f"`systemctl disable {' '.join(enabled)}`"
    # A service may rely on its socket. Once the socket is disabled, the service must start it.
    sockets = [name for name in enabled if name.endswith(".socket") and name not in root_unit.pulls]
    if sockets:
        steps += f" (if it needs the socket, also `systemctl add-wants {root} {' '.join(sockets)}`)"
    listed = " and ".join(enabled)
    verb = "is" if len(enabled) == 1 else "are"
    warning = f"{listed} {verb} enabled, {_UNGUARDED}: {steps}"
    message = f"each host would start {listed} at boot: run {steps}, {_restart_advice(root)}"
    return Verdict(members, _refused(message), can_continue=True, at_boot=warning)


def wrapper_of(unit: Unit) -> str:
    """Return the service that starts this enabled unit on each host, or an empty string.

    A wrapper both starts and stops the unit, as postgresql.service does with its instances."""
    if not unit.is_enabled:
        return ""
    wrappers = set(unit.part_of) & set(unit.pulled_by)
    return min(wrappers, default="")


def enabled_units(graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the members that must be disabled, because they would start the set at boot.

    These can be the elected unit (the first member), triggers and floating addresses."""
    names = [member.name for member in members]
    root = names[0]
    enabled = []
    if graph[root].is_enabled:
        enabled.append(root)
    for member in members[1:]:
        if member.role != "trigger" and not member.name.startswith(ADDRESS):
            continue
        if graph[member.name].is_enabled and graph.starts_at_boot(member.name, without=names):
            enabled.append(member.name)
    # A trigger that starts only a side job, such as the timer of a backup, may stay enabled.
    harmless = side_triggers(graph, names)
    return [name for name in enabled if name not in harmless]


def _refuse_wrapped(members: list[SetUnit], wrapper: str) -> Verdict:
    """Refuse a set whose elected unit (the first member) is started by `wrapper` on each host.

    Debian's generators enable such instances, and `systemctl disable` does not undo that."""
    name = members[0].name
    if wrapper == "postgresql.service" and name.startswith("postgresql@"):
        instance = name.removeprefix("postgresql@").removesuffix(".service")
        cluster = instance.replace("-", "/", 1)  # 15-main has its settings in 15/main.
        warning = (
            f"{wrapper} starts {name} on each host:"
            f" `echo manual >/etc/postgresql/{cluster}/start.conf`, `systemctl daemon-reload`"
        )
        message = f"{warning}, {_restart_advice(name)}"
    else:
        warning = (
            f"{wrapper} starts {name} on each host. Elect that instead: `systemctl disable --now"
            f" {wrapper} {service_for(name)}`, `systemctl enable --now {service_for(wrapper)}`."
            f" This interrupts {name}"
        )
        message = warning
    return Verdict(members, _refused(message), can_continue=True, at_boot=warning)
