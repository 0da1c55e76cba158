"""`inherit`: records that a new member should have the sets and jobs of the one it replaces."""

from __future__ import annotations

import sys

from raftd.client.values import Put
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import conditional, set_hosts
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.jobs import hosts
from raftd.workloads.host_records import job_key
from raftd.workloads.keys import hosts_of


def inherit(connection: NodeConnection, old: str, new: str) -> None:
    """Copy the records. Those of `old` stay, because the replacement may be cancelled. A failure
    only prints a warning, because the membership has already changed."""
    try:
        for unit, nodes in set_hosts.read(connection).items():
            if old in nodes:
                conditional.write(connection, {}, Put(hosts_of(unit) + new, ""))
        for job, job_hosts in hosts.read(connection).items():
            if old in job_hosts:
                conditional.write(connection, {}, Put(job_key(job, new), job_hosts[old].encode()))
    except Failure as failure:
        connection.close()  # a response may still be in flight
        warning = f"warning: raftd may not report the sets and jobs that {new} lacks: {failure}"
        print(f"raftctl: {clean(warning)}", file=sys.stderr)
