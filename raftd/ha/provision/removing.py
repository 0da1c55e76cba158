"""`Removal`: takes a set off this host, for `raftctl units remove`. All steps raise Failure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from shlex import quote
from typing import Any

from raftd.client import calls
from raftd.client.values import Put, Txn
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import survey
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.session import Session, fetch_status
from raftd.ha.cluster.survey import Survey
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.provision.adding import polls, stop, systemctl
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.plan import agent_unit
from raftd.ha.systemd.storage import find_storage, in_stop_order
from raftd.ha.systemd.unit import TRIGGERS, ip_of, query
from raftd.ha.systemd.unit_set import Graph, discover
from raftd.workloads.keys import HOLDS, MOVES
from raftd.workloads.status import Status

_NOTICE_S = 8.0
"""A removed node may learn of its removal only when it misses the leader and asks the others."""


def cluster_status(session: Session) -> dict[str, Any]:
    """Return the status if the cluster has a quorum, or if this node has been removed from it."""
    try:
        survey.units(session)
    except Failure as failure:
        if failure.code in {ExitCode.NO_QUORUM, ExitCode.REFUSED}:
            session.close()  # a response may still be in flight
            for _ in polls(_NOTICE_S):
                if (status := fetch_status(session)).get("removed"):
                    return status
        raise
    return fetch_status(session)


class Removal:
    """Call `check`, and then `apply`. `status` is the cluster's status."""

    def __init__(
        self, session: Session, status: Mapping[str, Any], name: str, graph: Graph
    ) -> None:
        self._session, self._name, self._graph = session, name, graph
        self._node: str = status["node"]
        self._files, self._own = Files(name), OwnFiles(name)
        self.is_member = not status.get("removed")
        members = status["members"] if self.is_member else ()
        self.unreachable = [each["name"] for each in members if not each["reachable"]]
        """The members that may have an agent although they are not in the queue."""
        taken = {m.name for members in self._files.other_sets().values() for m in members}
        self._members = [m.name for m in discover(graph, name, taken) if m.name not in taken]
        self._needed_by_other_sets = graph.pulled(taken, ())
        self.deletes = list(self._own.found())
        self.kept = list(
            filter(self._own.is_foreign, (self._own.settings, self._own.drop_in(name)))
        )
        self.is_service = not (ip_of(name) or settings.are_addresses(self._members))
        self.triggers = [each for each in self._members if each.endswith(TRIGGERS)]

    def check(self) -> None:
        """Refuse if the removal would be unsafe, or would cause a needless outage."""
        name = self._name
        if not self.is_member:
            if self._files.hold():
                refuse(
                    f"{name} is in maintenance mode on this removed host: stop"
                    f" {' and '.join((agent_unit(name), *self._members))}, and delete"
                    f" /etc/raftd/elected/{name}.hold. Then run `raftctl units resume --force"
                    f" {quote(name)}` on a member"
                )
            self._check_risks(["the cluster"])
            return
        found = Survey(self._session)
        if self._files.hold() or found.is_held(name) or name in below(self._session, HOLDS):
            refuse(f"{name} is in maintenance mode: first run `raftctl units resume {quote(name)}`")
        others = self._others(found)
        if others and self._is_holder(found):
            first = f"first run `raftctl units remove {quote(name)}` on {' and '.join(others)}"
            if self.is_service:
                successor = found.next(name)
                move = f"{quote(name)} {successor.node if successor else 'NODE'}"
                refuse(
                    f"this host runs {name}, and still has standbys. To remove only this host,"
                    f" first run `raftctl units move {move}`. To end the failover, {first}"
                )
            if found.units[name][0].status.is_running and not self._has_successor(found):
                refuse(f"no standby can take {name} over: repair one (`raftctl units`), or {first}")
        self._check_risks(others or self.unreachable)

    def _check_risks(self, rivals: list[str]) -> None:
        name = self._name
        if rivals and (risks := list(self.risks())):
            refuse(
                f"without its agent, this host could run {name} beside {' or '.join(rivals)}:"
                f" {'; '.join(risks)}"
            )

    def risks(self) -> Iterator[str]:
        """Describe what could start a unit of the set when the guard is gone, and the remedy."""
        graph, members = self._graph, self._members
        for name in members:
            unit = graph[name]
            if not name.endswith((".service", ".target", *TRIGGERS)) or unit.load != "loaded":
                continue
            if graph.starts_at_boot(name, members) or (name == self._name and unit.is_enabled):
                remedy = f"run `systemctl disable {quote(name)}`"
                if not unit.is_enabled:
                    remedy += f", or remove the dependency of {' and '.join(unit.pulled_by)} on it"
                yield f"{name} starts at boot, so {remedy}"
            if name in self._needed_by_other_sets:
                yield f"another set of this host starts {name}, so remove that set first"
            for path, starter in self._own.other_starters(name).items() if ip_of(name) else ():
                # A package upgrade or a deployment tool may start any service.
                if starter != self._name or self.is_service:
                    yield f"{starter} starts {ip_of(name)}, so remove that dependency ({path})"

    def _others(self, found: Survey) -> list[str]:
        return sorted({each.node for each in found.units.get(self._name, ())} - {self._node})

    def _is_holder(self, found: Survey) -> bool:
        return (holder := found.runs(self._name)) is not None and holder.node == self._node

    def _has_successor(self, found: Survey) -> bool:
        successor = found.next(self._name)
        if successor is not None and successor.status is Status.UNFIT:
            with suppress(Failure):
                check = settings.load(self._name).check
                return check is not None and not check.required
        return successor is not None and successor.works

    def apply(self) -> None:
        """Stop the set. It stays guarded until no service of it can start an address any more."""
        name, own, agent = self._name, self._own, agent_unit(self._name)
        if self.is_member and not self.is_service:
            self._hand_over()
        agents = [agent, agent.removesuffix(".service")] if name.endswith(".target") else [agent]
        with own.changing():
            stop(agents)
            if name in self._files.elected():  # an agent that was not running has stopped nothing
                stop([each.name for each in self._files.members() if each.name in self._members])
                self._stop_storage_helpers()
            for path in set(self.deletes) - {own.settings}:
                own.delete(path)
            systemctl("daemon-reload")
            for scope in (["--runtime"], []):
                systemctl("disable", "--no-reload", *scope, "--", *agents)
            self._files.retire()
            if own.settings in self.deletes:
                own.delete(own.settings)
            systemctl("daemon-reload")
            if not self._files.guarded():
                own.delete(own.pending.with_name(name))  # the permit
            with suppress(Failure):  # systemd has already unloaded the units that did not fail
                systemctl("reset-failed", "--", agent, *filter(ip_of, self._members))
            if self.is_member:
                self._forget_if_last()

    def _stop_storage_helpers(self) -> None:
        files = self._files
        graph = Graph(query, {})
        stopped = [member for member in files.members() if member.name in self._members]
        storage = find_storage(graph, stopped, files.other_sets(), files.storage_units())
        for helper in in_stop_order(storage.helpers, graph.units):
            stop([helper.name])

    def _hand_over(self) -> None:
        """Move the addresses while this host can still take them back. A drained or ineligible
        standby accepts no move, but takes them when this host's agent stops."""
        name, has_asked = self._name, False
        for _ in polls():
            found = Survey(self._session)
            if not self._others(found):
                return
            if not self._is_holder(found):
                if not has_asked or found.units[name][0].status.is_running:
                    return
            elif name not in found.moves:
                self.check()
                successor = found.next(name)
                if successor is None or not successor.works or successor.node in found.drained:
                    return
                survey.do(self._session, calls.txn(Txn([], [Put(MOVES + name, successor.node)])))
                has_asked = True
        raise Failure(f"no standby has taken {name} over, so it was not removed: `raftctl doctor`")

    def _forget_if_last(self) -> None:
        for _ in polls():  # the lease of a killed agent must expire
            queue = survey.units(self._session).get(self._name, [])
            if not queue:
                survey.forget(self._session, self._name)
            if all(each.node != self._node for each in queue):
                return
