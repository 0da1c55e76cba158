"""`run`: builds the parts of one node, runs them, and stops them in order.

It returns the exit status of the process.
"""

from __future__ import annotations

import logging
import os
import random
import signal
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import trio

import raftd
from raftd.api.api import Api
from raftd.api.auth import installed_jobs
from raftd.api.auth.publishing import publish_node
from raftd.api.leases.session_files import SessionFiles
from raftd.config import config as configuration
from raftd.config import credentials, shared
from raftd.config.config import Config
from raftd.config.credentials import Credentials
from raftd.daemon import formats, invited_hosts, own_keys, ports, process, readiness
from raftd.daemon.bundle_file import BundleFile
from raftd.daemon.fatal import cause_of, explain
from raftd.daemon.next_start import require_address
from raftd.daemon.recording import Recording, recording
from raftd.daemon.rehearsal import Rehearsal
from raftd.daemon.reload import Reload
from raftd.daemon.reserve import RUNNING_BYTES, STOPPED_BYTES, Reserve
from raftd.daemon.systemd import ServiceManager, status_line
from raftd.exit_status import ExitStatus
from raftd.journal import background
from raftd.journal import events as journal
from raftd.node.core import NodeSettings
from raftd.node.keys.keyring import KeyStore
from raftd.node.node import Node
from raftd.node.requests.dispatch import MAX_WAITING
from raftd.node.space.gauge import measure_file_system
from raftd.node.start import open_data
from raftd.raft.configuration import Configuration
from raftd.raft.state import Settings
from raftd.scheduler.raw_clock import RawClock
from raftd.scheduler.scheduler import Scheduler
from raftd.state_machine.sqlite import SqliteState
from raftd.storage.disk import (
    Disk,
    DiskFull,
)
from raftd.storage.errors import is_full
from raftd.transport.transport import Transport
from raftd.varlink.handlers import Handlers
from raftd.varlink.server import Limits, serve

log = logging.getLogger("raftd.daemon")

RECEIVERS_PER_PEER = 16
USUAL_MEMBERS = 5
"""There are receivers for at least this many members, because members can be added at any time."""
PAUSE_WITHOUT_SPACE = 1.0
"""Seconds to wait before the process exits because of a full disk."""
SNAPSHOT_CHUNK_BYTES = 256 << 10


def run(config: Config) -> int:
    """Run the node until SIGTERM or SIGINT. Returns the exit status."""
    clean = False
    reserve = Reserve(config.data_dir)
    try:
        process.refuse_to_take_over(config)
        config = process.fit_to_file_limit(config)
        ports.etcd(config)
        ports.metrics(config)
        config, keys = own_keys.load(config)
        own = _credentials(config)
        disk, store = _open(config, reserve, own_keys.initial(keys))
        try:
            with closing(store), recording() as record:
                process.settle_memory()
                trio.run(_run, config, disk, store, own, keys, record, clock=RawClock())
            clean = True
        finally:
            reserve.keep(STOPPED_BYTES)
            background.WRITER.finish()
            _close_disk(disk, clean=clean)
    except KeyboardInterrupt:
        log.info("interrupted during startup")
    except Exception as error:
        cause = cause_of(error)
        status = explain(cause)
        if isinstance(cause, DiskFull):
            # systemd stops restarting a service that exits too often in a short time.
            time.sleep(PAUSE_WITHOUT_SPACE)
        return status
    return ExitStatus.OK


def _open(
    config: Config, reserve: Reserve, initial: Configuration | None
) -> tuple[Disk, SqliteState]:
    open_disk = partial(
        Disk.open,
        config.data_dir,
        name=config.name,
        cluster_id=configuration.cluster_id(config),
        initial=initial or _initial(config),
        membership_index=config.join.index if config.join is not None else 0,
        segment_bytes=config.limits.segment_bytes,
        tail_bytes=config.limits.log_memory_bytes,
    )
    open_state = partial(_open_state, config.data_dir / "state", reserve)
    try:
        formats.prepare(config.data_dir, config.name, reserve)
        with ExitStack() as on_failure:
            opened = open_data(open_disk, open_state, on_failure)
            on_failure.pop_all()
    finally:
        if reserve.is_used:  # also after a failure, or another program could take the space
            reserve.keep(RUNNING_BYTES)
    return opened


def _open_state(directory: Path, reserve: Reserve) -> SqliteState:
    """Open the state with a part of the reserve or, if that is too little, with all of it."""
    reserve.release_for_state()
    try:
        return SqliteState(directory)
    except OSError as error:
        if not is_full(error):
            raise
    finally:
        reserve.release()
    return SqliteState(directory)


def _initial(config: Config) -> Configuration:
    """Return the initial members. A node that joins later learns the members from the leader."""
    if config.join is not None:
        return Configuration(())
    return Configuration(tuple(sorted(config.members)), addresses=config.members)


def _close_disk(disk: Disk, *, clean: bool) -> None:
    try:
        disk.close(clean=clean)
    except DiskFull as error:
        log.warning("stopped, but could not record the clean shutdown: %s", error)


def _credentials(config: Config) -> Credentials | None:
    """Load the node's certificate files, if it has any. Raises CredentialsError."""
    if config.tls is None:
        return None
    own = credentials.load(config.tls, config.name)
    if own.warning is not None:
        log.warning("%s", own.warning)
    return own


