"""`Report`: what an agent publishes about its set, in a key with its lease (`keys.report_of`).

An agent writes its report whenever a field changes. The report has no start time for the phase,
because the key's history provides that from a single clock. An agent joins the queue before it
reports, and a write can fail. Nothing is therefore concluded from a missing report, and `choose`
never uses one.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import NamedTuple

from raftd.workloads import plain_warnings, stored_json
from raftd.workloads.fact_codes import AgentFact, Code
from raftd.workloads.plain_warnings import PlainWarnings
from raftd.workloads.set_records import CONTAINERS

# The phases.
WAITING = "waiting"
CLAIMING = "claiming"
"""The agent has the lock, but is not starting the set yet."""
STARTING = "starting"
RUNNING = "running"
RESTARTING = "restarting"
"""The set was up, and now one of its units is not."""
STOPPING = "stopping"
HOLDING = "held"
_BUSY = {CLAIMING, STARTING, RESTARTING, STOPPING}

# The states of the fence, if the unit's settings ask for fencing.
FENCE_ON = "on"
FENCE_MISSING = "missing"
"""No watchdog daemon is working on this host, so the host does not start the set."""
UNFENCED = "unfenced"
"""The set was started before it could be fenced, and keeps running."""

# The states of the health check, if it runs on the host.
CHECK_PENDING = "pending"
"""The check has no result yet. A standby nevertheless publishes `UNFIT` in the queue."""
CHECK_PASSES = "passes"
CHECK_FAILS = "fails"

_HANDOVER_MS = 5_000
"""A start that follows a stop within this time belongs to the same move."""
_CAPABILITIES = {"kills_slices": True, "checks_disks": True}
"""Without these fields in a report, a node of raftd 0.7 reports the agent as too old to be safe."""


class Gap(NamedTuple):
    """A suspension from which a set has resumed. The times are on the holder's CLOCK_BOOTTIME."""

    last_up_ms: int
    """When the set was last in service, while its host was still in contact with the cluster."""
    withdrawn_ms: int
    restored_ms: int


class Report(NamedTuple):
    """An agent's report, which is stored as a JSON object with these fields and `PlainWarnings`."""

    phase: str = ""
    units: tuple[str, ...] = ()
    """The sorted names of the units that start with the set. Empty if they are not known."""
    obstacles: tuple[str, ...] = ()
    """The reasons why the set cannot start, or could not start again. A standby also publishes the
    first reason in the queue, after CANNOT_START."""
    facts: tuple[AgentFact, ...] = ()
    """The agent's warnings about the set, its settings and its commands."""
    conflicts: tuple[tuple[str, str], ...] = ()
    """The set's addresses that another device also uses, each with that device's MAC address."""
    fence: str = ""
    """One of the states of the fence above, or empty if the set does not use fencing."""
    reset_ms: int = 0
    """When fencing let the watchdog reset this host before this boot, by the host's clock, or 0."""
    boot: str = ""
    """The host's boot ID, without dashes. An agent's lease can outlast a power failure."""
    exclusive: bool = False
    """The health check is meant to pass on only one host, so a failure on a standby is expected."""
    failure: str = ""
    """Why the holder would fail over to an eligible standby, for example after a crash loop."""
    foreign_disks: tuple[str, ...] = ()
    """The units through which the set uses DRBD resources that raftd does not manage."""
    check: str = ""
    """One of the states of the health check above. Empty if it is unknown, or no check runs."""
    check_failure: str = ""
    """The exit status, HTTP status, connection error or timeout with which the check fails."""
    last_pass_ms: int = 0
    """How long before the first report with this failure the last passing probe began, or 0."""
    in_effect: tuple[str, ...] = ()
    """The settings that should be equal on all hosts, each as "name = value"."""
    unused_files: tuple[str, ...] = ()
    """The host's settings files for which no agent is running there."""
    failed_jobs: tuple[str, ...] = ()
    """The one-shot side jobs whose last run has failed."""
    disks: tuple[str, ...] = ()
    """The replicated disks in the set, including those that do not start with it."""
    local_data: tuple[str, ...] = ()
    """The holder's directories with data that would not move with the set. On a standby, these are
    the mount points of file systems that differ from the recorded ones."""
    controls: tuple[str, ...] = ()
    """Each floating address, a space, and the holder's permanent address in the same network."""
    ports: tuple[str, ...] = ()
    """The TCP ports on which the holder listens at a floating address."""
    unreachable: tuple[str, ...] = ()
    """The floating addresses that this standby does not reach, although it reaches the control."""
    probed_lease: int = 0
    """The lease of the holder to which `unreachable` applies."""
    check_digest: str = ""
    """A checksum of the check's port and path, or empty. Hosts may differ on purpose."""
    check_series: int = 0
    """Equal on hosts on which the check has stopped the service in succession. 0 if it has not."""
    missed_grace: bool = False
    """The host's last failure was a start that never passed the check."""
    awaited_holder: str = ""
    """The node whose hold from before a restore or recovery keeps this host from starting."""
    version: str = ""
    """The version of raftd that the agent runs."""
    mounts: tuple[str, ...] = ()
    """The set's mounts, including those that do not start with it."""
    start_age_ms: int = 0
    """How long before this report the set came into service on this host. The three ages are only
    in the first report after a start or stop. Otherwise, they are 0."""
    last_up_age_ms: int = 0
    """How long before this report the set was last seen in service, if it has stopped since."""
    stop_age_ms: int = 0
    """How long before this report the set was first seen out of service."""
    gaps: tuple[Gap, ...] = ()
    """The suspensions since the last report. A write that is repeated lists them again."""
    clock_ms: int = 0
    """The time of this report on the clock of `gaps`, or 0 if there are none."""
    preflight: str = ""
    """The state of a standby's preflight command, with the values of `check`. Empty if there is no
    such command, and on the holder. No agent acts on another's result."""
    preflight_failure: str = ""
    """The exit status or timeout with which the last run of the preflight command has failed."""
    machine: str = ""
    """The host's machine ID. Empty for 0.7.0, whose agents ignore raftd.workloads.set_records."""
    hazards: tuple[str, ...] = ()
    """What could stay in use on this host after the lease has expired, unless the set is fenced."""
    outside_mounts: tuple[str, ...] = ()
    """Where the holder has mounted the set's shared disks again, so that a stop cannot finish."""

    def texts(self, code: Code) -> list[str]:
        """Return the text of each fact with this code."""
        return [fact.text for fact in self.facts if fact.code == code]

    @property
    def possible_hazards(self) -> tuple[str, ...]:
        """`hazards`, or for an agent that does not report them, everything that could be one."""
        if self.machine:
            return self.hazards
        mounts = [name for name in self.units if name.endswith((".mount", ".automount"))]
        containers = [CONTAINERS] if self.texts(Code.UNPROTECTED) else []
        return (*self.mounts, *mounts, *self.foreign_disks, *containers)

    @property
    def control_of(self) -> dict[str, str]:
        """The control for each floating address that must respond at the moment."""
        if self.phase != RUNNING:
            return {}
        return _split_pairs(self.controls, " ")

    @property
    def values(self) -> dict[str, str]:
        """The value of each setting in `in_effect`."""
        return _split_pairs(self.in_effect, " = ")

    @property
    def is_busy(self) -> bool:
        """Whether the agent has the lock, but the set is starting, restarting or stopping."""
        return self.phase in _BUSY


