"""`answer`: tells a running script what its own host has, through `raftctl setup --query`.

A script of one release may run on a host with the next, so these queries must not change:

node                     The name of the local node, which must be running.
cluster                  Why that node is not part of a real cluster, or nothing.
address ADDRESS          Why the host cannot have this floating address, or nothing.
set UNIT                 "missing", "unfinished" after an interrupted command, or "present".
set UNIT COMMAND...      Likewise, but "differs" if the set is not as COMMAND would add it.
job UNIT COMMAND...      "missing", "present" or "differs".
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from raftd.ha.address.interface import problem_with
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.local.files import Files
from raftd.ha.provision import existing
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.script import identity, jobs, reading
from raftd.ha.provision.script.unit_files import local
from raftd.ha.systemd.unit import query
from raftd.ha.systemd.unit_set import Graph


def answer(connection: NodeConnection, words: Sequence[str]) -> str:
    """Return the answer to one query. Raises Failure."""
    match words:
        case ["node"]:
            return connection.do(node_calls.status()).node
        case ["cluster"]:
            node = connection.do(node_calls.status()).node
            problem = f"{node} is only the package's trial node: run `raftd join`"
            return problem if identity.is_trial(node) else ""
        case ["address", address]:
            return problem_with(address)
        case ["set", unit, *command]:
            return _state_of_set(unit, tuple(command))
        case ["job", unit, *command]:
            if not os.path.lexists(local(jobs.drop_in_of(unit))):
                return "missing"
            return "present" if jobs.install_command(unit, ()) == tuple(command) else "differs"
    raise Failure("--query is only for the script that this command prints", ExitCode.USAGE)


def _state_of_set(unit: str, command: tuple[str, ...]) -> str:
    files = Files(unit)
    if unit not in files.elected():
        return "missing"
    if OwnFiles(unit).pending.exists():
        return "unfinished"
    if command:
        members = reading.members_of(Graph(query, files.hints()), unit)
        if existing.add_words(unit, members) != command:
            return "differs"
    return "present"