async def _run(
    config: Config,
    disk: Disk,
    store: SqliteState,
    own: Credentials | None,
    keys: KeyStore,
    record: Recording,
) -> None:
    async with Scheduler().open() as scheduler:
        transport = _transport(scheduler, config, own, keys)
        node = Node(
            scheduler,
            disk,
            store,
            transport,
            _settings(config),
            rng=random.SystemRandom(),
            addresses=config.members,
            network_facts=transport.facts,
            keys=keys,
            meter=measure_file_system,
        )
        record.start(node)
        rehearsal = Rehearsal(config, node, store, transport)
        node.examination.add_source(rehearsal.facts, rehearsal.refresh)
        background.WRITER.has_sessions = lambda: node.applier.has_sessions
        manager = ServiceManager(scheduler)
        reload = Reload(scheduler, config, manager, transport)
        try:
            require_address(config, node.core.state.configuration)
            _warn_of_other_members(config, node)
            with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
                async with trio.open_nursery() as nursery:
                    await nursery.start(node.run)
                    await nursery.start(node.old_cluster.run)
                    nursery.start_soon(rehearsal.run)
                    nursery.start_soon(invited_hosts.watch, node)
                    await _serve(scheduler, config, node, manager, reload, rehearsal, signals)
                    nursery.cancel_scope.cancel()
        finally:
            manager.close()
            with trio.CancelScope(shield=True):
                await transport.aclose()


def _transport(
    scheduler: Scheduler, config: Config, own: Credentials | None, keys: KeyStore
) -> Transport:
    limits = config.limits
    return Transport(
        scheduler,
        config.listen,
        max_message_bytes=shared.message_bytes(limits.entry_bytes, limits.append_bytes),
        receivers=RECEIVERS_PER_PEER * max(USUAL_MEMBERS, len(config.members)) + MAX_WAITING,
        credentials=own,
        own_key=keys.keyring.key,
        allow_plaintext=config.allow_plaintext,
    )


async def _serve(
    scheduler: Scheduler,
    config: Config,
    node: Node,
    manager: ServiceManager,
    reload: Reload,
    rehearsal: Rehearsal,
    signals: AsyncIterator[int],
) -> None:
    """Serve clients until a signal stops the node. The node runs a little longer, to respond to
    their last calls."""
    api = Api(
        node,
        reload=reload.now,
        files=SessionFiles(config.data_dir / "sessions"),
        urls=config.etcd.advertised,
        peers_ca=config.peers_ca,
    )
    await api.leases.resume_locked()
    api.locks.dequeue_dead_standbys()
    socket = partial(
        serve,
        scheduler,
        config.socket,
        Handlers(api),
        group=config.socket_group,
        limits=Limits.for_entries(config.limits.entry_bytes, config.limits.connections),
    )
    async with trio.open_nursery() as nursery:
        if (make_metrics := ports.metrics(config)) is not None:
            await nursery.start(make_metrics(scheduler, api, config.metrics).serve)
        if (make_port := ports.etcd(config)) is not None:
            port = make_port(scheduler, api, config.etcd, config.data_dir)
            reload.ports.append(port.admission.reload)
            await nursery.start(port.serve)
        rehearsal.is_serving = True
        nursery.start_soon(BundleFile(node).keep, api, config.etcd.is_encrypted)
        await nursery.start(socket)
        nursery.start_soon(
            publish_node, node, api.store, os.environb.get(b"BOOT_ID"), api.endpoints.own_value
        )
        nursery.start_soon(installed_jobs.register, node.name, api.store)
        nursery.start_soon(manager.report_status, lambda: status_line(node.report()))
        nursery.start_soon(manager.feed_watchdog, lambda: node.is_responsive)
        nursery.start_soon(process.collect_when_quiet)
        nursery.start_soon(process.lock_memory_after, node.renewals.voter.first_lease)
        log.info(
            "%s started: raftd %s, listening on %s, data in %s",
            config.name,
            raftd.__version__,
            config.listen or "no peer port",
            config.data_dir,
            extra=journal.fields("node-started", index=node.core.state.log.last_index),
        )
        async with trio.open_nursery() as starting:
            starting.start_soon(readiness.report, node, manager.ready)
            await _until_stopped(reload, signals)
            starting.cancel_scope.cancel()
        timeout = config.election_timeout_ms[1] / 1000
        manager.stopping(timeout)
        node.recorder.stopping()
        log.info("stopping %s", config.name, extra=journal.fields("node-stopped"))
        await api.leases.keep_before_stopping()
        await node.give_up_leadership(timeout=timeout)
        nursery.cancel_scope.cancel()


def _settings(config: Config) -> NodeSettings:
    limits = config.limits
    shortest, longest = config.election_timeout_ms
    algorithm = Settings(
        election_timeout=(shortest / 1000, longest / 1000),
        heartbeat_interval=config.heartbeat_interval_ms / 1000,
        max_append_bytes=limits.append_bytes,
        max_in_flight=limits.in_flight,
        snapshot_chunk_bytes=min(SNAPSHOT_CHUNK_BYTES, limits.append_bytes),
        max_uncommitted_bytes=limits.uncommitted_bytes,
        tail_bytes=limits.log_memory_bytes,
    )
    return NodeSettings(
        algorithm,
        limits.entry_bytes,
        limits.snapshot_log_bytes,
        limits.log_tail_bytes,
        config.check_interval_ms / 1000,
        history_bytes=limits.history_bytes,
        history_age=limits.history_days * 86_400.0,
        priority=config.priority,
        listens=bool(config.listen),
        shared=shared.of_config(config),
    )


async def _until_stopped(reload: Reload, signals: AsyncIterator[int]) -> None:
    async for number in signals:
        if number != signal.SIGHUP:
            return
        reload.in_background()


def _warn_of_other_members(config: Config, node: Node) -> None:
    index, configuration = node.core.state.configurations[0]
    members = configuration.voters
    if index == 0 and members and set(members) != set(config.members):
        log.warning(
            "%s: [members] lists %s, but the cluster consists of %s; ignoring the setting",
            config.source,
            ", ".join(sorted(config.members)),
            ", ".join(members),
        )