def _split_pairs(texts: Iterable[str], separator: str) -> dict[str, str]:
    """Split each text at its first separator into a key and a value."""
    pairs = {}
    for text in texts:
        key, _, value = text.partition(separator)
        pairs[key] = value
    return pairs


class ReportChange(NamedTuple):
    """A write to the key of a report. A deletion has the empty report."""

    key: str
    time_ms: int
    report: Report


def encode(report: Report) -> str:
    plain = plain_warnings.from_facts(report.facts)
    return json.dumps(report._asdict() | plain._asdict() | _CAPABILITIES)


def decode(value: str | bytes) -> Report:
    """Parse a report. Missing and invalid fields get their defaults, which mean unknown."""
    report = stored_json.decode(Report(), value)
    if report.facts:
        return report
    plain = stored_json.decode(PlainWarnings(), value)
    return report._replace(facts=plain_warnings.to_facts(plain))


def busy_since(changes: Iterable[ReportChange]) -> int | None:
    """Return the time since which the set has been stopping or starting, possibly on several hosts
    in succession. Return None if the changes show no such period.

    `changes` are the changes of all reports about one unit, newest first."""
    since_ms = None
    ends: dict[str, int] = {}
    for key, time_ms, report in changes:
        end_ms = ends.get(key)  # The next change of the same key ended this report's phase.
        ends[key] = time_ms
        if report.is_busy:
            if since_ms is not None and end_ms is not None and end_ms < since_ms - _HANDOVER_MS:
                break
            since_ms = time_ms
        elif since_ms is not None and report.phase in {RUNNING, HOLDING}:
            break
    return since_ms


def last_run(changes: Iterable[ReportChange]) -> tuple[Report, ReportChange] | None:
    """Return the last report in which the set was running or held, and the next change of its key.
    Return None if either is missing. `changes` are as for `busy_since`."""
    following: dict[str, ReportChange] = {}
    for each in changes:
        if each.report.phase in {RUNNING, HOLDING}:
            return (each.report, following[each.key]) if each.key in following else None
        following[each.key] = each
    return None


def outside_mount_advice(holder: Report) -> str:
    return (
        f"its disk is also mounted on {' and '.join(holder.outside_mounts)}, so a move would stop"
        " the service, but could not finish. Unmount it there"
    )


def grace_advice(quoted_unit: str) -> str:
    command = f"raftctl units set {quoted_unit} --check-grace TIME"
    return f"If the service needs longer to start, raise `grace` on each host: `{command}`"


def differences(holder: Report, standby: Report) -> list[str]:
    """Describe how the standby's set and settings differ from the holder's."""
    phrases = []
    if holder.units and standby.units:
        if missing := sorted(set(holder.units) - set(standby.units)):
            phrases.append(f"lacks {', '.join(missing)}")
        if extra := sorted(set(standby.units) - set(holder.units)):
            phrases.append(f"also has {', '.join(extra)}")
    # A report without a phase is missing, so it says nothing about the fence.
    if holder.phase and standby.phase and bool(holder.fence) != bool(standby.fence):
        phrases.append("lacks fence = true" if holder.fence else "also has fence = true")
    holder_values = holder.values
    different_settings = []
    for name, value in standby.values.items():
        if name in holder_values and holder_values[name] != value:
            different_settings.append(f"{name} = {value} instead of {holder_values[name]}")
    if different_settings:
        phrases.append(f"has {', '.join(different_settings)}")
    return phrases
