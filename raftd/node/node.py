"""One running node: `Node` creates its components and delegates calls to them.

Each component receives the shared `Core` (raftd.node.core). raftd.node.loop carries out the
algorithm's updates, using the other components.
"""

from __future__ import annotations

import logging
import random
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager

import trio
from trio.lowlevel import ParkingLot

from raftd import errors
from raftd.config import shared
from raftd.findings import Facts
from raftd.node.admin.checks import Checks
from raftd.node.admin.clocks import compare_clocks
from raftd.node.admin.degradation import Degradation
from raftd.node.admin.history import History, SavedState
from raftd.node.admin.leadership import Leadership
from raftd.node.admin.log_view import LogFollower, LogView
from raftd.node.admin.members import Members
from raftd.node.admin.old_cluster import OldCluster
from raftd.node.admin.reports import NodeReport
from raftd.node.admin.reseeding import Reseeded, Reseeding
from raftd.node.admin.status import StatusReporter
from raftd.node.admin.trimming import Trimming
from raftd.node.admin.write_test import WriteTest
from raftd.node.algorithm import Algorithm
from raftd.node.applying.applier import Applier
from raftd.node.applying.snapshots import Snapshots
from raftd.node.applying.upkeep import Upkeep
from raftd.node.clock import Clock
from raftd.node.core import Core, NodeSettings
from raftd.node.diagnosis.examination import Examination
from raftd.node.events.gathering import Gathering
from raftd.node.events.recorder import Recorder
from raftd.node.health import Health
from raftd.node.integrity.comparison import Comparison
from raftd.node.integrity.monitor import Integrity, OnProgress
from raftd.node.integrity.repair import Repair
from raftd.node.keys.keyring import KeyStore
from raftd.node.keys.keys import Keys
from raftd.node.lag import Lag
from raftd.node.loop import Loop
from raftd.node.peers.contacts import Contacts
from raftd.node.peers.exchange import Exchange
from raftd.node.peers.network import Network
from raftd.node.peers.peers import Peers
from raftd.node.requests.dispatch import Dispatcher
from raftd.node.requests.forwarding import Forwarding
from raftd.node.requests.lanes import CLIENT, Floor, Reader
from raftd.node.requests.leases import Leases
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.node.saver import Saver
from raftd.node.sessions.expiry import Expiry
from raftd.node.sessions.handovers import Handovers
from raftd.node.sessions.renewals import Renewals
from raftd.node.space.gauge import Gauge, Meter
from raftd.node.space.guard import SpaceGuard
from raftd.node.space.warnings import SpaceWarnings
from raftd.raft.changes import MembershipChange
from raftd.raft.log import EntryType
from raftd.raft.raft import Raft
from raftd.raft.state import LEADER, Role
from raftd.reports import (
    ChangeReport,
    ClusterStatus,
    LogEntry,
    LogInfo,
    MemberEvents,
    SnapshotInfo,
    VerificationReport,
)
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.state_machine.state_hash import context_of
from raftd.state_machine.state_machine import StateMachine
from raftd.storage.disk import Disk
from raftd.wire import record

log = logging.getLogger("raftd.raft")


