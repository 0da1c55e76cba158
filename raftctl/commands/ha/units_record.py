"""`raftctl units record`: shows and changes what the cluster has recorded about a set."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any

import click

from raftctl.diagnosis.contact import Contact
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import (
    complete_members,
    complete_record_items,
    complete_recorded_units,
)
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import records, survey
from raftd.workloads import keys, vetoes
from raftd.workloads.set_records import DataClaim, Risk, SetRecord

_NOTICE_S = 2.5
"""An agent with a veto reads the record every second."""
_EXAMPLES = """
raftctl units record shop
raftctl units record shop --confirm-off node1
raftctl units record shop --data-on node2
raftctl units record shop --remove srv-old.mount
raftctl units record redis-server --accept local-data
"""
accept_option = click.option(
    "--accept",
    multiple=True,
    type=click.Choice([risk.value for risk in Risk]),
    metavar="RISK",
    help="Accept a risk for all hosts: local-data, unfenced-disk, unprotected-container or"
    " no-failover. Can be repeated.",
)


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("unit", shell_complete=complete_recorded_units)
@click.option(
    "--remove",
    multiple=True,
    metavar="ITEM",
    shell_complete=complete_record_items,
    help="Remove a mount, address, directory, accepted risk, fence or exclusive. Can be repeated.",
)
@accept_option
@click.option(
    "--confirm-off",
    metavar="NODE",
    shell_complete=complete_members,
    help="Confirm that NODE no longer uses the set's disks. Power that host off first.",
)
@click.option(
    "--data-on",
    metavar="NODE",
    shell_complete=complete_members,
    help="State that NODE has the current data. This copies nothing.",
)
@pass_connection
def record(connection: CommandConnection, /, unit: str, **given: Any) -> None:
    """Show or change what UNIT needs, and which host has its data.

    The holder records the set's mounts, fencing, exclusive check, addresses and local data. A host
    does not start UNIT if it lacks one of them, or while another host may still use UNIT's disk.
    Run this command on any host to end such an outage. It never stops a running service, and a
    holder records again whatever its set still has.

    A wrong statement can corrupt or lose data. With local-data, each host runs UNIT on its own
    data, as for a cache. With unfenced-disk or unprotected-container, a standby starts UNIT
    although the old holder may still be writing. no-failover only lets `raftctl units add` set up a
    service that does not fail over automatically.

    The exit status is 5 if UNIT, ITEM or NODE is unknown. It is 6 if the statement contradicts what
    raftd sees, for example because UNIT is running on another host. A refusal changes nothing.
    """
    name = survey.unit_named(connection, unit)
    hosts = _Hosts(connection, name)
    has_changed = False

    def edit(old: SetRecord) -> SetRecord:
        nonlocal has_changed
        if not old.revisions[keys.needs_of(name)] and name not in survey.elected(connection):
            message = f"there is no record of {name}: run `raftctl units` to list units"
            raise Failure(message, ExitCode.NOT_FOUND)
        new = _without(old, given["remove"])
        new = new._replace(needs=new.needs.accepting(given["accept"]))
        if given["confirm_off"] is not None:
            new = hosts.confirm_off(new, given["confirm_off"])
        if given["data_on"] is not None:
            new = hosts.assign_data(new, given["data_on"])
        has_changed = new != old
        return new

    vetoed_before = _vetoed(connection, name)
    records.change(connection, name, edit)
    if has_changed and vetoed_before:
        _wait_for_agents(connection, name, vetoed_before)
    current = records.read(connection, name)
    if connection.json:
        connection.printer.json(as_json(current) | {"changed": has_changed})
    else:
        rows = [("Unit", name), *facts(current)]
        connection.printer.lines(text.clean(f"{head:<11}{line}") for head, line in rows)


def _without(old: SetRecord, items: Sequence[str]) -> SetRecord:
    for item in items:
        if item not in old.needs.items:
            listed = f"it has {', '.join(old.needs.items)}" if old.needs.items else "it is empty"
            raise Failure(f"the record of {old.unit} has no {item}: {listed}", ExitCode.NOT_FOUND)
    return old._replace(needs=old.needs.without(items)) if items else old


class _Hosts:
    """Checks an administrator's statements about hosts against the queue. Raises Failure."""

    def __init__(self, connection: CommandConnection, unit: str) -> None:
        self._connection = connection
        self._unit = unit

    def confirm_off(self, old: SetRecord, node: str) -> SetRecord:
        """Return the record in which `node` no longer uses the set's disks."""
        claim = old.claim
        if old.is_claim_unknown:
            refuse(
                f"it is unknown which host last ran {self._unit}. Make sure that no host uses its"
                f" disks, then run {vetoes.command(self._unit, '--data-on', 'NODE')}"
            )
        if node != claim.node:
            self._check_member(node)
            if claim.in_use:
                refuse(f"{claim.node}, not {node}, may still use {vetoes.describe(claim.in_use)}")
        is_responding = not Contact(self._connection).why_unconfirmed(node)
        if claim.in_use and is_responding and self._machine_of(node) == claim.machine:
            refuse(
                f"{node} is not off: its node responds, and its agent releases"
                f" {vetoes.describe(claim.in_use)} when {self._unit} has stopped there. See"
                " `raftctl doctor`"
            )
        return old.released()

    def assign_data(self, old: SetRecord, node: str) -> SetRecord:
        """Return the record in which `node` has the claim."""
        self._check_member(node)
        claim = old.claim
        machine = self._machine_of(node)
        # A node without an agent may have been reinstalled. Its hazards need --confirm-off.
        is_same_machine = machine == claim.machine if machine else bool(claim.in_use)
        is_same_host = claim.node == node and is_same_machine
        if is_same_host and not old.is_claim_unknown:
            return old
        for holder in survey.units(self._connection).get(self._unit, [])[:1]:
            is_active = holder.status.is_running or holder.status.is_held
            is_starting = holder.lease == claim.lease and not old.is_claim_unknown
            if (is_active or is_starting) and holder.node != node:
                refuse(
                    f"{self._unit} is active on {holder.node}, so that host has the current data."
                    f" To move the data, first run `raftctl units stop {quote(self._unit)}`"
                )
        hazards = old.needs.unaccepted(claim.in_use)
        if hazards and not old.is_claim_unknown:
            refuse(
                f"{claim.node} may still use {vetoes.describe(hazards)}: power it off, and add"
                f" --confirm-off {claim.node}"
            )
        if node == Contact(self._connection).status.node:
            _check_data_exists(old)
        new_claim = DataClaim(node, machine, records.cluster_id(self._connection))
        return old._replace(claim=new_claim, is_claim_unknown=False)

    def _machine_of(self, node: str) -> str:
        """Return the machine ID that the node's newest agent reports, or an empty string."""
        queue = survey.units(self._connection).get(self._unit, [])
        report = survey.reports(self._connection, {self._unit: queue}).get((self._unit, node))
        return report.machine if report else ""

    def _check_member(self, node: str) -> None:
        if Contact(self._connection).status.member(node) is None:
            message = f'member "{node}" does not exist: run `raftctl members` to list the members'
            raise Failure(message, ExitCode.NOT_FOUND)


