"""Asks other members for their status, all at the same time."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
import trio

from raftd.node.admin.reports import NodeReport
from raftd.node.core import Core
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.state_machine import features
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReportRequest, ReportResponse

_decode = msgspec.msgpack.Decoder(NodeReport).decode


async def poll(
    peers: Peers,
    names: Iterable[str],
    timeout: float,
    *,
    vitals: bool = False,
    probe: tuple[str, ...] = (),
) -> dict[str, NodeReport]:
    """Return the reports of the members that answer within `timeout` seconds.

    Half a round trip is subtracted from `time_ms`, so that the clocks can be compared.
    """
    reports: dict[str, NodeReport] = {}

    async def ask(name: str) -> None:
        asked = trio.current_time()
        try:
            response = await peers.call(name, ReportRequest(vitals, probe=probe), timeout)
            if isinstance(response, ReportResponse):
                report = _decode(response.report)
                if report.supports <= features.CHECKS and not _has_tables(response.report):
                    peers.versions.first_release.add(name)
                half_ms = round((trio.current_time() - asked) * 500)
                time_ms = report.time_ms - half_ms
                reports[name] = msgspec.structs.replace(report, time_ms=time_ms)
        except (Unreachable, PeerRefused, msgspec.DecodeError):
            return

    async with trio.open_nursery() as nursery:
        for name in names:
            nursery.start_soon(ask, name)
    return reports


async def agreed_time_ms(core: Core, peers: Peers) -> int:
    """The Unix time by the median of the clocks of the members that answer, so that one wrong
    clock decides nothing. Between two in the middle, the one nearer to this node's counts."""
    state = core.state
    others = [name for name in state.configuration.joined if name != state.name]
    own_ms = int(core.wall_clock() * 1000)
    reports = await poll(peers, others, core.settings.raft.election_timeout[0] / 2)
    clocks = sorted([own_ms, *(each.time_ms for each in reports.values())])
    middle = clocks[(len(clocks) - 1) // 2], clocks[len(clocks) // 2]
    return min(middle, key=lambda each: abs(each - own_ms))


def _has_tables(report: bytes) -> bool:
    """Only the first release's reports lack this field."""
    return "tables" in msgspec.msgpack.decode(report, type=dict[str, msgspec.Raw])
