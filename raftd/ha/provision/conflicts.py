"""`check`: refuses a plan that conflicts with the cluster or with the network."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing, suppress
from shlex import quote
from typing import NamedTuple

from raftd.client import discovery
from raftd.errors import CallFailed, Invalid
from raftd.ha.address import probe
from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import Place, choose, problem_with
from raftd.ha.address.kernel import Kernel
from raftd.ha.agent.node_search import check_choice
from raftd.ha.agent.queue import Queue
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.margins import Margins
from raftd.ha.cluster import survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.local.command import Command
from raftd.ha.local.files import Files
from raftd.ha.provision.plan import Membership, Plan, agent_unit, check_overlap
from raftd.ha.provision.request import wanted_by
from raftd.ha.systemd import properties
from raftd.ha.systemd.unit import ADDRESS, ip_of, unescaped
from raftd.ha.systemd.unit_set import disks_in, lock_names, other_locks
from raftd.reports import ClusterStatus
from raftd.workloads import agents, disk_users
from raftd.workloads.keys import AGENTS, disks_of
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

_RESOLVE_S = 2.0


class ChildResult(NamedTuple):
    """The result of `in_child`."""

    status: int | None
    """The exit status, or None after a timeout."""
    output: str
    """The text that the child has written to standard error."""


def check(connection: NodeConnection, status: ClusterStatus, plan: Plan, *, probes: bool) -> None:
    """Raise Failure if the plan must not be applied. `status` is the cluster's status. With
    `probes`, also ask the network whether another host uses one of the new addresses."""
    name = plan.unit
    files = Files(name)
    if files.hold():
        refuse(f"{name} is in maintenance mode: first run `raftctl units resume {quote(name)}`")
    # The cluster records the disks that the service uses, so that no host starts it without them.
    recorded_disks = below(connection, disks_of(name))
    if lacking := disk_users.lacking(recorded_disks, disks_in(plan.members)):
        refuse(f"{name} could not start on this host: {disk_users.advice(name, lacking[0])}")
    check_overlap(plan.names, _members_of_other_sets(connection, name))
    check_locks(plan, survey.locks(connection))

    new_addresses = [unit for unit in plan.names if ip_of(unit)]
    if plan.has_agent:
        managed = {member.name for member in files.members()}
        new_addresses = [unit for unit in new_addresses if unit not in managed]
    if new_addresses:
        _check_members(status, {ip_of(unit) for unit in new_addresses})
        places = {unit: _place(unit) for unit in new_addresses}
        if probes:
            _check_unused(connection, places)
    _check_node_choice(name)
    _check_lease(connection, plan)


def _members_of_other_sets(connection: NodeConnection, name: str) -> list[Membership]:
    """Return the cluster's elected units and the units that their agents report, except those of
    the set `name`."""
    memberships = [Membership(root, root) for root in survey.units(connection)]
    for key, report in below(connection, AGENTS).items():
        root = key.rpartition("/")[0]  # The key is UNIT/LEASE.
        memberships += [Membership(root, unit) for unit in agents.decode(report).units]
    return [membership for membership in memberships if membership.root != name]


def check_locks(plan: Plan, queues: Mapping[str, Sequence[Candidate]]) -> None:
    """Refuse a unit whose lock another set holds, because the agent would stop the whole set.
    `queues` has the candidates for each lock of the cluster, starting with the holder."""
    needed_locks = {plan.unit, *other_locks(plan.members)}
    for lock in sorted(needed_locks & queues.keys()):
        holder = queues[lock][0]
        # Find the set that holds the lock. For its further units, the state is "is part of ROOT".
        root = (
            holder.state.removeprefix(QueueStatus.PART)
            if holder.status is QueueStatus.PART
            else lock
        )
        if root != plan.unit:
            ip = ip_of(f"{lock}.service")  # The lock of a bare IP address has no suffix.
            refuse(
                f"{root} on {holder.node} holds the lock of {ip or lock}:"
                " take it out of that set and stop it there, which interrupts its clients."
                " If the lock remains, run"
                f" `systemctl reload {quote(agent_unit(root))}` there"
            )


def _check_members(status: ClusterStatus, ips: Collection[str]) -> None:
    """Refuse a floating address that is also the address of a member of the cluster. A member whose
    host name cannot be resolved in time is skipped."""

    def print_addresses() -> None:
        # A name lookup may hang, so the first pass prints the addresses that need none.
        for flags in (socket.AI_NUMERICHOST, 0):
            for member in status.members:
                host_and_port = member.address.partition("tcp://")[2]
                host = host_and_port.rpartition(":")[0].strip("[]")
                with suppress(OSError):
                    for *_, socket_address in socket.getaddrinfo(host.encode(), None, flags=flags):
                        os.write(2, f"{socket_address[0]} {member.name}\n".encode())

    for line in in_child(print_addresses, _RESOLVE_S).output.splitlines():
        ip, _, member_name = line.partition(" ")
        if ip in ips:
            refuse(f"{ip} is the address of the member {member_name}: choose one that no host has")


def _place(unit: str) -> Place:
    """Return where this host would put the address of a raftd-address@ service. Raises Failure if
    no interface is suitable, or if the interface is not usable."""
    try:
        with closing(Kernel()) as kernel:
            place = choose(wanted_by(unit), kernel, "--interface")
    except AddressError as error:
        refuse(str(error))
    if problem := problem_with(unescaped(unit.removeprefix(ADDRESS))):
        refuse(f"{problem}: bring the interface up first")
    return place


def _check_unused(connection: NodeConnection, places: Mapping[str, Place]) -> None:
    """Refuse an address that responds on the network although no agent has asked for its lock.
    `places` has the place of each new raftd-address@ service."""

    def unclaimed(units: Collection[str]) -> list[str]:
        claimed_locks = survey.locks(connection)
        return [unit for unit in units if lock_names(unit).isdisjoint(claimed_locks)]

    try:
        owners = probe.owners([places[unit] for unit in unclaimed(places)])
    except OSError as error:
        refuse(
            f"cannot probe for other users of the address ({error.strerror}): --force skips it,"
            " so first check that no other host uses the address"
        )
    responding = [unit for unit, place in places.items() if place in owners]
    # The locks are read again, because another host may have run the same command meanwhile.
    if conflicting := unclaimed(responding):
        unit = conflicting[0]
        mac = owners[places[unit]].hex(":")
        refuse(
            f"another host uses {ip_of(unit)} (MAC address {mac}): remove the address there if"
            " that host no longer needs it, or choose another one. --force skips this probe, and"
            " clients may then reach the wrong host"
        )


def _check_node_choice(name: str) -> None:
    """Raise Failure if several nodes run on this host, and the agent would not know which to use.

    The agent has neither this command's options nor its environment. If the agent's service sets
    the variable or has an environment file, the administrator is assumed to have chosen a node."""
    agent = properties.show(agent_unit(name), ("Environment", "EnvironmentFiles"))
    if discovery.VARIABLE in agent["Environment"] or agent["EnvironmentFiles"]:
        return

    def choose_as_agent() -> None:
        os.environ.pop(discovery.VARIABLE, None)
        check_choice(None, None)

    if in_child(choose_as_agent, _RESOLVE_S).status:
        raise Failure(
            "several nodes run on this host: choose one for the agents, by setting"
            f" Environment={discovery.VARIABLE}=PATH with `systemctl edit raftd-elect@`",
            ExitCode.USAGE,
        )


def _check_lease(connection: NodeConnection, plan: Plan) -> None:
    """Raise Failure if the node would reject the set's TTL or stop time. Only the node knows their
    limits, so this opens and closes a session with them, unless they are the defaults."""
    if plan.settings.margins == Margins():
        return
    margins = plan.settings.margins_for(plan.names)
    try:
        with closing(Queue(plan.unit, connection.node, connection.socket)) as queue:
            queue.try_session(margins.ttl_s, margins.term_s, connection.seconds)
    except CallFailed as error:
        code = ExitCode.USAGE if isinstance(error, Invalid) else ExitCode.NO_QUORUM
        raise Failure(f"cannot get a lease for {plan.unit}: {error}", code) from None


def in_child(
    work: Callable[[], object], seconds: float, kind: type[Command] = Command
) -> ChildResult:
    """Run `work` in a child process, and kill the child if it takes longer than `seconds`."""
    command = kind(work)
    give_up_at = time.monotonic() + seconds
    try:
        while not command.has_exited() and time.monotonic() < give_up_at:
            time.sleep(0.01)
        status = command.status
    finally:
        output = command.close()
    return ChildResult(status, output)
