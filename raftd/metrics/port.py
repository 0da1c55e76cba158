"""The metrics port: `Port` serves GET /metrics, /livez and /readyz."""

from __future__ import annotations

import logging
import os
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from raftd import exposition
from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.api.base.limits import Limits
from raftd.config.metrics import Metrics
from raftd.http.exchange import NO_MEMORY, TEXT, Exchange, Headers
from raftd.http.listener import Listener
from raftd.scheduler.scheduler import Scheduler

log = logging.getLogger("raftd.http")

LIMITS = Limits(connections=64, message_bytes=4096, memory_bytes=32 << 20)
PAUSE = 0.1
"""The minimum seconds between two builds of a page, which can query other members. This bounds the
load regardless of the number of clients."""
_SCRAPER = Caller(os.geteuid())
"""The caller for scrapes. Unlike the daemon's own reads, its reads queue with those of clients."""

Response = tuple[int, Headers, bytes]
_OK: Response = 200, TEXT, b"ok\n"


class Port:
    def __init__(self, scheduler: Scheduler, api: Api, settings: Metrics) -> None:
        self._api = api
        self._settings = settings
        self._pages: dict[bytes, Callable[[Exchange], None]] = {
            b"/metrics": _SharedPage(scheduler, self._metrics).answer,
            b"/readyz": _SharedPage(scheduler, self._readiness).answer,
            b"/livez": self._answer_liveness,
        }
        self.listener = Listener(scheduler, self._handle, LIMITS)

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Raises CannotListen."""
        async with trio.open_nursery() as nursery:
            self._api.health.add_source(self.listener.facts)
            await nursery.start(self.listener.serve, self._settings.listen)
            log.info("serving metrics at %s", self.listener.open_urls)
            task_status.started()

    def _handle(self, exchange: Exchange) -> None:
        page = self._pages.get(exchange.path.partition(b"?")[0])
        if page is None:
            exchange.refuse(404, "not found; this raftd port serves /metrics, /livez and /readyz")
        elif exchange.method not in {b"GET", b"HEAD"}:
            exchange.respond(405, (*TEXT, (b"allow", b"GET, HEAD")), b"use GET\n")
        else:
            page(exchange)

    def _answer_liveness(self, exchange: Exchange) -> None:
        if self._api.metrics.is_live:
            exchange.respond(*_OK)
        else:
            exchange.refuse(503, "the disk or the event loop is stalled")

    async def _readiness(self) -> Response:
        found = await self._api.health.why_not_ready()
        if found is None:
            return _OK
        return 503, TEXT, f"{found.code}: {found.subject} {found.cause}\n".encode()

    async def _metrics(self) -> Response:
        metrics, _ = await self._api.metrics.collect(caller=_SCRAPER)
        return 200, ((b"content-type", exposition.CONTENT_TYPE),), exposition.as_text(metrics)


class _SharedPage:
    """Coalesces waiting requests into one response, which is built after they have all arrived."""

    def __init__(self, scheduler: Scheduler, make: Callable[[], Awaitable[Response]]) -> None:
        self._scheduler = scheduler
        self._make = make
        self._waiting: set[Exchange] = set()
        self._is_working = False

    def answer(self, exchange: Exchange) -> None:
        self._waiting.add(exchange)
        exchange.on_close = partial(self._waiting.discard, exchange)
        if not self._is_working:
            self._is_working = True
            self._scheduler.in_task(self._work)

    async def _work(self) -> None:
        while self._waiting:
            exchanges, self._waiting = self._waiting, set()
            try:
                response = await self._make()
            except Exception:  # monitoring must not crash the node
                log.exception("a request to the metrics port failed unexpectedly")
                response = 500, TEXT, b"unexpected failure; see the node's log\n"
            for exchange in list(exchanges):
                if not exchange.respond(*response):
                    exchange.refuse(503, NO_MEMORY)
            await trio.sleep(PAUSE)
        self._is_working = False
