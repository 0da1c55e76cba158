"""`raftd recover DIR`: create a new cluster from one node's data after quorum is lost."""

from __future__ import annotations

import errno
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import click
import msgspec

import raftd
from raftd.config import say
from raftd.exit_status import ExitStatus
from raftd.http.own_certificate import keep_authority
from raftd.node.applying import restoring
from raftd.node.keys import tokens
from raftd.node.keys.keyring import Keyring, KeyStore
from raftd.node.peers.old_voters import OldVoters
from raftd.offline import founding, membership, offline, old_cluster, origin, replacing, salvage
from raftd.offline.clients import print_clients
from raftd.offline.inspect import DIRECTORY
from raftd.offline.repair import digest as digest_of
from raftd.offline.stopped import Stopped, new_identity, seed
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.setup.output import say_tokens
from raftd.state_machine.replay import replay
from raftd.state_machine.sqlite import SqliteState
from raftd.storage import backup
from raftd.storage.backup import Backup
from raftd.storage.disk import DirectoryMismatch
from raftd.storage.files import REAL_FILES, Files
from raftd.storage.opening import DirectoryContents
from raftd.wire import record


class Plan(msgspec.Struct, frozen=True):
    """The data that a recovery starts from. If any field changes, the user must confirm again."""

    node: str
    node_id: bytes
    cluster_id: bytes
    incarnation: int
    members: tuple[str, ...]
    last_index: int
    last_term: int
    last_time_ms: int | None
    snapshot_index: int


@click.command("recover", short_help="Recover from permanent quorum loss with one node's data.")
@DIRECTORY
@offline.PLAN_HASH
@click.option(
    "--to",
    "file",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write the node's state to the new backup FILE, and leave DIR unchanged. `raftd restore` "
    "can create a cluster of any size from this backup.",
)
@click.option(
    "--stale",
    "is_stale",
    is_flag=True,
    help="With --to, save the keys in DIR/state/kv.db even if other files in DIR are corrupt. The "
    "backup is marked as stale, because it may lack acknowledged writes.",
)
@old_cluster.FORCE
def recover(
    directory: Path, digest: str | None, file: Path | None, is_stale: bool, force: bool
) -> None:
    """Create a new cluster from the data directory DIR of a stopped node.

    Use this command for disaster recovery when the cluster has permanently lost its quorum. It
    shows a plan and asks you to confirm it. The node then becomes the only voter of a new cluster
    with a new cluster ID. The old data is saved in DIR/before-recover-TIME. The command refuses
    while a majority of the old voters responds.

    Log entries that this node does not have are lost, so choose the node with the newest data. Stop
    all surviving nodes, run `raftd inspect` on each, and choose the node whose last entry has the
    highest term. If several have the same term, choose the one with the highest index.

    Recover only one node. The other members can join the new cluster only with empty data
    directories.

    If DIR has the only copy of the data and `raftd repair` cannot repair it, save its keys with
    --to FILE --stale, and run `raftd restore FILE`.
    """
    offline.reject_stdout(file)
    if is_stale:
        _save_stale(directory, file)
        return
    with offline.exit_statuses(), _created(file) as target:
        offline.become_owner_of(directory)
        if target is None and replacing.is_unfinished(REAL_FILES, directory):
            _finish(directory, {})
            return
        with offline.open_stopped(directory) as stopped:
            loaded = stopped.load()
            if not loaded.last_index:
                raise DirectoryMismatch(
                    directory, "the log is empty, so there is nothing to recover"
                )
            plan = _plan(stopped, loaded)
            if target is not None:
                offline.print_rows(_data_rows(plan, directory))
                _write_backup(stopped, loaded, plan, target)
                click.echo(f"\nWrote the backup {file}; nothing was changed in {stopped.path}.")
                return
            if not force:
                old_cluster.refuse_if_running(_old_voters(loaded))
            has_keys = bool(membership.newest(loaded).keys)
            offline.print_rows(
                [*_data_rows(plan, directory), *_member_rows(plan, has_keys=has_keys)]
            )
            command = f"raftd recover {directory}" + (" --force" if force else "")
            offline.confirm_plan(digest_of(plan), digest, command)
            invited = _recover(stopped, loaded, plan, keep_authority)
        _finish(directory, invited)


