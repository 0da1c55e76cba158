"""Decides whether this host can run a set safely, and which units its agent must manage.

The refusals and warnings are stored in the agent's report, and in /run if the agent exits.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.local.files import Files
from raftd.ha.systemd.unit import (
    ADDRESS,
    AGENT,
    DISK,
    TRIGGERS,
    Unit,
    check_loaded,
    elected_by,
    ip_of,
    service_for,
)
from raftd.ha.systemd.unit_set import Graph, SetUnit, discover, lock_names, side_triggers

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
        """Accept enabled units if the agent is enabled too. The generator then guards the set from
        boot on, so systemd skips their start. Deployment tools enable services routinely."""
        return self._replace(refusal=None) if self.at_boot and is_enabled else self

    @property
    def warning(self) -> str:
        """The warning of an agent that keeps running. `StartBlockers` reports an unloadable
        unit."""
        if self.refusal is None:
            return self.at_boot
        is_unloadable = self.can_continue and not self.at_boot
        return "" if is_unloadable else f"the agent's next start will be refused: {self.refusal}"


def unsaved_sets(graph: Graph, files: Files) -> Sets:
    """Discover the sets of running raftd 0.1 agents, which do not save their sets."""
    graph.load(unregistered := files.unregistered_agents())
    agents = [each for each in unregistered if graph[each].is_active]
    return {root: discover(graph, root) for root in map(elected_by, agents)}


def validate_set(graph: Graph, name: str, others: Sets, *, fences: bool = False) -> Verdict:
    """Discover and validate the set of the unit `name`. `others` are this host's other sets."""
    if (message := _not_electable(graph, name)) is not None:
        return Verdict([], _refused(message))
    taken = {each.name for members in others.values() for each in members}
    members = discover(graph, name, taken, fences=fences)
    owners = {
        lock: root
        for root, theirs in others.items()
        for each in theirs
        if each.starts and (each.role != "mount" or each.name.startswith(DISK))
        for lock in lock_names(each.name)
    }
    shared = {
        each.name: owners[lock]
        for each in members
        for lock in lock_names(each.name) & owners.keys()
    }
    if shared:
        own = [] if name in shared else [each for each in members if each.name not in shared]
        idle = {unit for unit, owner in shared.items() if graph[owner].has_ended}
        refusal = _refused(_overlap(graph, name, *next(iter(shared.items()))))
        return Verdict(own, refusal, shared_units=[each for each in members if each.name in idle])
    try:
        check_loaded(name, graph[name].load)
    except Failure as failure:
        return Verdict(members, failure, can_continue=True)
    if (message := _unbound_units_refusal(graph, [each.name for each in members])) is not None:
        return Verdict(members, _refused(message))
    if (enabled := _enabled(graph, members)) is not None:
        warning, message = enabled
        return Verdict(members, _refused(message), can_continue=True, at_boot=warning)
    return Verdict(members)


def _refused(message: str) -> Failure:
    return Failure(message, ExitCode.REFUSED)


def _restart_advice(name: str) -> str:
    return f"and then `systemctl start {service_for(name)}`"


def _not_electable(graph: Graph, name: str) -> str | None:
    unit = graph[name]
    if (real := graph.real_name(name)) != name:  # each name has its own lock
        return (
            f"{name} is an alias of {real}: use {service_for(real)} on all hosts, with"
            f" `systemctl disable --now {service_for(name)} {real}` and"
            f" `systemctl enable --now {service_for(real)}`"
        )
    if unit.may_exit:
        return (
            f"{name} exits when its work is done (Type=oneshot), so it would restart endlessly. To"
            f" run it once for all hosts, use `raftctl once --install {name} --every TIME`"
        )
    is_system = name.endswith(".target") and not unit.is_enabled and graph.starts_at_boot(name)
    if is_system or name.startswith(("raftd@", "raftd.target")):
        return f"{name} must run on every host: elect a service, or a target of your own"
    return None


