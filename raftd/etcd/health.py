"""Health checks: /health, /readyz, /livez and their single checks, and gRPC's health service."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from urllib.parse import parse_qs

import msgspec
import trio

from raftd.errors import CallFailed
from raftd.etcd.call import Call
from raftd.etcd.gateway import JSON
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.http.exchange import TEXT

Check = Callable[[Call], Awaitable[str]]
"""A health check. It returns the reason for its failure, or "" if it passes."""


async def _read(call: Call, *, stale: bool) -> str:
    endpoints = call.api.endpoints
    if not stale and endpoints.leader is None:
        return "RAFT NO LEADER"
    if not stale and (reason := endpoints.why_stuck):
        return reason
    try:
        await endpoints.probe(stale=stale, caller=call.caller, timeout=call.timeout)
    except CallFailed as error:
        return f"RANGE ERROR:{error}"
    if not stale and (reason := endpoints.why_below_baseline):
        return reason
    return ""


async def _corruption(call: Call) -> str:
    return call.api.endpoints.wrong_state or ""


async def _learner(call: Call) -> str:
    is_learner = call.api.endpoints.report(caller=call.caller).role == "learner"
    return "this member is a learner" if is_learner else ""


_SERIALIZABLE: dict[str, Check] = {"serializable_read": partial(_read, stale=True)}
_CHECKS: dict[str, dict[str, Check]] = {
    "livez": _SERIALIZABLE,
    "readyz": {
        "data_corruption": _corruption,
        **_SERIALIZABLE,
        "linearizable_read": partial(_read, stale=False),
        "non_learner": _learner,
    },
}


def _paths() -> list[str]:
    paths = []
    for page, names in _CHECKS.items():
        paths.append(f"/{page}")
        paths += [f"/{page}/{name}" for name in names]
    return paths


PATHS = _paths()
"""The path of each page, such as /readyz, and of each single check on it."""


def _target(call: Call) -> tuple[str, dict[str, list[str]]]:
    """Return the request's path and its query parameters."""
    path, _, query = call.exchange.path.decode("latin-1").partition("?")
    return path, parse_qs(query, keep_blank_values=True)


def health(call: Call, _: Message) -> None:
    """Serve /health."""

    async def check() -> None:
        _, query = _target(call)
        reason = await _read(call, stale=query.get("serializable") == ["true"])
        body = {"health": "false" if reason else "true", "reason": reason}
        call.exchange.respond(503 if reason else 200, JSON, msgspec.json.encode(body))

    call.spawn(check)


def checks(call: Call, _: Message) -> None:
    """Serve one of PATHS. As in etcd, `?verbose` lists the checks and `?exclude=NAME` skips one."""
    path, query = _target(call)
    page, _, only = path[1:].partition("/")
    skipped = set(query.get("exclude", ()))
    if query.get("serializable") == ["true"]:
        skipped.add("linearizable_read")
    names = [only]
    if not only:
        names = [name for name in _CHECKS[page] if name not in skipped]

    async def check() -> None:
        report = ""
        has_failed = False
        for name in names:
            reason = await _CHECKS[page][name](call)
            if reason:
                has_failed = True
                report += f"[-]{name} failed: {reason}\n"
            else:
                report += f"[+]{name} ok\n"
        if has_failed:
            call.exchange.respond(503, TEXT, report.encode())
        elif "verbose" in query:
            call.exchange.respond(200, TEXT, f"{report}ok\n".encode())
        else:
            call.exchange.respond(200, TEXT, b"ok\n")

    call.spawn(check)


async def _serving(call: Call, request: Message) -> Message:
    """Return the gRPC serving status. Unlike in etcd, a node without a quorum is NOT_SERVING."""
    if request.service:
        return pb.HealthResponse(status="SERVICE_UNKNOWN")
    return pb.HealthResponse(status="NOT_SERVING" if await _read(call, stale=False) else "SERVING")


async def grpc_check(call: Call, request: Message) -> Message:
    if request.service:
        raise Failure(GrpcStatus(Grpc.NOT_FOUND, "unknown service"))
    return await _serving(call, request)


async def grpc_watch(call: Call, request: Message) -> None:
    told = None
    while True:
        response = await _serving(call, request)
        if response != told:
            told = response
            await call.send(response)
        await trio.sleep(call.api.endpoints.election_timeout)
