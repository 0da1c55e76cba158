"""The rules by which a host compares its `Setup` with the `SetRecord`, and vetoes its own start.

Each function returns messages that can follow "cannot start: ". Every message ends with the command
that lifts it. No rule stops a set that is running.

Because each host vetoes only itself, the node and the lock need to know nothing about data. Agents
of the previous release understand a veto as "cannot start".
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from shlex import join

from raftd.workloads.set_records import (
    CONTAINERS,
    EXCLUSIVE,
    FENCE,
    Claimant,
    Risk,
    SetRecord,
    Setup,
)

LOCAL_DATA_ADVICE = (
    "Put the data on a replicated or shared disk (`raftctl disks add`), or use the application's"
    " own replication and elect only an address"
)
_SAFEGUARDS = {
    FENCE: "fencing (--fence)",
    EXCLUSIVE: "an exclusive health check (--exclusive)",
}


def command(unit: str, *options: str) -> str:
    """Return the command that changes the unit's record, as messages quote it."""
    return f"`{join(['raftctl', 'units', 'record', unit, *options])}`"


def lacking_mounts(record: SetRecord, setup: Setup) -> list[str]:
    """Veto a host whose set would write to the directory below a missing mount."""
    present = {*setup.mounts, *setup.host_mounts}
    return [
        f"its data is on {mount}, which its set lacks on this host. Define the mount, make the"
        " service require it and reload systemd. To run it without that data, use"
        f" {command(record.unit, '--remove', mount)}"
        for mount in sorted(record.needs.mounts.keys() - present)
    ]


def lacking_safeguards(record: SetRecord, setup: Setup) -> list[str]:
    """Veto a host that lacks the set's fencing or exclusive health check."""
    unit = record.unit
    messages = []
    for safeguard, description in _SAFEGUARDS.items():
        if safeguard in record.needs.safeguards and safeguard not in setup.safeguards:
            messages.append(
                f"it needs {description}, which its settings lack on this host. Add that with"
                " `raftctl units set`. If no host needs it any more, run"
                f" {command(unit, '--remove', safeguard)}"
            )
    return messages


def lacking_addresses(record: SetRecord, setup: Setup) -> list[str]:
    """Describe the addresses that a host lacks. This is no veto: the host is the last resort."""
    unit = record.unit
    return [
        f"its set lacks the address {ip} on this host. Add it with `raftctl units set`, or if no"
        f" client uses it any more, run {command(unit, '--remove', ip)}"
        for ip in record.needs.addresses
        if ip not in setup.addresses
    ]


def other_file_systems(record: SetRecord, setup: Setup) -> list[str]:
    """Return the mounts that lead to another file system than the recorded one on this host."""
    if Risk.LOCAL_DATA in record.needs.accepted:
        return []
    own_uuids = {**setup.host_mounts, **setup.mounts}
    mounts = []
    for mount, uuid in sorted(record.needs.mounts.items()):
        own_uuid = own_uuids.get(mount)
        if uuid and own_uuid and uuid != own_uuid:
            mounts.append(mount)
    return mounts


def wrong_disks(record: SetRecord, setup: Setup) -> list[str]:
    """Veto a host on which a mount leads to another file system, such as a local disk."""
    return [
        f"{mount} is another file system on this host than the one with its data (UUID"
        f" {record.needs.mounts[mount]}). Connect that disk and reload systemd. If this host has"
        f" a current copy of the data instead, run {command(record.unit, '--remove', mount)}"
        for mount in other_file_systems(record, setup)
    ]


def without_data(record: SetRecord, setup: Setup, host: Claimant) -> list[str]:
    """Veto a host that would start the set on other data than the current data."""
    messages = wrong_disks(record, setup)
    if record.needs.pinned_data:
        if record.is_claim_unknown:
            messages.append(unknown_data(record))
        elif not record.claim.is_of(host):
            messages.append(data_elsewhere(record, host.node))
    return messages


