"""Reads the findings that a node reports in its status."""

import trio

from raftd.api.api import Api
from raftd.api.base.access import DAEMON


def health(host):
    return Api(host.node, reload=bool).health


def later(cluster, seconds):
    """Advance the wall clocks of all hosts."""
    for host in cluster.hosts.values():
        host.clock_error += seconds


async def found(host):
    """Return the findings of a node by their code and subject."""
    status = await health(host).status(caller=DAEMON)
    return {(each.code, each.subject): each for each in status.findings}


async def causes(host, code):
    """Wait five seconds, and return the joined causes of the findings with this code."""
    await trio.sleep(5)
    return "".join(each.cause for each in (await found(host)).values() if each.code == code)