def _check_data_exists(old: SetRecord) -> None:
    """Refuse to assign the data to this host if one of its directories does not exist here."""
    for directory in old.needs.pinned_data:
        if not Path(directory).exists():
            refuse(
                f"{directory} does not exist on this host, so {old.unit} would start without its"
                f" data: first copy the data, or if it is no longer needed, add --remove"
                f" {quote(directory)}"
            )


def _vetoed(connection: CommandConnection, unit: str) -> set[tuple[int, str]]:
    """Return the lease and the status of each agent that cannot start the set."""
    queue = survey.units(connection).get(unit, [])
    return {(candidate.lease, candidate.state) for candidate in queue if candidate.cannot_start}


def _wait_for_agents(
    connection: CommandConnection, unit: str, before: set[tuple[int, str]]
) -> None:
    """Give the agents time to notice the change, so that a following move is not refused."""
    end = time.monotonic() + _NOTICE_S
    with suppress(Failure):
        while time.monotonic() < end and _vetoed(connection, unit) & before:
            time.sleep(survey.POLL_S)


def as_json(current: SetRecord) -> dict[str, Any]:
    needs = current.needs
    claim = current.claim
    claim_fields = {
        "node": claim.node,
        "machine_id": claim.machine or None,
        "known": not current.is_claim_unknown,
        "in_use": claim.in_use,
    }
    return {
        "unit": current.unit,
        "mounts": [{"unit": mount, "uuid": uuid or None} for mount, uuid in needs.mounts.items()],
        "safeguards": needs.safeguards,
        "addresses": needs.addresses,
        "local_data": needs.local_data,
        "accepted": needs.accepted,
        "claim": claim_fields if claim.node else None,
    }


def facts(current: SetRecord) -> Iterator[tuple[str, str]]:
    """Yield the label and the text of each row."""
    needs = current.needs
    claim = current.claim
    for mount, uuid in needs.mounts.items():
        yield "Needs", f"{mount} (UUID {uuid})" if uuid else mount
    for item in (*needs.safeguards, *needs.addresses):
        yield "Needs", item
    for directory in needs.local_data:
        yield "Local data", directory
    for risk in needs.accepted:
        yield "Accepted", risk
    if current.is_claim_unknown:
        yield "Claim", f"unknown; the last known host is {claim.node}" if claim.node else "unknown"
    elif claim.in_use:
        yield "Claim", f"{claim.node}, which has not released {vetoes.describe(claim.in_use)}"
    else:
        yield "Claim", claim.node or "none"
