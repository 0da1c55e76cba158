"""`raftd restore FILE`: create a new cluster from a raftd backup or an etcd snapshot."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import click
import msgspec

from raftd.config import say
from raftd.config.check_config import CONFIGURATION_FILE, load_or_exit, only_configuration
from raftd.config.config import Config
from raftd.exit_status import ExitStatus
from raftd.node.keys import tokens
from raftd.node.keys.keyring import KeyStore
from raftd.offline import founding, offline, old_cluster
from raftd.offline.sources import Source, open_source
from raftd.offline.stopped import new_identity, seed
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.setup import hosts, new_file
from raftd.setup.output import say_tokens
from raftd.storage.backup import Backup
from raftd.storage.directory import node_in
from raftd.storage.disk import DirectoryMismatch, StorageError
from raftd.storage.files import REAL_FILES


@click.command("restore", short_help="Create a new cluster from a backup or an etcd snapshot.")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path, dir_okay=False))
@click.option(
    "--config",
    "configuration",
    metavar="CONFIG",
    type=CONFIGURATION_FILE,
    help="The configuration file of this node. Default: the same as for `raftd run`.",
)
@click.option(
    "--members",
    "given",
    metavar="NAME=ADDRESS,...",
    help="The members of the new cluster, if they differ from those in the backup. Use the same "
    "value on every host. This option updates CONFIG.",
)
@click.option(
    "--first-index",
    "chosen",
    metavar="N",
    type=click.IntRange(1, founding.MAX_FIRST_INDEX),
    help="Begin the log at index N. Omit this option on the first host: raftd chooses N there and "
    "prints the command to run on the other hosts.",
)
@click.option(
    "--tokens",
    "with_tokens",
    is_flag=True,
    help="Restore only this host, generate a new key, and print a `raftd join` token for each "
    "other host. No configuration file is needed. This is the default if CONFIG has own_keys = "
    "true.",
)
@click.option(
    "--keep-leases",
    is_flag=True,
    help="Keep the leases in an etcd snapshot, and their keys. Use this only if no client has "
    "reached etcd since the snapshot was started; otherwise, two clients could hold the same lock.",
)
@old_cluster.FORCE
def restore(
    file: Path,
    configuration: Path | None,
    given: str | None,
    chosen: int | None,
    with_tokens: bool,
    keep_leases: bool,
    force: bool,
) -> None:
    """Create a new cluster from the backup FILE.

    Use this command for disaster recovery or to migrate from etcd. It creates this node's data
    directory. The node must be stopped and must not have any data. The new cluster has a new
    cluster ID and the data of the backup. Keys with a TTL are kept if they had more than ten
    minutes left. The command lists the other keys with a lease, such as locks, which it drops.

    Stop all nodes of the old cluster first. As long as a majority of them is running, they keep
    their services and floating addresses up, even if they have no leader and accept no writes.
    The command refuses while such a majority responds.

    Run the command on one host first. If the members have their own keys, it prints a join token
    for each other host. If the cluster uses a CA or no TLS, it prints the command to run on the
    other hosts.

    The new log begins at a much higher index than the end of the old log, so that no revision is
    ever reused. All hosts must use the same first index. Nodes with different first indexes reject
    each other's connections.

    FILE can also be a snapshot from `etcdctl snapshot save`. Keys keep their revisions and
    versions, but not their history. The members are taken from CONFIG or --members.
    """
    new_file.remove_trial(configuration)
    if with_tokens and configuration is None and not new_file.is_configured():
        _restore_with_tokens(file, None, given, chosen, keep_leases, force=force)
        return
    config = load_or_exit(configuration or only_configuration())
    if with_tokens or config.own_keys:
        _restore_with_tokens(file, config, given, chosen, keep_leases, force=force)
        return
    with offline.exit_statuses(), offline.open_input(file) as opened:
        source = open_source(opened, config, given, keep_leases=keep_leases)
        info = source.info
        target = Path(os.path.realpath(config.data_dir))
        _require_no_data(target)
        first_index = _first_index(info, chosen)
        if not force:
            old_cluster.refuse_if_running(source.old_voters, _begun(config, source, given, chosen))
        config = _with_agreed_members(config, info, given)
        cluster_id = _cluster_id(config, source, first_index)
        offline.become_owner_of(target)
        members = Configuration(tuple(sorted(config.members)), addresses=dict(config.members))
        begin = SnapshotMetadata(first_index - 1, info.last_included_term, members)
        identity = new_identity(REAL_FILES, config.name, cluster_id)
        seed(REAL_FILES, target, identity, begin, partial(source.write_state, first_index))
    source.report(target)
    offline.print_rows([("Cluster id", cluster_id.hex()), ("Members", ", ".join(members.members))])
    others = [name for name in members.members if name != config.name]
    if not others:
        click.echo(f"\n{_start_hint(config.name)}")
    elif chosen is not None:
        click.echo(
            "\nCheck that the cluster ID is the same on all hosts. Restore all hosts, then start"
            "\nthe nodes."
        )
    else:
        options = ["--members", given] if given is not None else []
        options += ["--keep-leases"] if keep_leases else []
        options += ["--force"] if force else []
        _print_next_steps(file, options, first_index, others, target)


def _restore_with_tokens(
    file: Path,
    config: Config | None,
    given: str | None,
    chosen: int | None,
    keep_leases: bool,
    *,
    force: bool,
) -> None:
    """Create a cluster with this node as its only voter, and without the old certificates."""
    from raftd.offline import restore_tokens  # noqa: PLC0415 - it loads raftd.client

    with offline.exit_statuses(), offline.open_input(file) as opened:
        source = open_source(opened, config, given, keep_leases=keep_leases)
        info = source.info
        node, addresses = restore_tokens.prepare(config, info, given)
        target = Path(os.path.realpath(node.config.data_dir))
        _require_no_data(target)
        first_index = _first_index(info, chosen)
        if not force:
            old_cluster.refuse_if_running(source.old_voters)
        store = KeyStore(target)
        key = store.new_key(node.name)
        now_ms = time.time_ns() // 1_000_000
        members, keyring, invited = tokens.found(node.name, key, addresses, now_ms)
        node.write_configuration({})
        if config is None:
            new_file.remove_trial()
        offline.become_owner_of(target)

        def write(path: Path) -> None:
            source.write_state(first_index, path)
            store.save(keyring)

        begin = SnapshotMetadata(first_index - 1, info.last_included_term, members)
        identity = new_identity(REAL_FILES, node.name, REAL_FILES.random(16))
        seed(REAL_FILES, target, identity, begin, write)
    source.report(target)
    offline.print_rows(
        [("Cluster id", identity.cluster_id.hex()), ("Members", ", ".join(addresses))]
    )
    click.echo(
        f"\n{_start_hint(node.name)}"
        "\nDo not restore the backup on the other hosts. If you have not done so yet,"
        "\nmove their old data directories away."
    )
    say_tokens(invited)


def _begun(
    config: Config, source: Source, given: str | None, chosen: int | None
) -> old_cluster.NewCluster | None:
    """Return the cluster that the first host has created, or None if this is the first host."""
    if chosen is None:
        return None
    if given is not None:
        members = hosts.members(given.split(","), encrypted=False)
        config = msgspec.structs.replace(config, members=members)
    return old_cluster.NewCluster(config, _cluster_id(config, source, chosen))


def _cluster_id(config: Config, source: Source, first_index: int) -> bytes:
    has_leases = source.has_lasting_leases()
    return founding.new_cluster_id(
        config, source.info, source.old_voters, first_index, has_lasting_leases=has_leases
    )


def _start_hint(name: str) -> str:
    return f"Start the node, for example with `systemctl enable --now raftd@{name}`."


def _require_no_data(target: Path) -> None:
    """Raise DirectoryMismatch if `target` contains a node's data, even if it is corrupt."""
    try:
        is_free = node_in(REAL_FILES, target) is None
    except StorageError:
        is_free = False
    if not is_free:
        raise DirectoryMismatch(
            target,
            "the directory already contains a node's data. A restore loses all writes since the"
            " backup, so first check with `raftctl status` that the cluster cannot be repaired."
            " Then stop the node and move the directory away, or choose another data_dir",
        )


