"""Requests the status of other members, concurrently."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

import msgspec
import trio

from raftd.node.admin.reports import NodeReport
from raftd.node.peers.peers import PeerRefused, Peers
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
    is_enough: Callable[[Mapping[str, NodeReport]], bool] = lambda _: False,
    linger: float = 0.0,
) -> dict[str, NodeReport]:
    """Return the reports of the members that respond within `timeout` seconds.

    Once `is_enough` accepts the reports that have arrived, the others get at most `linger` seconds
    more. Half a round trip is subtracted from `time_ms`, so that the clocks can be compared.
    """
    reports: dict[str, NodeReport] = {}

    async def ask(name: str) -> None:
        asked = trio.current_time()
        try:
            response = await peers.call(name, ReportRequest(vitals, probe=probe), timeout)
            if isinstance(response, ReportResponse):
                report = _decode(response.report)
                half_ms = round((trio.current_time() - asked) * 500)
                time_ms = report.time_ms - half_ms
                reports[name] = msgspec.structs.replace(report, time_ms=time_ms)
                if is_enough(reports):
                    scope = nursery.cancel_scope
                    scope.deadline = min(scope.deadline, trio.current_time() + linger)
        except (Unreachable, PeerRefused, msgspec.DecodeError):
            return

    async with trio.open_nursery() as nursery:
        for name in names:
            nursery.start_soon(ask, name)
    return reports
