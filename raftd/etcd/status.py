"""The errors that etcd's clients see: `GrpcStatus`, and `status_of`, which maps raftd's exceptions.

Clients recognize errors by code and exact text. UNAVAILABLE makes them retry or switch to another
node, so it is the default for any failure that the tables here do not list.
"""

from __future__ import annotations

import logging
from enum import IntEnum
from typing import NamedTuple

from raftd.api.metrics import requests
from raftd.errors import CallFailed, Code, NoSpace

log = logging.getLogger("raftd.etcd")


class Grpc(IntEnum):
    OK = 0
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


RESULTS = dict.fromkeys(Grpc, requests.REJECTED) | {
    Grpc.OK: requests.OK,
    Grpc.PERMISSION_DENIED: requests.DENIED,
    Grpc.UNAUTHENTICATED: requests.DENIED,
    Grpc.DEADLINE_EXCEEDED: requests.UNAVAILABLE,
    Grpc.UNAVAILABLE: requests.UNAVAILABLE,
}
"""How each code counts in the metrics."""


class GrpcStatus(NamedTuple):
    code: Grpc
    text: str


class Failure(Exception):
    def __init__(self, status: GrpcStatus) -> None:
        super().__init__(status.text)
        self.status = status


def invalid(text: str) -> Failure:
    return Failure(GrpcStatus(Grpc.INVALID_ARGUMENT, f"raftd: {text}"))


def _etcd(code: Grpc, text: str) -> GrpcStatus:
    return GrpcStatus(code, f"etcdserver: {text}")


OK = GrpcStatus(Grpc.OK, "")
EMPTY_KEY = _etcd(Grpc.INVALID_ARGUMENT, "key is not provided")
KEY_NOT_FOUND = _etcd(Grpc.INVALID_ARGUMENT, "key not found")
VALUE_PROVIDED = _etcd(Grpc.INVALID_ARGUMENT, "value is provided")
LEASE_PROVIDED = _etcd(Grpc.INVALID_ARGUMENT, "lease is provided")
TOO_MANY_OPERATIONS = _etcd(Grpc.INVALID_ARGUMENT, "too many operations in txn request")
DUPLICATE_KEY = _etcd(Grpc.INVALID_ARGUMENT, "duplicate key given in txn request")
INVALID_SORT = _etcd(Grpc.INVALID_ARGUMENT, "invalid sort option")
TOO_LARGE = _etcd(Grpc.INVALID_ARGUMENT, "request is too large")
DEADLINE = GrpcStatus(Grpc.DEADLINE_EXCEEDED, "context deadline exceeded")
LEASE_NOT_FOUND = _etcd(Grpc.NOT_FOUND, "requested lease not found")
DENIED = _etcd(Grpc.PERMISSION_DENIED, "permission denied")
NO_AUTHENTICATION = _etcd(Grpc.FAILED_PRECONDITION, "authentication is not enabled")
WRONG_PASSWORD = _etcd(Grpc.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
NO_LOGIN = _etcd(Grpc.INVALID_ARGUMENT, "user name is empty")
INVALID_TOKEN = _etcd(Grpc.UNAUTHENTICATED, "invalid auth token")
TOO_MANY_REQUESTS = _etcd(Grpc.RESOURCE_EXHAUSTED, "too many requests")
NO_SPACE = _etcd(Grpc.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
TTL_TOO_LARGE = _etcd(Grpc.OUT_OF_RANGE, "too large lease TTL")
NO_LEADER = _etcd(Grpc.UNAVAILABLE, "no leader")
TIMED_OUT = _etcd(Grpc.UNAVAILABLE, "request timed out")
STOPPED = _etcd(Grpc.UNAVAILABLE, "server stopped")
NOT_CAPABLE = _etcd(Grpc.UNAVAILABLE, "not capable")

_WITH_ETCDS_TEXT: dict[str, GrpcStatus] = {
    Code.NO_QUORUM: NO_LEADER,
    Code.OUTCOME_UNKNOWN: TIMED_OUT,
    Code.BUSY: TIMED_OUT,
    Code.NOT_UPGRADED: NOT_CAPABLE,
    Code.TOO_LARGE: TOO_LARGE,
    Code.NO_SUCH_KEY: KEY_NOT_FOUND,
    Code.TRIMMED: _etcd(Grpc.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    Code.FUTURE_REVISION: _etcd(Grpc.OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    Code.LEASE_LOST: LEASE_NOT_FOUND,
    Code.NO_SUCH_LEASE: LEASE_NOT_FOUND,
    Code.LEASE_CLOSED: LEASE_NOT_FOUND,
    Code.LEASE_EXISTS: _etcd(Grpc.FAILED_PRECONDITION, "lease already exists"),
    Code.NOT_PERMITTED: DENIED,
    Code.NOT_OWNER: DENIED,
}
_WITH_OWN_TEXT: dict[str, Grpc] = {
    Code.INVALID: Grpc.INVALID_ARGUMENT,
    Code.TOO_MANY_KEYS: Grpc.INVALID_ARGUMENT,
    Code.READS_TOO_MUCH: Grpc.RESOURCE_EXHAUSTED,
}


def as_reason(outcome: GrpcStatus) -> str:
    """Format a status as the `cancel_reason` of a watch, in the wording of Go's gRPC library."""
    code = outcome.code.name.title().replace("_", "")
    return f"rpc error: code = {code} desc = {outcome.text}"


def status_of(error: Exception) -> GrpcStatus:
    """Return the status for an exception. Log the exception if it is unexpected."""
    if isinstance(error, ExceptionGroup):
        return status_of(error.exceptions[0])
    if isinstance(error, Failure):
        return error.status
    if isinstance(error, NoSpace):
        return NO_SPACE
    if not isinstance(error, CallFailed):
        log.error("a call failed unexpectedly", exc_info=error)
        return GrpcStatus(Grpc.UNAVAILABLE, "raftd: unexpected failure; see the node's log")
    code = _WITH_OWN_TEXT.get(error.code, Grpc.UNAVAILABLE)
    return _WITH_ETCDS_TEXT.get(error.code) or GrpcStatus(code, f"raftd: {error}")