def _first_index(info: Backup, chosen: int | None) -> int:
    """Return the first log index of the new cluster. Exit if `chosen` is too low."""
    if chosen is None:
        return founding.first_index(info.last_included_index, time.time_ns(), info.time_ms)
    if chosen < info.last_included_index + founding.MIN_GAP:
        say.fail(
            f"--first-index {chosen} is too low for this backup; copy the command that `raftd"
            " restore` printed on the first host",
            ExitStatus.USAGE,
        )
    return chosen


def _with_agreed_members(config: Config, info: Backup, given: str | None) -> Config:
    """Return the configuration with the members of the new cluster, taken from the backup or from
    `given`. All hosts must use the same members, or they would form different clusters."""
    is_single = config.members.keys() == info.members.keys() == {config.name}
    if new_file.is_trial(config.source) and (given or not is_single):
        say.fail(
            f"{config.source} is only an example; run `raftd init` first to write this"
            " host's configuration, or add --tokens",
            ExitStatus.USAGE,
        )
    if given is None:
        if config.join or not (is_single or config.members == info.members):
            _reject_members(config, info)
        return config
    members = hosts.members(given.split(","), encrypted=False)
    if config.join is None and config.members == members:
        return config
    text = new_file.with_members(config.source.read_text(encoding="utf-8-sig"), members)
    return new_file.write(config.source, text, force=True, check_data=False)


def _reject_members(config: Config, info: Backup) -> None:
    offline.print_rows([("Backup", _list(info.members)), ("Configuration", _list(config.members))])
    why = (
        "is set up to join an existing cluster"
        if config.join
        else "lists different members than the backup"
    )
    say.fail(
        f"{config.source} {why}; specify the members with --members NAME=ADDRESS,..., using the"
        " same value on every host",
        ExitStatus.USAGE,
    )


def _list(members: Mapping[str, str]) -> str:
    """Format the members as a value for `--members`."""
    return ",".join(f"{name}={url}" for name, url in sorted(members.items()))


def _print_next_steps(
    file: Path, options: list[str], first_index: int, others: list[str], target: Path
) -> None:
    command = ["raftd", "restore", str(file.absolute()), *options]
    command += ["--first-index", str(first_index)]
    click.echo(
        f"\nNext, copy the same backup to {', '.join(others)}, and run this exact command"
        " there:\n\n"
        f"    {shlex.join(command)}\n\n"
        "Check that it prints the same cluster ID. Then start all nodes.\n\n"
        "If you already restored another host before this one, use the command that was\n"
        f"printed there instead: delete {target}, and run that command here."
    )