def _save_stale(directory: Path, file: Path | None) -> None:
    if file is None:
        say.fail("--stale only writes a backup; add --to FILE", ExitStatus.USAGE)
    with (
        offline.exit_statuses(),
        _created(file) as target,
        offline.open_stopped(directory) as stopped,
    ):
        assert target is not None
        saved = salvage.save(stopped, target)
    salvage.report(saved, directory, file)


@contextmanager
def _created(file: Path | None) -> Iterator[BinaryIO | None]:
    """Create the file for `--to`, and delete it if the backup fails.

    The file is created before root drops its privileges. The owner of the data directory may not be
    allowed to delete it; in that case, an empty file remains.
    """
    if file is None:
        yield None
        return
    if file.exists():
        raise FileExistsError(
            errno.EEXIST, "the file already exists; choose another name", str(file)
        )
    try:
        with backup.create(file) as target:
            yield target
    except BaseException:
        with suppress(PermissionError):
            file.unlink(missing_ok=True)
        raise


def _plan(stopped: Stopped, loaded: DirectoryContents) -> Plan:
    last_time_ms = None
    if loaded.first_index <= loaded.last_index:
        with stopped.log(loaded) as log:
            last_time_ms = record.time_ms(log.read(loaded.last_index, loaded.last_index, 1)[0])
    identity = loaded.document.identity
    return Plan(
        identity.name,
        identity.node_id,
        identity.cluster_id,
        identity.incarnation,
        membership.newest(loaded).members,
        loaded.last_index,
        loaded.last_term,
        last_time_ms,
        loaded.snapshot.last_included_index,
    )


def _old_voters(loaded: DirectoryContents) -> OldVoters:
    members = membership.newest(loaded)
    addresses = {name: members.addresses.get(name, "") for name in members.voters}
    own_name = loaded.document.identity.name
    if own_name in addresses:
        addresses[own_name] = ""  # its data becomes the new cluster's
    return OldVoters(addresses)


def _data_rows(plan: Plan, directory: Path) -> list[tuple[str, str]]:
    """Return the rows that describe which data the new cluster or the backup will contain."""
    written = ""
    if plan.last_time_ms is not None:
        written = f", written {offline.format_time(plan.last_time_ms)}"
    return [
        ("Directory", str(directory)),
        ("Node", f"{plan.node}, of cluster {plan.cluster_id.hex()}"),
        ("Kept", f"all entries up to {plan.last_index} of term {plan.last_term}{written},"),
        ("", "including entries that may never have been acknowledged"),
        ("Lost", f"all entries after {plan.last_index}, even if they were acknowledged"),
    ]


def _member_rows(plan: Plan, *, has_keys: bool) -> list[tuple[str, str]]:
    """Return the rows that describe what happens to the members."""
    others = [name for name in plan.members if name != plan.node]
    excluded = [("Excluded", "no other members")]
    if others:
        excluded = [
            ("Excluded", f"{', '.join(others)}. Stop these nodes first: if a majority of the old"),
            ("", "cluster keeps running, services can run in both clusters"),
            ("", "(split-brain). Do not recover these nodes too: each would become"),
            ("", "a separate cluster with different data."),
        ]
    rows = [
        *excluded,
        ("Afterwards", f"{plan.node} is the only voter of a new cluster. Its log begins at a"),
        ("", "much higher index, so that no revision is ever reused. The old"),
        ("", "data is saved in a subdirectory."),
    ]
    if has_keys and others:
        rows.append(
            ("Tokens", f"will be printed for {', '.join(others)} to join without their old data")
        )
    return rows