class Node:
    """The interface of a running node. Any task may call its methods, which raise the exceptions
    in raftd.errors."""

    def __init__(
        self,
        scheduler: Scheduler,
        disk: Disk,
        machine: StateMachine,
        network: Network,
        settings: NodeSettings,
        *,
        rng: random.Random,
        addresses: Mapping[str, str] | None = None,
        wall_clock: Callable[[], float] = time.time,
        network_facts: Facts = tuple,
        keys: KeyStore | None = None,
        meter: Meter | None = None,
    ) -> None:
        """Create the components of the node.

        `addresses` of members are used until the first membership change. `network_facts` reports
        the network's problems. `keys` must already be loaded. Without a `meter`, the free disk
        space is unknown."""
        self.name = disk.identity.name
        self._network = network
        clock = Clock(wall_clock)
        raft = _algorithm(scheduler, disk, machine, settings, rng, clock.now)
        stall_limit = settings.raft.election_timeout[1]
        self.core = core = Core(
            raft,
            raft.state,
            disk,
            machine,
            trio.Semaphore(1, max_value=1),
            scheduler,
            settings,
            Health(raft, disk, settings.priority, stall_limit),
            wall_clock,
            clock,
            roles_changed=ParkingLot(),
            progressed=ParkingLot(),
        )
        self.peers = Peers(core, network, keys or KeyStore(disk.path))
        self._contacts = Contacts(core, self.peers, addresses or {})
        self.recorder = Recorder(core, self.peers)
        self._events = Gathering(core.state, self.peers, self.recorder)

        self._upkeep = Upkeep(core)
        self.applier = Applier(core, self._upkeep)
        self.lag = Lag(core, self.applier)
        self.snapshots = Snapshots(core, self.applier)
        self.saver = Saver(core, self.snapshots)

        gauge = Gauge(core, self.snapshots, meter)
        self.reads = Reads(core, self.applier, self.peers)
        self.space = SpaceGuard(core, self.peers, self.reads, gauge)
        self.writes = Writes(core, self.applier, self.peers, self.space)
        self.renewals = Renewals(core, self.applier, self.reads, self.peers, self.lag)
        self.leases = Leases(core, self.applier, self.reads, self.writes, self.peers, self.renewals)
        self._expiry = Expiry(core, self.applier, self.renewals, self.leases.append)
        self.handovers = Handovers(core, self.peers, self.reads, self.writes)

        self.log_view = LogView(core, self.applier)
        examination = Examination(
            core, self.peers, self.log_view, self.recorder.unplanned_elections
        )
        self.examination = examination
        write_test = WriteTest(core, self.writes)
        voter = self.renewals.voter
        self.status_view = StatusReporter(
            core,
            self.applier,
            self.peers,
            examination,
            self.lag,
            write_test,
            voter,
            self.leases,
            gauge,
        )
        self.members = Members(core, self.peers, self.renewals, self.status_view)
        self.keys = Keys(core, network, self.peers, self.members, self.shared_settings())
        self.old_cluster = OldCluster(
            core, self.applier, self.peers, self.reads, self.writes, self.leases
        )
        for facts in (network_facts, self.keys.facts, self.peers.facts, self.old_cluster.facts):
            examination.add_source(facts)
        self._trimming = Trimming(core, self.reads, self.writes, self.space, self.recorder)
        space_warnings = SpaceWarnings(core, gauge, self.space, self._trimming)
        examination.add_source(space_warnings.facts, space_warnings.refresh)
        self.degradation = Degradation(core, self.peers, self.lag)
        self.leadership = Leadership(core, self.peers, self.lag, self.leases)
        self.history = History(core, self.applier, self.snapshots)
        self.reseeding = Reseeding(core, self.peers, self.applier, self.snapshots, self.history)
        self._checks = Checks(core, self.peers, self.status_view)
        comparison = Comparison(core, self.peers, self._checks, self._upkeep)
        repair = Repair(core, self.applier, self.snapshots, self.writes, comparison)
        self.integrity = Integrity(core, repair, self.recorder)
        examination.add_source(self.integrity.facts)

        forwarding = Forwarding(core, self.applier, self.space)
        answers = Dispatcher(
            forwarding,
            self.reads,
            self.leases,
            self.renewals,
            self.status_view,
            self.leadership,
            self.degradation,
            self.members,
            self.reseeding,
            self._events,
            self.handovers,
            self.space,
            self._checks,
        )
        self.exchange = Exchange(core, self.peers, self.snapshots, answers)
        self._loop = Loop(
            core,
            self.exchange,
            self.saver,
            self.applier,
            self.writes,
            forwarding,
            self.reads,
            self.snapshots,
            self._contacts,
            self.recorder,
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. `task_status` reports the start when other nodes can connect."""
        self.core.health.update()
        self._contacts.update()
        async with trio.open_nursery() as nursery:
            await nursery.start(self._network.serve, self.exchange.handle)
            for part in (
                self.peers.clones,
                self._upkeep,
                self.lag,
                self.snapshots,
                self._contacts,
                self.status_view,
                self.leadership,
                self.degradation,
                self.integrity,
                self._checks,
                self._trimming,
                self.leases,
                self.renewals,
                self.renewals.voter,
                self._expiry,
                self.keys,
            ):
                nursery.start_soon(part.run)
            if self.space.is_enabled:
                nursery.start_soon(self.space.run)
            nursery.start_soon(compare_clocks, self.core, self.peers)
            # A node that others can reach may be a clone, or an old copy from before the cluster
            # grew. The other members need the election timeout to tell it so.
            if not self.core.settings.listens or self.core.state.current_term == 0:
                self.core.raft.campaign_if_only_voter()
            task_status.started()

    @property
    def is_responsive(self) -> bool:
        """Whether the algorithm's timer fires on time. A responsive node renews sessions even if
        its disk hangs, so the watchdog must not restart it."""
        return not self._loop.is_late

    @property
    def makes_progress(self) -> bool:
        """Whether the node is responsive, and its saves finish."""
        return self.is_responsive and not self.core.health.is_stalled

    @property
    def feature_level(self) -> int:
        """The feature level that all members support, as far as this node has applied the log."""
        return context_of(self.core.machine).level

    @property
    def has_own_keys(self) -> bool:
        return self.peers.trusted.roster is not None

    @property
    def applied_index(self) -> int:
        """The last entry that this node has applied."""
        return self.applier.applied_index

    # ---- clients

    def propose(self, body: bytes, *, uid: int, timeout: float) -> Future[bytes]:
        """Apply a command on every node. Returns the state machine's result."""
        if (refusal := self._refusal()) is not None:
            return Future.failed(refusal)
        return self.writes.propose(body, uid=uid, timeout=timeout)

    def read(
        self,
        query: bytes,
        *,
        stale: bool,
        timeout: float,
        reader: Reader = CLIENT,
        floor: Floor | None = None,
    ) -> Future[bytes]:
        """Query the state machine. The result is linearizable unless `stale` is set."""
        if (refusal := self._refusal(stale=stale)) is not None:
            return Future.failed(refusal)
        return self.reads.read(query, stale=stale, timeout=timeout, reader=reader, floor=floor)

    def hurry(self) -> None:
        """Ask the leader to send new entries without delay, because clients wait for them here."""
        self.reads.hurry()

    def _refusal(self, *, stale: bool = False) -> errors.Refused | None:
        """Return the error that sends clients to another node, or None if this node serves them."""
        if (reason := self.core.health.wrong_state) is not None:
            return errors.Refused(
                f"use another node, because {reason}", code=errors.Code.UNAVAILABLE
            )
        state = self.core.state
        if not stale and state.role is not LEADER and state.is_removed:
            return errors.Refused(
                f"{self.name} was removed from the cluster; use another node",
                code=errors.Code.UNAVAILABLE,
            )
        return None

    # ---- administrators

    async def transfer_leadership(self, target: str | None, *, timeout: float) -> str:
        """Transfer leadership, and return the new leader's name."""
        return await self.leadership.transfer(target, timeout=timeout)

    async def change_members(
        self, change: MembershipChange, *, dry_run: bool, force: bool, timeout: float
    ) -> ChangeReport:
        """Change the membership. The report describes the effect, and whether it was made."""
        if (refusal := self._refusal()) is not None:
            raise refusal
        return await self.members.change(change, dry_run=dry_run, force=force, timeout=timeout)

    async def drain(self, name: str | None, *, drained: bool, force: bool, timeout: float) -> str:
        """Drain or undrain a member, by default this node, and return its name."""
        return await self.leadership.drain(name, drained=drained, force=force, timeout=timeout)

    def shared_settings(self) -> shared.Values:
        """Return this node's values of the settings that must be equal on all members."""
        return self.core.settings.shared

    async def status(self, *, timeout: float) -> ClusterStatus:
        return await self.status_view.cluster(timeout=timeout)

    async def events(self, timeout: float) -> list[MemberEvents]:
        return await self._events.records(timeout)

    def report(self) -> NodeReport:
        return self.status_view.report()

    def log_info(self) -> LogInfo:
        return self.log_view.info()

    async def log_entry(self, index: int) -> tuple[LogEntry, bytes]:
        return await self.log_view.entry(index)

    async def log_entries(self, first: int | None, count: int) -> list[LogEntry]:
        return await self.log_view.entries(first, count)

    def log_follower(self, first: int | None, count: int) -> LogFollower:
        return LogFollower(self.log_view, first, count)

    async def verify_log(self, on_progress: OnProgress) -> VerificationReport:
        return await self.integrity.verify(on_progress)

    async def take_snapshot(self) -> SnapshotInfo:
        """Take a snapshot of everything that this node has applied."""
        return await self.history.take()

    def snapshot_list(self) -> list[SnapshotInfo]:
        return self.history.snapshots()

    def state(self, at: int | None) -> AbstractAsyncContextManager[SavedState]:
        """Open the newest snapshot, or the state as it was after entry `at`."""
        return self.history.state(at)

    async def reseed(self) -> Reseeded:
        """Save this node's state, and replace it with a copy of the leader's."""
        reseeded = await self.reseeding.reseed()
        self.integrity.retry_repair()
        return reseeded

    async def give_up_leadership(self, timeout: float) -> None:
        """Transfer leadership before a shutdown, if this node is the leader."""
        if self.core.state.role is not Role.LEADER:
            return
        try:
            await self.leadership.transfer(None, timeout=timeout)
        except errors.CallFailed as error:
            log.info("%s is stopping without a leadership transfer: %s", self.name, error)


def _algorithm(
    scheduler: Scheduler,
    disk: Disk,
    machine: StateMachine,
    settings: NodeSettings,
    rng: random.Random,
    wall_clock: Callable[[], float],
) -> Algorithm:
    def encode(index: int, term: int, entry_type: EntryType, payload: bytes) -> bytes:
        return record.encode(index, term, entry_type, payload, int(wall_clock() * 1000))

    raft = Raft(
        disk.identity.name,
        disk.recovered,
        settings.raft,
        rng,
        encode,
        now=trio.current_time(),
        commit_index=machine.last_applied,
        membership_index=disk.identity.membership_index,
        told_removed=disk.standing.removed_at > 0,
    )
    return Algorithm(raft, scheduler)
