"""Explains what to do with the package's example node, node1, when a host gets another node.

With two nodes on a host, raftctl and the agents do not know which to use. The administrator decides
whether to stop node1, because programs may depend on it.
"""

from __future__ import annotations

import shlex
from pathlib import Path

from raftd.config import config, places, say
from raftd.exit_status import ExitStatus
from raftd.setup.local_node import NodeUnit

NAME = "node1"
_DISABLE = f"systemctl disable --now raftd@{NAME}"


def refuse_another_name(members: dict[str, str]) -> None:
    """Exit if the first of `members` would become a second node beside the example node."""
    first = next(iter(members))
    if first == NAME or not _is_in_use():
        return
    swapped = {first: NAME, NAME: first}
    nodes = [
        f"{swapped.get(name, name)}={url.removeprefix('tls+tcp://')}"
        for name, url in members.items()
    ]
    say.fail(
        f"this host already has the single node {NAME}, which cannot be renamed to {first}."
        f"\n  To keep its data in the cluster, keep the name {NAME}: run"
        f" `raftd init --tokens {shlex.join(nodes)}`."
        f"\n  To create an empty cluster, disable {NAME} with `{_DISABLE}`, and then run this"
        f" command again. The data of {NAME} stays on this host, but programs and services that"
        " use it stop working.",
        ExitStatus.USAGE,
    )


def warn_if_left(name: str) -> None:
    """Print a warning if the example node or its data remains beside the new node `name`."""
    if name == NAME:
        return
    if _is_in_use():
        say.warning(
            f"the single node {NAME} is still running or enabled on this host, and is not part of"
            f" the cluster. Run `{_DISABLE}`, so that raftctl and the agents use {name}. First"
            f" check that no program or service still needs {NAME}."
        )
    if (example := _load()) and example.data_dir.exists():
        rename = shlex.join(["mv", str(_file()), f"{_file()}.disabled"])
        say.warning(
            f"the data of the single node {NAME} stays in {example.data_dir}. Run `{rename}`, so"
            f" that commands such as `raftd restore` use the configuration of {name}."
        )


def _file() -> Path:
    return places.configuration_directory() / f"{NAME}.toml"


def _load() -> config.Config | None:
    """Return the configuration of node1 if it is that of a single node without an address."""
    try:
        found = config.load(_file())
    except config.ConfigError:
        return None
    return found if found.members == {NAME: ""} else None


def _is_in_use() -> bool:
    # The file of a node that was enabled but never started has been removed as unused.
    is_example = _load() is not None or not _file().exists()
    return is_example and NodeUnit(NAME, _file()).is_running_or_enabled()
