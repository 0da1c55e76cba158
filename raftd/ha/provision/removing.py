"""`Removal`: takes a set off this host, for `raftctl units remove`. All steps raise Failure."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from shlex import quote

from raftd.client.values import Compare, Put
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional, node_calls, set_hosts, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.survey import Survey
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.provision import mounters
from raftd.ha.provision.adding import polls, stop, systemctl
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.plan import agent_unit
from raftd.ha.systemd.storage import find_storage, in_stop_order
from raftd.ha.systemd.unit import TRIGGERS, ip_of, query
from raftd.ha.systemd.unit_set import Graph, SetUnit, discover
from raftd.reports import ClusterStatus
from raftd.workloads.keys import DRAINED, HOLDS, MOVES, STOPS
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

_NOTICE_S = 8.0
"""A removed node may learn of its removal only when it misses the leader and asks the others."""


def cluster_status(connection: NodeConnection) -> ClusterStatus:
    """Return the status if the cluster has a quorum, or if this node has been removed from it.
    Otherwise, raise Failure."""
    try:
        survey.units(connection)  # This read needs a quorum, whereas the status does not.
    except Failure as failure:
        if failure.code in {ExitCode.NO_QUORUM, ExitCode.REFUSED}:
            connection.close()  # a response may still be in flight
            for _ in polls(_NOTICE_S):
                status = connection.do(node_calls.status())
                if status.removed:
                    return status
        raise
    return connection.do(node_calls.status())


def forget_host(connection: NodeConnection, status: ClusterStatus, name: str) -> None:
    """Record that this host, on which nothing of the set is left, should no longer have it. If it
    was the set's last member, also delete the cluster's records of the set. Raises Failure."""
    others = set_hosts.members(connection, status, name) - {status.node}
    set_hosts.delete(connection, name, status.node)
    if not others and name not in survey.units(connection):
        is_complete = all(member.reachable for member in status.members)
        keeps_needs = not is_complete or bool(survey.pinned_data(connection, name))
        survey.forget(connection, name, keeps_needs=keeps_needs)


class Removal:
    """The removal of the set of the elected unit `name` from this host. Call `check`, and then
    `apply`. `status` is the cluster's status."""

    def __init__(
        self, connection: NodeConnection, status: ClusterStatus, name: str, graph: Graph
    ) -> None:
        self._connection = connection
        self._name = name
        self._graph = graph
        self._status = status
        self._node = status.node
        self._files = Files(name)
        self._own = OwnFiles(name)
        self.is_member = not status.removed
        """This host's node still belongs to the cluster."""
        nodes = status.members if self.is_member else ()
        self.unreachable = [node.name for node in nodes if not node.reachable]
        """The members that may have an agent although they are not in the queue."""
        self.absent_hosts: list[str] = []
        """The members that still have the set after the last agent has left the queue."""
        self.local_data: tuple[str, ...] = ()
        """The directories that stay in the set's record after the removal from its last host."""

        taken: set[str] = set()
        for other_set in self._files.other_sets().values():
            taken.update(member.name for member in other_set)
        # The discovery includes another set's unit if this set starts it too.
        members = discover(graph, name, taken)
        self._members = [member.name for member in members if member.name not in taken]
        """The units of the set that belong to no other set of this host."""
        self._needed_by_other_sets = graph.pulled(taken, through=())

        self.deletes = list(self._own.found())
        """The files that `raftctl units add` has generated, and that nobody has edited."""
        paths = (self._own.settings, self._own.drop_in(name))
        self.kept = [path for path in paths if self._own.is_foreign(path)]
        """The files that an administrator has written or edited."""
        self.is_service = not ip_of(name) and not settings.are_addresses(self._members)
        """The set is more than floating addresses."""
        self.triggers = [unit for unit in self._members if unit.endswith(TRIGGERS)]

    def check(self) -> None:
        """Refuse if the removal would be unsafe, or would cause a needless outage."""
        if not self.is_member:
            self._check_on_removed_host()
            return
        name = self._name
        cluster = Survey(self._connection)
        if self._files.hold() or cluster.is_held(name) or name in below(self._connection, HOLDS):
            refuse(f"{name} is in maintenance mode: first run `raftctl units resume {quote(name)}`")
        other_hosts = self._other_hosts(cluster)
        if other_hosts and self._is_holder(cluster) and not cluster.is_stopped(name):
            self._check_on_holder(cluster)
        self._check_risks(other_hosts or self.unreachable)

    def _check_on_removed_host(self) -> None:
        """Make the checks that need no cluster, on a host whose node has been removed from it."""
        name = self._name
        if self._files.hold():
            units = [agent_unit(name), *self._members]
            refuse(
                f"{name} is in maintenance mode on this removed host: stop {' and '.join(units)},"
                f" and delete /etc/raftd/elected/{name}.hold. Then run"
                f" `raftctl units resume --force {quote(name)}` on a member"
            )
        self._check_risks(["the cluster"])

    def _check_on_holder(self, cluster: Survey) -> None:
        """Refuse to remove a holder that has standbys. The exception is a set of addresses that is
        not running, or that a standby can take over."""
        name = self._name
        advice = f"first run `raftctl units stop {quote(name)}`"
        if self.is_service:
            successor = cluster.next(name)
            if successor is None:
                refuse(
                    f"this host has the lock for {name}, and no standby can take over (see"
                    f" `raftctl units`). To end the failover, {advice}"
                )
            refuse(
                f"this host has the lock for {name}, and still has standbys. To remove only this"
                f" host, first run `raftctl units move {quote(name)} {successor.node}`."
                f" To end the failover, {advice}"
            )
        holder = cluster.units[name][0]
        if holder.status.is_running and not self._has_successor(cluster):
            refuse(f"no standby can take {name} over: repair one (`raftctl units`), or {advice}")

    def _check_risks(self, rivals: list[str]) -> None:
        """Refuse if this host could later start the set while one of the `rivals` runs it."""
        if not rivals:
            return
        if risks := list(self.risks()):
            refuse(
                f"without its agent, this host could run {self._name} or use its disk beside"
                f" {' or '.join(rivals)}: {'; '.join(risks)}"
            )

    def risks(self) -> Iterator[str]:
        """Describe what could start a unit of the set when the guard is gone, and the remedy."""
        for name in self._members:
            unit = self._graph[name]
            if not name.endswith((".service", ".target", *TRIGGERS)) or unit.load != "loaded":
                continue
            is_enabled_root = name == self._name and unit.is_enabled
            if self._graph.starts_at_boot(name, self._members) or is_enabled_root:
                remedy = f"run `systemctl disable {quote(name)}`"
                if not unit.is_enabled:
                    remedy += f", or remove the dependency of {' and '.join(unit.pulled_by)} on it"
                yield f"{name} starts at boot, so {remedy}"
            if name in self._needed_by_other_sets:
                yield f"another set of this host starts {name}, so remove that set first"
            if ip_of(name):
                yield from self._risks_of_address(name)
        yield from mounters.risks(self._graph, self._members)

    def _risks_of_address(self, address: str) -> Iterator[str]:
        """Describe the administrator's dependencies that would still start a floating address."""
        for path, starter in self._own.other_starters(address).items():
            # A package upgrade or a deployment tool may start any service, even a disabled one.
            # Only the elected unit of a set of addresses is harmless.
            if starter != self._name or self.is_service:
                yield f"{starter} starts {ip_of(address)}, so remove that dependency ({path})"

    def _other_hosts(self, cluster: Survey) -> list[str]:
        """Return the nodes of the other hosts in the queue for the set's lock."""
        nodes = {candidate.node for candidate in cluster.units.get(self._name, ())}
        return sorted(nodes - {self._node})

    def _is_holder(self, cluster: Survey) -> bool:
        """Return whether this host has the set's lock."""
        holder = cluster.runs(self._name)
        return holder is not None and holder.node == self._node

    def _has_successor(self, cluster: Survey) -> bool:
        """Return whether the next standby would run the set after this host's agent has stopped."""
        successor = cluster.next(self._name)
        if successor is None:
            return False
        if successor.status is QueueStatus.UNFIT:
            # The standby's check fails, so it runs the set only if the check is optional. This
            # host's settings stand in for those of the standby.
            with suppress(Failure):
                check = settings.load(self._name).check
                return check is not None and not check.required
        return successor.works

    def apply(self) -> None:
        """Stop the set, disable its agent, and delete the generated files. A set of addresses first
        moves to a standby. The last host also deletes the cluster's records of the set."""
        name = self._name
        own = self._own
        if self.is_member and not self.is_service:
            self._move_away()
        agent = agent_unit(name)
        agents = [agent]
        if name.endswith(".target"):  # The target raftd-elect@NAME.target forwards to the service.
            agents.append(agent.removesuffix(".service"))
        with own.changing():
            stop(agents)
            if name in self._files.elected():  # An agent that was not running has stopped nothing.
                stop([member.name for member in self._saved_members()])
                self._stop_storage_helpers()

            # The set stays guarded until none of its services can start an address any more.
            for path in self.deletes:
                if path != own.settings:
                    own.delete(path)
            systemctl("daemon-reload")
            systemctl("disable", "--no-reload", "--runtime", "--", *agents)
            systemctl("disable", "--no-reload", "--", *agents)
            self._files.retire()
            # No agent may start without its settings, so they go only after it is disabled.
            if own.settings in self.deletes:
                own.delete(own.settings)
            systemctl("daemon-reload")

            # `retire` has opened the guards through the permit, which they need while any is left.
            if not self._files.guarded():
                own.delete(own.permit)
            with suppress(Failure):  # systemd has already unloaded the units that did not fail.
                systemctl("reset-failed", "--", agent, *filter(ip_of, self._members))
            if self.is_member:
                set_hosts.delete(self._connection, name, self._node)
                self._forget_if_last()

    def _saved_members(self) -> list[SetUnit]:
        """Return the members in the saved set that still belong to this set and to no other."""
        return [member for member in self._files.members() if member.name in self._members]

    def _stop_storage_helpers(self) -> None:
        """Stop the services that have prepared the set's storage, one at a time."""
        files = self._files
        graph = Graph(query, {})  # The states in `self._graph` are from before the set's stop.
        members = self._saved_members()
        storage = find_storage(graph, members, files.other_sets(), files.storage_units())
        for helper in in_stop_order(storage.helpers, graph.units):
            stop([helper.name])

    def _move_away(self) -> None:
        """If this host is the holder, move the addresses to a standby, and wait until they run
        there. Until then, this host's agent can still take them back. Raises Failure."""
        name = self._name
        has_requested_move = False
        for _ in polls():
            cluster = Survey(self._connection)
            if not self._other_hosts(cluster) or name in cluster.stops:
                return
            if not self._is_holder(cluster):
                holder = cluster.units[name][0]
                if holder.status.is_running or not has_requested_move:
                    return
            elif name not in cluster.moves:  # A pending move is awaited, and never replaced.
                self.check()
                successor = cluster.next(name)
                if successor is None or not successor.works or successor.node in cluster.drained:
                    # A drained or ineligible standby accepts no move, but takes the addresses
                    # when this host's agent stops.
                    return
                if self._request_move(cluster.units[name][0], successor):
                    has_requested_move = True
        raise Failure(f"no standby has taken {name} over, so it was not removed: `raftctl doctor`")

    def _request_move(self, holder: Candidate, successor: Candidate) -> bool:
        """Request a move to `successor`. Return False if a reason for that choice has changed."""
        name = self._name
        conditions = [
            Compare(MOVES + name, absent=True),
            Compare(HOLDS + name, absent=True),
            Compare(DRAINED + successor.node, absent=True),
            survey.is_queued(name, holder),
            survey.is_queued(name, successor),
        ]
        request = Put(MOVES + name, successor.node)
        return conditional.write(self._connection, {}, request, only_if=conditions)

    def _forget_if_last(self) -> None:
        """Wait a limited time until this host has left the queue for the set's lock. If no other
        host is in the queue, delete the cluster's records of the set."""
        for _ in polls():  # A killed agent stays in the queue until its lease expires.
            queue = survey.units(self._connection).get(self._name, [])
            if not queue:
                try:
                    self._forget()
                except Failure as failure:
                    if failure.code != ExitCode.COMPARE_FAILED:
                        raise
                    continue  # Another host is adding or removing the set at the same time.
            if all(candidate.node != self._node for candidate in queue):
                return

    def _forget(self) -> None:
        """Delete the set's records. Its needs and its claim stay if an absent host may still have
        the set, or if a later `units add` on another host would otherwise use outdated data."""
        self.local_data = survey.pinned_data(self._connection, self._name)
        keeps_needs = bool(self.unreachable or self.local_data)
        hosts = set_hosts.members(self._connection, self._status, self._name)
        self.absent_hosts = sorted(hosts - {self._node})
        if self.absent_hosts and self._name in below(self._connection, STOPS):
            return  # Without the stop request, such a host would start the set.
        survey.forget(self._connection, self._name, keeps_needs=keeps_needs)