def _overlap(graph: Graph, name: str, shared: str, other: str) -> str:
    if shared == name and ip_of(other):
        return (
            f"{name} and {other} are the same address: elect only one of them, and run"
            f" `systemctl disable --now {service_for(name)}` on all hosts"
        )
    if shared == name:
        return (
            f"{name} already moves with {other}: run"
            f" `systemctl disable --now {service_for(name)}` on all hosts"
        )
    if lock_names(shared) & lock_names(other):
        return (
            f"the set of {name} includes {shared}, but {service_for(other)} would give it to"
            f" another host: run `systemctl disable --now {service_for(other)}` on all hosts,"
            f" {_restart_advice(name)}"
        )
    if graph[f"{AGENT}{name.removesuffix('.service')}.service"].is_active:
        name, other = sorted((name, other))  # both run, and must get the same advice
    return (
        f"{name} and {other} both need {shared}, so it could run on two hosts. To move them"
        f" together, on all hosts: run `systemctl disable --now {service_for(name)}`, add"
        f" PartOf={other} under [Unit] with `systemctl edit {name}`, and then run"
        f" `systemctl add-wants {other} {name}` and `systemctl restart {service_for(other)}`"
    )


def _unbound_units_refusal(graph: Graph, members: Sequence[str]) -> str | None:
    """Return a refusal if an elected target starts units that would not stop with it."""
    root = members[0]
    if not root.endswith(".target"):
        return None
    targets = [each for each in members if each.endswith(".target")]
    loose = set()
    for target in targets:  # the list grows
        for name in sorted(set(graph[target].pulls) - {*members, *targets}):
            if graph[name].load != "loaded" or graph.starts_at_boot(name, members):
                continue
            if name.endswith((".service", *TRIGGERS)):
                loose.add(name)
            elif name.endswith(".target") and not graph[name].path.startswith(_PACKAGED):
                targets.append(name)
    if not loose:
        return None
    edits = " and ".join(f"`systemctl edit {each}`" for each in sorted(loose))
    return (
        f"{root} starts {' and '.join(sorted(loose))}, which would stay behind when it moves: add"
        f" PartOf={root} under [Unit] with {edits} (or enable what may run on every host),"
        f" {_restart_advice(root)}"
    )


def _enabled(graph: Graph, members: Sequence[SetUnit]) -> tuple[str, str] | None:
    """Return a warning and a refusal if a unit would start on a host that boots without the
    agent."""
    root = members[0].name
    unit = graph[root]
    if wrapper := wrapper_of(unit):
        return _wrapped(root, wrapper)
    if not (enabled := enabled_units(graph, members)):
        return None
    steps = f"`systemctl disable {' '.join(enabled)}`"
    # A service may rely on its socket, so that must start with it from now on.
    if sockets := [each for each in enabled if each.endswith(".socket") and each not in unit.pulls]:
        steps += f" (if it needs the socket, also `systemctl add-wants {root} {' '.join(sockets)}`)"
    listed = " and ".join(enabled)
    return (
        f"{listed} {'are' if enabled[1:] else 'is'} enabled, {_UNGUARDED}: {steps}",
        f"each host would start {listed} at boot: run {steps}, {_restart_advice(root)}",
    )


def wrapper_of(unit: Unit) -> str:
    """Return the service that starts this instance on each host, or an empty string."""
    return min(set(unit.part_of) & set(unit.pulled_by), default="") if unit.is_enabled else ""


def enabled_units(graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the members that must be disabled, because they would start the set at boot."""
    names = [each.name for each in members]
    enabled = names[:1] if graph[names[0]].is_enabled else []
    enabled += [each.name for each in members[1:] if _starts_alone(graph, each, names)]
    harmless = side_triggers(graph, names)
    return [each for each in enabled if each not in harmless]


def _starts_alone(graph: Graph, member: SetUnit, members: Collection[str]) -> bool:
    name = member.name
    is_kind = member.role == "trigger" or name.startswith(ADDRESS)
    return is_kind and graph[name].is_enabled and graph.starts_at_boot(name, members)


def _wrapped(name: str, wrapper: str) -> tuple[str, str]:
    """Return a warning and a refusal for an instance that a wrapper service starts on each host.

    Debian's generators enable such instances, and `systemctl disable` does not undo that."""
    if wrapper == "postgresql.service" and name.startswith("postgresql@"):
        cluster = name.removeprefix("postgresql@").removesuffix(".service").replace("-", "/", 1)
        message = (
            f"{wrapper} starts {name} on each host:"
            f" `echo manual >/etc/postgresql/{cluster}/start.conf`, `systemctl daemon-reload`"
        )
        return message, f"{message}, {_restart_advice(name)}"
    message = (
        f"{wrapper} starts {name} on each host. Elect that instead: `systemctl disable --now"
        f" {wrapper} {service_for(name)}`, `systemctl enable --now {service_for(wrapper)}`"
    )
    return message, message