def unknown_data(record: SetRecord) -> str:
    return (
        f"it is unknown which host has its current data in {', '.join(record.needs.local_data)}"
        f" ({_why_unknown(record)}). Compare the hosts' data, then run"
        f" {command(record.unit, '--data-on', 'NODE')}"
    )


def data_elsewhere(record: SetRecord, node: str) -> str:
    """Explain why the host of `node` does not start a set whose local data is on another host."""
    return (
        f"its data in {', '.join(record.needs.local_data)} is on {_claimant(record, node)}. To run"
        " it here, first stop its agent there, then copy the data or restore a backup, and then run"
        f" {command(record.unit, '--data-on', node)}"
    )


def in_use_elsewhere(record: SetRecord, setup: Setup, host: Claimant) -> list[str]:
    """Veto a host while another host may still use what raftd cannot be sure to stop.

    This does not apply while the claim's lease has the lock, because that host is expected to
    release its claim when it stops the set."""
    unit = record.unit
    claim = record.claim
    if record.is_claim_unknown:
        hazards = record.needs.unaccepted(sorted({*claim.in_use, *setup.hazards}))
        if not hazards:
            return []
        message = (
            f"it is unknown whether another host still uses {describe(hazards)}"
            f" ({_why_unknown(record)}). Make sure that none does, then run"
            f" {command(unit, '--data-on', host.node)}"
        )
        return [message]
    hazards = record.needs.unaccepted(claim.in_use)
    if not hazards or claim.is_of(host):
        return []
    message = (
        f"{_claimant(record, host.node)} may still use {describe(hazards)}, and is not fenced. The"
        " service starts when that host has confirmed the stop. If the host has failed, power it"
        f" off, then run {command(unit, '--confirm-off', claim.node)}"
    )
    return [message]


def describe(hazards: Iterable[str]) -> str:
    return " and ".join("its containers" if name == CONTAINERS else name for name in hazards)


def hazard_advice(hazards: Sequence[str]) -> str:
    """Return how a set with these hazards can fail over safely."""
    ways = []
    if any(hazard != CONTAINERS for hazard in hazards):
        ways.append("enable fencing with --fence (see ha/fencing.md in raftd's manual)")
    if CONTAINERS in hazards:
        ways.append("run the containers in a slice (see ha/containers.md in raftd's manual)")
    return ", and ".join(ways)


def accept_options(hazards: Iterable[str]) -> list[str]:
    """Return the options with which an administrator accepts the risks of these hazards."""
    options = []
    for risk in sorted({Risk.of(hazard) for hazard in hazards}):
        options += ["--accept", risk.value]
    return options


def no_failover(record: SetRecord, directories: Iterable[str], node: str) -> str:
    """Explain that local data keeps a set on `node`, and give the remedies."""
    return (
        f"it has no failover, because its data in {', '.join(directories)} is on a local disk of"
        f" {node}. {LOCAL_DATA_ADVICE}. If each host should have its own data, as for a cache, run"
        f" {command(record.unit, '--accept', Risk.LOCAL_DATA)}"
    )


def manual_failover(record: SetRecord, hazards: Sequence[str]) -> str:
    """Explain that a set waits for an administrator after a host failure, and give the remedies."""
    return (
        "it does not fail over automatically if its host fails, because raftd cannot be sure to"
        f" stop the use of {describe(hazards)} there. To get automatic failover,"
        f" {hazard_advice(hazards)}, and then move the service. To risk corrupt data instead, run"
        f" {command(record.unit, *accept_options(hazards))}"
    )


def _claimant(record: SetRecord, own_node: str) -> str:
    node = record.claim.node
    return f"an earlier machine with the name {node}" if node == own_node else node


def _why_unknown(record: SetRecord) -> str:
    last_known = f"; the last known host is {record.claim.node}" if record.claim.node else ""
    return f"the cluster was restored, or an agent of raftd 0.7 has run the service{last_known}"
