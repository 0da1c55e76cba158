"""The scenarios that are measured, and their names."""

from __future__ import annotations

import msgspec

SMALL = 128
LARGE = 16 << 10
SIZES = {SMALL: "128 B", LARGE: "16 KiB"}
GRPC_VALUES = "128 B gRPC"
KEYS = {SMALL: 10_000, LARGE: 1_000}
"""The number of different keys. All of them have a value before the measurement."""
WINDOW = 1000
"""The number of calls in flight on the only connection of a pipelined scenario."""
WATCHERS = 1000
LEASES = 10_000
ROUND_TRIPS_MS = (1, 10)


class Scenario(msgspec.Struct, frozen=True):
    """Clients with one call in flight each, or one connection that is `pipelined`.

    `forwarded`: the calls go through a follower. `apart`: each client is a separate program. For
    raftd this makes no difference, because each client has its own connection to the socket.
    Otherwise, etcd's clients share one gRPC connection, as the goroutines of one program do,
    because etcd is fastest that way. `watchers`: so many watch all keys, and a put ends when they
    have seen it. `headline`: a quick run has it. `grpc`: raftd is asked at its etcd port, by
    the same generator as etcd. `tls`: between the nodes, and with `grpc` also from the clients.
    `watched_apart`: the watchers are on a follower. `trims`: the history has only small values.
    `round_trip_ms`: between the nodes, which then also have disks of their own (distance.py).
    `lease`: a lock with a direct lease of 2.4 s is held at each of raftd's nodes."""

    name: str
    operation: str = "put"
    clients: int = 1
    size: int = SMALL
    pipelined: bool = False
    forwarded: bool = False
    apart: bool = False
    watchers: int = 0
    headline: bool = False
    grpc: bool = False
    tls: bool = False
    watched_apart: bool = False
    trims: bool = False
    round_trip_ms: int = 0
    lease: bool = False

    @property
    def setting(self) -> str:
        """Scenarios with the same setting share their clusters."""
        if self.lease:
            return " with leases"
        if self.round_trip_ms:
            return f" TLS, {self.round_trip_ms} ms"
        return " TLS" if self.tls else " gRPC" if self.grpc else ""


def _small(operation: str) -> list[Scenario]:
    found = [
        Scenario(
            f"{operation}-{clients}",
            operation,
            clients,
            headline=operation == "put" or clients in {1, 100},
        )
        for clients in (1, 16, 100, 400)
    ]
    return [*found, Scenario(f"{operation}-pipelined", operation, pipelined=True)]


def _large(operation: str) -> list[Scenario]:
    found = [
        Scenario(f"{operation}-{clients}-16k", operation, clients, LARGE)
        for clients in (1, 16, 100)
    ]
    return [*found, Scenario(f"{operation}-pipelined-16k", operation, size=LARGE, pipelined=True)]


def _distant(round_trip_ms: int) -> list[Scenario]:
    shapes = {
        "get-1": {"operation": "get"},
        "put-1": {},
        "txn-1": {"operation": "txn"},
        "watch-1": {"watchers": 1},
        "get-8": {"operation": "get", "clients": 8},
        "put-8": {"clients": 8},
    }
    return [
        Scenario(
            f"{round_trip_ms}ms-{place}-{name}",
            forwarded=place == "follower",
            tls=True,
            round_trip_ms=round_trip_ms,
            **shape,
        )
        for place in ("follower", "leader")
        for name, shape in shapes.items()
    ]


SCENARIOS = (
    *_small("put"),
    *_small("get"),
    Scenario("put-100-forwarded", clients=100, forwarded=True),
    Scenario("put-1-forwarded", forwarded=True, headline=True),
    Scenario("watch-1-follower", watchers=1, watched_apart=True, headline=True),
    Scenario("get-100-follower", "get", 100, forwarded=True),
    Scenario("put-100-apart", clients=100, apart=True),
    Scenario("get-100-apart", "get", 100, apart=True),
    Scenario("txn-100", "txn", 100),
    Scenario("put-1-watched", watchers=WATCHERS),
    Scenario("put-1-16k-trimming", size=LARGE, trims=True, headline=True),
    *_large("put"),
    *_large("get"),
    Scenario("grpc-put-100", clients=100, grpc=True, headline=True),
    Scenario("grpc-get-100", "get", 100, grpc=True, headline=True),
    Scenario("grpc-put-1", grpc=True),
    Scenario("grpc-get-1", "get", grpc=True),
    Scenario("grpc-txn-100", "txn", 100, grpc=True),
    Scenario("grpc-put-100-apart", clients=100, grpc=True, apart=True),
    Scenario("grpc-get-100-apart", "get", 100, grpc=True, apart=True),
    Scenario("grpc-put-1-watched", watchers=WATCHERS, grpc=True),
    *(Scenario(f"lease-{x}-{n}", x, n, lease=True) for x in ("put", "get") for n in (1, 100)),
    Scenario("tls-put-1", tls=True),
    Scenario("tls-put-100", clients=100, tls=True),
    Scenario("tls-get-100", "get", 100, tls=True),
    Scenario("tls-grpc-put-100", clients=100, grpc=True, tls=True),
    Scenario("tls-grpc-get-100", "get", 100, grpc=True, tls=True),
    *(each for round_trip_ms in ROUND_TRIPS_MS for each in _distant(round_trip_ms)),
)
