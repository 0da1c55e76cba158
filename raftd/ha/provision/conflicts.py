"""`check`: refuses a plan that conflicts with the cluster or with the network."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing, suppress
from shlex import quote
from typing import Any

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
from raftd.ha.base.programs import run
from raftd.ha.cluster import survey
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.session import Session
from raftd.ha.local.command import Command
from raftd.ha.local.files import Files
from raftd.ha.provision.plan import Plan, agent_unit, check_overlap
from raftd.ha.provision.request import wanted_by
from raftd.ha.systemd.unit import ADDRESS, ip_of, unescaped
from raftd.ha.systemd.unit_set import disks_in, lock_names, other_locks
from raftd.workloads import agents, disk_users
from raftd.workloads.keys import AGENTS, disks_of
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

_RESOLVE_S = 2.0


def check(session: Session, status: Mapping[str, Any], plan: Plan, *, probes: bool) -> None:
    """Raise Failure if the plan must not be applied. `status` is the cluster's status."""
    name, files = plan.unit, Files(plan.unit)
    if files.hold():
        refuse(f"{name} is in maintenance mode: first run `raftctl units resume {quote(name)}`")
    for disk in disk_users.lacking(below(session, disks_of(name)), disks_in(plan.members)):
        refuse(f"{name} could not start on this host: {disk_users.advice(name, disk)}")
    taken = [(root, root) for root in survey.units(session)]
    for key, value in below(session, AGENTS).items():
        taken += [(key.rpartition("/")[0], each) for each in agents.decode(value).units]
    check_overlap(plan.names, [each for each in taken if each[0] != name])
    check_locks(plan, survey.locks(session))
    known = [each.name for each in files.members()] if plan.has_agent else []
    if new := [each for each in plan.names if ip_of(each) and each not in known]:
        _check_members(status, set(map(ip_of, new)))
        places = {each: _place(each) for each in new}
        if probes:
            _check_unused(session, places)
    _check_node_choice(name)
    _check_lease(session, plan)


def check_locks(plan: Plan, queues: Mapping[str, Sequence[Candidate]]) -> None:
    """Refuse a unit whose lock another set holds, because the agent would stop the whole set."""
    for lock in sorted({plan.unit, *other_locks(plan.members)} & queues.keys()):
        holder = queues[lock][0]
        root = holder.state.removeprefix(Status.PART) if holder.status is Status.PART else lock
        if root != plan.unit:
            refuse(
                f"{root} on {holder.node} holds the lock of {ip_of(f'{lock}.service') or lock}:"
                " take it out of that set and stop it there. If the lock remains, run"
                f" `systemctl reload {quote(agent_unit(root))}` there"
            )


def _check_members(status: Mapping[str, Any], ips: Collection[str]) -> None:
    def look_up() -> None:
        for flags in (socket.AI_NUMERICHOST, 0):  # a name lookup may hang, so it comes last
            for member in status["members"]:
                host = member["address"].partition("tcp://")[2].rpartition(":")[0].strip("[]")
                with suppress(OSError):
                    for *_, address in socket.getaddrinfo(host.encode(), None, flags=flags):
                        os.write(2, f"{address[0]} {member['name']}\n".encode())

    for line in in_child(look_up, _RESOLVE_S)[1].splitlines():
        ip, _, member = line.partition(" ")
        if ip in ips:
            refuse(f"{ip} is the address of the member {member}: choose one that no host has")


def _place(unit: str) -> Place:
    try:
        with closing(Kernel()) as kernel:
            place = choose(wanted_by(unit), kernel, "--interface")
    except AddressError as error:
        refuse(str(error))
    if problem := problem_with(unescaped(unit.removeprefix(ADDRESS))):
        refuse(f"{problem}: bring the interface up first")
    return place


def _check_unused(session: Session, places: Mapping[str, Place]) -> None:
    """Refuse an address that responds although no agent has asked for its lock. The locks are read
    again after the probe, because another host may be running the same command."""

    def unclaimed(units: Collection[str]) -> list[str]:
        claimed = survey.locks(session)
        return [each for each in units if lock_names(each).isdisjoint(claimed)]

    try:
        owners = probe.owners([places[each] for each in unclaimed(places)])
    except OSError as error:
        refuse(f"cannot probe for other users of the address ({error.strerror}): --force skips it")
    for unit in unclaimed([each for each in places if places[each] in owners]):
        refuse(
            f"another host uses {ip_of(unit)} (MAC address {owners[places[unit]].hex(':')}): remove"
            " the address there, or choose another one. --force skips this probe"
        )


def _check_node_choice(name: str) -> None:
    """Refuse if the agent could not choose a node. It lacks this command's options and variable."""
    environment = run("systemctl", "show", "-pEnvironment,EnvironmentFiles", "--", agent_unit(name))
    if discovery.VARIABLE in environment or "EnvironmentFiles=/" in environment:
        return

    def choose_as_agent() -> None:
        os.environ.pop(discovery.VARIABLE, None)
        check_choice(None, None)

    if in_child(choose_as_agent, _RESOLVE_S)[0]:
        raise Failure(
            "several nodes run on this host: choose one for the agents, by setting"
            f" Environment={discovery.VARIABLE}=PATH with `systemctl edit raftd-elect@`",
            ExitCode.USAGE,
        )


def _check_lease(session: Session, plan: Plan) -> None:
    """Open and close a session with the set's times, because only the node knows their limits."""
    if plan.settings.margins != Margins():
        margins = plan.settings.margins_for(plan.names)
        try:
            with closing(Queue(plan.unit, session.node, session.socket)) as queue:
                queue.try_session(margins.ttl_s, margins.term_s, session.seconds)
        except CallFailed as error:
            code = ExitCode.USAGE if isinstance(error, Invalid) else ExitCode.NO_QUORUM
            raise Failure(f"cannot get a lease for {plan.unit}: {error}", code) from None


def in_child(work: Callable[[], object], seconds: float) -> tuple[int | None, str]:
    """Run `work` in a child process. Return its status (None after a timeout) and its errors."""
    command, give_up_at = Command(work), time.monotonic() + seconds
    try:
        while not command.has_exited() and time.monotonic() < give_up_at:
            time.sleep(0.01)
        status = command.status
    finally:
        output = command.close()
    return status, output