def _recover(
    stopped: Stopped,
    loaded: DirectoryContents,
    plan: Plan,
    keep_authority: Callable[[Files, Path, Path], None],
) -> dict[str, str]:
    """Create the new data directory in DIR/recovered, leaving the old data unchanged. Return a join
    token for each other member, if the members have their own keys."""
    members = membership.newest(loaded)
    single = Configuration(
        (plan.node,),
        addresses={plan.node: members.addresses.get(plan.node, "")},
        revoked=members.revoked,
    )
    store = KeyStore(stopped.path / replacing.NEW, stopped.files)
    keyring = None
    invited: dict[str, str] = {}
    if members.keys:
        if not members.has(plan.node):
            raise DirectoryMismatch(
                stopped.path,
                "this node is not a member of the cluster; write a backup with --to FILE, then run"
                " `raftd restore --tokens FILE`",
            )
        old = KeyStore(stopped.path, stopped.files)
        if stopped.files.size(old.path) is None:
            old.save(Keyring())  # or a resumed replacement would mistake the new file for the old
        key = store.new_key(plan.node)
        now_ms = time.time_ns() // 1_000_000
        learners = set(members.learners) - set(members.promotions)
        single, keyring, invited = tokens.found(plan.node, key, members.addresses, now_ms, learners)
    first_index = founding.first_index(plan.last_index, time.time_ns())
    date_ms = time.time_ns() // 1_000_000

    def write(path: Path) -> None:
        _write_state(stopped, loaded, path)
        old_cluster.begin_state(path, first_index, date_ms, _old_voters(loaded))
        print_clients(path)
        keep_authority(stopped.files, stopped.path, stopped.path / replacing.NEW)
        if keyring is not None:
            store.save(keyring)

    seed(
        stopped.files,
        stopped.path / replacing.NEW,
        new_identity(stopped.files, plan.node, stopped.files.random(16)),
        SnapshotMetadata(first_index - 1, plan.last_term, single),
        write,
        replace=True,
    )
    return invited


def _finish(directory: Path, invited: dict[str, str]) -> None:
    """Replace the old data with the new data, or finish a replacement that a crash interrupted."""
    old = directory / _name_for_old_data(directory)
    replacing.replace_content(REAL_FILES, directory, old)
    with offline.open_stopped(directory) as stopped:
        loaded = stopped.load()
    identity = loaded.document.identity
    has_keys = bool(loaded.document.initial.keys)
    click.echo(
        f"Done: {identity.name} is the only {'voter' if has_keys else 'member'} of the new cluster"
        f" {identity.cluster_id.hex()},\nwhose log begins at entry {loaded.first_index}."
        f" The old data is saved in\n{old}."
    )
    then = "add the other members again"
    if has_keys:
        then = "join the other members" + ("" if invited else " (`raftctl members token NAME`)")
    click.echo(f"Start the node, then {then}, each with an empty data directory.")
    say_tokens(invited)


def _name_for_old_data(directory: Path) -> str:
    """Return a new directory name for the old data, or that of an interrupted replacement."""
    names = [name for name in REAL_FILES.listdir(directory) if name.startswith("before-recover-")]
    if names and replacing.is_unfinished(REAL_FILES, directory):
        return names[-1]
    name = f"before-recover-{offline.timestamp()}"
    return f"{name}-{len(names) + 1}" if name in names else name


def _write_state(stopped: Stopped, loaded: DirectoryContents, path: Path) -> None:
    """Write the state after the last entry of the log to the new file `path`."""
    machine = SqliteState(stopped.path / "state", durable=False)
    with closing(machine), stopped.log(loaded) as log:
        if loaded.snapshot_file is not None:
            restoring.restore(machine, loaded.snapshot_file, loaded.snapshot.last_included_index)
        missing = loaded.last_index - machine.last_applied
        progress = offline.Progress("replaying the log", missing)
        replay(
            machine,
            origin.examine(loaded, log.read).reader(log.read),
            loaded.last_index,
            lambda index: progress(missing - loaded.last_index + index),
        )
        machine.snapshot(path)


def _write_backup(stopped: Stopped, loaded: DirectoryContents, plan: Plan, file: BinaryIO) -> None:
    info = Backup(
        plan.cluster_id.hex(),
        plan.last_index,
        plan.last_term,
        dict(membership.newest(loaded).addresses),
        plan.node,
        raftd.__version__,
        time.time_ns() // 1_000_000,
    )
    with stopped.temporary(loaded) as snapshot:
        _write_state(stopped, loaded, snapshot)
        founding.write_backup(stopped.files, snapshot, file, info)
