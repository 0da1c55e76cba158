"""Determines the members for `raftd restore` when they have their own keys."""

from __future__ import annotations

from pathlib import Path

from raftd.config import say
from raftd.config.config import Config
from raftd.exit_status import ExitStatus
from raftd.setup import hosts
from raftd.setup.local_node import LocalNode
from raftd.storage.backup import Backup


def prepare(
    config: Config | None, info: Backup, given: str | None
) -> tuple[LocalNode, dict[str, str]]:
    """Return this node and the addresses of all members, without changing anything.

    Without a configuration, this node is the member whose address belongs to this host. Exit if
    this node is not one of the members, or has another member's address."""
    entries = [f"{name}={url}" for name, url in info.members.items() if "tcp://" in url]
    members = hosts.members(entries if given is None else given.split(","), encrypted=True)
    file: Path | None = None
    if config is None:
        name = next((name for name, url in members.items() if hosts.is_here(url)), "")
    else:
        name = config.name
        file = config.source
        if given is None and name in members and config.own_keys:
            members[name] = config.advertise  # it may have moved since the backup
    if name not in members:
        listed = ",".join(f"{name}={url}" for name, url in members.items())
        say.fail(
            f"{name or 'this host'} is not one of the members ({listed}); specify the members of"
            " the new cluster with --members NAME=ADDRESS,...",
            ExitStatus.USAGE,
        )
    for other, url in members.items():
        if other != name and url == members[name]:
            say.fail(
                f"{name} is now at {url}, which is the address of {other} in the backup; specify"
                " the current addresses of all members with --members NAME=ADDRESS,...",
                ExitStatus.USAGE,
            )
    return LocalNode(name, members[name], file), members
