"""What a seed decides before anything happens: the cluster, its settings, and its faults.

Each seed has only some of the faults, at rates of its own (swarm testing: Groce et al. 2012): a run
with all of them at once never gets far enough into any.
"""

from __future__ import annotations

import math
from random import Random
from types import ModuleType

import msgspec

from raftd.api.kv import watches
from raftd.api.leases import leases as api_leases
from raftd.api.leases import renewer
from raftd.node.admin import checks
from raftd.node.applying import applier, upkeep
from raftd.node.core import NodeSettings
from raftd.node.integrity import monitor
from raftd.node.peers import exchange
from raftd.node.requests import lease_times, leases, queries
from raftd.node.sessions import expiry, voter
from raftd.raft.state import Settings
from raftd.state_machine import readers
from raftd.state_machine.kv import history
from raftd.storage import verification

FAULTS = (
    "drop",
    "duplicate",
    "delay",
    "late votes",
    "one-way cut",
    "partition",
    "isolation",
    "old leader",
    "standstill",
    "pause",
    "kill",
    "power loss",
    "crash in disk operation",
    "clean restart",
    "fsync error",
    "write error",
    "disk full",
    "slow disk",
    "bit rot",
    "clock rate",
    "leadership transfer",
    "reconfiguration",
    "snapshot on request",
    "reseeding",
    "draining",
)
"""Kinds that `_rates` chooses from."""
WRONG_CLOCKS = {"clock rate", "old leader"}
LEASE_INTERVAL = 0.2
"""Seconds between two looks of the leader, and two messages to it. Short leases need less."""
LEASE_MARGIN = 0.02
"""Seconds. It is small, so that nothing hides behind it."""


class Plan(msgspec.Struct, frozen=True):
    """Times in virtual seconds, sizes in bytes. `rates`: mean seconds between two such faults, or,
    for drop, duplicate, delay and late votes, the share of messages."""

    seed: int
    theme: str
    nodes: int
    settings: Settings
    segment_bytes: int
    snapshot_log_bytes: int
    duration: float
    """How long faults go on."""
    clients: int
    keys: int
    think_time: float
    value_bytes: int
    latency: float
    """Of a message, at least; it takes up to three times as long, when nothing is wrong."""
    disk_latency: float
    rates: dict[str, float]
    long_delays: float
    """A delayed message takes up to three election timeouts longer; 1: any share of that is as
    likely, 4: mostly a small one."""
    tick: float
    """Messages arrive, and threads are done, only at multiples of this."""
    short_operations: float
    """Share of reads and writes that do less than asked, or are interrupted."""
    log_tail_bytes: int
    check_interval: float
    in_place: int
    """How many entries, or reads, a node handles in its event loop; a thread has the others."""
    batch_bytes: int
    """How much of the log it applies at a time in a thread."""
    most_calls: int
    """To one peer that may be without an answer."""
    lockers: int = 0
    """Clients that take turns with a lock."""
    lease_ms: int = 0
    long_leases: bool = False
    slewed: bool = False
    """Whether leases have the shipped constants, and their holders' clocks are slewed by 10 %."""
    grace: float = lease_times.GRACE
    """The grace period of direct leases. A shorter one lets them expire between the faults."""
    direct_from: float = 0.0
    """Sessions that begin before this time get ordinary leases, which the leader renews. Such
    sessions exist in the data of old releases."""
    has_voter_tasks: bool = True
    """Whether the voters follow the direct leases. For that, each node reads when it starts."""
    watchers: int = 0
    """Clients that watch accounts, and as many that move amounts between these."""

    tls: str = ""
    """How a cluster with TLS begins: all have their "own" keys, n1 has made "tokens" for the
    others, or all have certificates from an "authority"."""
    lasting: bool = False
    """Whether the faults end only on a majority at first: see majority.py."""
    degraded: bool = False
    """Whether hosts become slow after the other faults have ended: see degraded.py."""
    priorities: dict[str, int] = {}
    holders: bool = False
    """Whether direct sessions must outlast disk and leader faults at the end: see holders.py."""
    clone: bool = False
    """Whether a copy of a member starts at the end: see clones.py."""
    spares: bool = False
    """Whether a node that is called safe to stop is stopped at the end: see spares.py."""
    corruption: bool = False
    """Whether bits flip in the files of running nodes at the end: see corruption.py."""
    short_of_space: bool = False
    """Whether leaders refuse puts now and then during the faults: see space.py."""
    verification_interval: float = monitor.INTERVAL_S

    def address(self, name: str, port: int = 1) -> str:
        return f"{'tls+' if self.tls else ''}tcp://{name}:{port}"

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(f"n{number + 1}" for number in range(self.nodes))

    def node_settings(self, name: str) -> NodeSettings:
        return NodeSettings(
            self.settings,
            snapshot_log_bytes=self.snapshot_log_bytes,
            log_tail_bytes=self.log_tail_bytes,
            check_interval=self.check_interval,
            priority=self.priorities.get(name, 1),
        )

    @property
    def constants(self) -> list[tuple[ModuleType, str, float]]:
        """Of raftd.node, as they are in this run: so that short runs come to what is rare."""
        return [
            (applier, "MAX_IN_PLACE", self.in_place),
            (applier, "BATCH_BYTES", self.batch_bytes),
            (exchange, "MAX_CALLS", self.most_calls),
            (queries, "MAX_IN_PLACE", self.in_place),
            (readers, "SLICE_BYTES", self.batch_bytes),
            (readers, "perf_counter", float),
            (upkeep, "POLL_INTERVAL", 10.0),
            (checks, "_DAY", 4 * self.check_interval),
            (monitor, "INTERVAL_S", self.verification_interval),
            (monitor, "LAST_RETRY_S", 4.0),
            (verification, "PIECE", 2048),
            *(self._of_leases if self.lockers and not self.slewed else ()),
            *(self._of_grace if self.grace != lease_times.GRACE else ()),
            *(self._of_watches if self.watchers else ()),
        ]

    @property
    def _of_watches(self) -> list[tuple[ModuleType, str, float]]:
        return [
            (watches, "PROGRESS_INTERVAL", 0.5),
            (watches, "READ_TIMEOUT", 0.1),
            (history, "MAX_FOLLOWED", 3),
        ]

    @property
    def _of_leases(self) -> list[tuple[ModuleType, str, float]]:
        return [
            (lease_times, "TICK", LEASE_INTERVAL),
            (leases, "POLL_INTERVAL", LEASE_INTERVAL),
            (lease_times, "FREEZE_THRESHOLD", 2 * LEASE_INTERVAL),
            (lease_times, "MARGIN", LEASE_MARGIN),
            (lease_times, "CLOCK_ERROR", self.clock_error),
            (expiry, "SLEWED_CLOCK_ERROR", self.clock_error),
            (lease_times, "MAX_SLEW", 0.0),
            (lease_times, "LONG_TTL_MS", 0 if self.long_leases else 60_000),
            (lease_times, "AGE_INTERVAL", 5 * LEASE_INTERVAL),
        ]

    @property
    def _of_grace(self) -> list[tuple[ModuleType, str, float]]:
        clock_error = self.clock_error if self.lockers else lease_times.SLEWED_CLOCK_ERROR
        return [
            *((each, "GRACE", self.grace) for each in (lease_times, renewer, api_leases, expiry)),
            (voter, "_GRACE", self.grace * (1 + clock_error)),
        ]

    @property
    def clock_error(self) -> float:
        """By how much one node's clock may be faster than another's: see Nemesis."""
        if self.slewed:
            return 0.12
        if "clock rate" in self.rates:
            return 3.01
        return 1.01 if "old leader" in self.rates else 0.51

    def clock_rate(self, name: str) -> float:
        """Of a host with clients that have leases."""
        if WRONG_CLOCKS & {*self.rates}:
            return 1.0
        return Random(f"clock {self.seed} {name}").choice((0.8, 1.2))

    @property
    def longest_lease(self) -> float:
        """Seconds until a lease that nobody keeps alive has ended, if nothing is wrong."""
        promised = self.lease_ms / 1000 + self.grace
        late = 4.0 if self.slewed else LEASE_MARGIN + 10 * LEASE_INTERVAL
        return promised * (1 + self.clock_error) + late

    @property
    def liveness(self) -> float:
        """Virtual seconds, from the end of all faults, within which everybody has caught up.

        An InstallSnapshot request counts as lost only after ten election timeouts, and a
        transfer, an election or two, and a full disk that is tried again may come on top.
        """
        return 25.0 * self.settings.election_timeout[1] + 10.0

    @property
    def serving(self) -> float:
        """Virtual seconds within which a healthy majority serves. It may have to catch up first,
        and a leader has to notice that it is the broken one."""
        return 15.0 * self.settings.election_timeout[1] + 5.0

    @property
    def replacing(self) -> float:
        """Virtual seconds within which a degraded leader is replaced. Most runs need half of it."""
        return 13.0 * self.settings.election_timeout[1] + 5.0

    @property
    def quick(self) -> float:
        """Virtual seconds that the messages and saves of a call take if nothing is wrong."""
        return 18 * self.latency + 8 * self.disk_latency + 15 * self.tick

    @property
    def least_ttl(self) -> int:
        """Seconds."""
        return math.ceil(3 * self.settings.election_timeout[1] + 1)

    @property
    def handing_on(self) -> float:
        """Virtual seconds within which a broken waiter loses its place: one TTL until its node
        stops renewing, and what the cluster makes of another, after an election or restart."""
        promised = self.least_ttl + self.grace
        by_leader = promised * (1 + self.clock_error if self.lockers else 1.12) + 3.0
        return self.least_ttl + by_leader + self.serving


THEMES: dict[str, dict[str, float]] = {
    "": {},
    "snapshots": {"delay": 0.2, "isolation": 4.0, "pause": 4.0, "slow disk": 4.0},
    "elections": {
        "leadership transfer": 0.5,
        "isolation": 4.0,
        "delay": 0.2,
        "duplicate": 0.4,
        "drop": 0.03,
        "late votes": 0.3,
        "standstill": 5.0,
    },
    "disks": {
        "slow disk": 1.5,
        "crash in disk operation": 2.0,
        "power loss": 4.0,
        "fsync error": 5.0,
        "leadership transfer": 1.0,
    },
    "rot": {"bit rot": 2.5, "clean restart": 5.0, "power loss": 8.0},
    "partitions": {"old leader": 4.0, "isolation": 5.0, "one-way cut": 8.0, "partition": 8.0},
}
"""What half of the seeds are about, on top of what else they have: rare things need company."""


def plan(seed: int) -> Plan:
    random = Random(f"plan {seed}")
    theme = random.choice(("", "", "", "", *list(THEMES)[1:]))
    rates = _rates(random) | THEMES[theme] | _membership(seed) | _false_exits(seed)
    if "membership" in rates:
        rates.pop("bit rot", None)
    snapshots = theme in {"snapshots", "rot"} or random.random() < 0.7
    segment_bytes = random.choice((4096, 4096, 8192))
    settings = _settings(random, small=snapshots or random.random() < 0.5)
    snapshot_log_bytes = settings.tail_bytes + int(segment_bytes * random.choice((1.2, 2.0, 3.0)))
    chosen = Plan(
        seed=seed,
        theme=theme,
        nodes=random.choice((3, 5)) if theme == "elections" else random.choice((3, 3, 3, 5)),
        settings=settings,
        segment_bytes=segment_bytes,
        snapshot_log_bytes=snapshot_log_bytes if snapshots else 1 << 30,
        duration=random.uniform(6.0, 16.0),
        clients=random.choice((2, 4, 6)),
        keys=random.choice((1, 2, 3, 5)),
        think_time=random.choice((0.02, 0.05, 0.2)),
        value_bytes=random.choice((1, 20, 200)),
        latency=random.choice((0.0005, 0.002, 0.01)),
        disk_latency=random.choice((0.0005, 0.003, 0.02)),
        rates=rates,
        long_delays=random.choice((1.0, 2.0, 4.0)) if not theme else 1.0,
        tick=random.choice((0.0001, 0.001, 0.005)),
        short_operations=0.05 if random.random() < 0.3 else 0.0,
        log_tail_bytes=random.choice((0, 0, 4096)),
        check_interval=random.choice((0.5, 2.0, 10.0)),
        in_place=random.choice((0, 2, 256)),
        batch_bytes=random.choice((1, 300, 1 << 18)),
        most_calls=random.choice((8, 64)),
        holders=seed % 16 in {0, 4, 6, 8, 12} and seed % 3 != 1 and "bit rot" not in rates,
        spares=seed % 2 == 1 and "bit rot" not in rates,
        clone=seed % 4 == 0 and "bit rot" not in rates,
        corruption=seed % 2 == 0 and "bit rot" not in rates,
    )
    if "bit rot" in rates or seed % 10 == 0:
        chosen = msgspec.structs.replace(chosen, verification_interval=2.0)
    if seed % 4 == 1:
        chosen = _with_lasting_faults(chosen)
    if seed % 8 == 2:
        chosen = _with_degraded_hosts(chosen)
    if seed % 16 == 14:
        return _with_keys(chosen)
    if seed % 21 == 19:
        return _with_slewed_clocks(_with_lock(chosen))
    if seed % 3 == 1:
        return _with_lock(chosen)
    if Random(f"watch {seed}").randrange(3) == 1:
        return msgspec.structs.replace(chosen, clients=2, watchers=3)
    return msgspec.structs.replace(chosen, short_of_space=seed % 5 == 3)


def _with_lasting_faults(plan: Plan) -> Plan:
    """Every fourth seed ends with a broken minority. Nobody is lost for good before that."""
    random = Random(f"lasting {plan.seed}")
    rates = {kind: rate for kind, rate in plan.rates.items() if kind != "bit rot"}
    priorities = {name: random.choice((0, 1, 1, 2)) for name in plan.names}
    return msgspec.structs.replace(
        plan, lasting=True, rates=rates, priorities=priorities, duration=plan.duration / 2
    )


def _with_degraded_hosts(plan: Plan) -> Plan:
    """Every eighth seed ends with degraded hosts, which are clearly slower than healthy ones."""
    return msgspec.structs.replace(
        _with_lasting_faults(plan),
        lasting=False,
        degraded=True,
        settings=msgspec.structs.replace(plan.settings, max_uncommitted_bytes=1 << 20),
        latency=min(plan.latency, 0.002),
        disk_latency=min(plan.disk_latency, 0.003),
        tick=min(plan.tick, 0.001),
    )


def _with_keys(plan: Plan) -> Plan:
    """Every sixteenth seed changes members and keys. Nothing keeps a majority from electing."""
    random = Random(f"with keys {plan.seed}")
    rates = {kind: rate for kind, rate in plan.rates.items() if kind not in {"bit rot", "draining"}}
    rates |= {"membership": random.choice((0.7, 1.5)), "renewal": random.choice((2.0, 6.0))}
    tls = ("own", "tokens", "authority")[plan.seed // 16 % 3]
    return msgspec.structs.replace(plan, clients=1, think_time=0.2, rates=rates, tls=tls)


def _with_lock(plan: Plan) -> Plan:
    """Every third seed has a lock, and fewer other clients. In most of them leaders come and go,
    while no clock is so wrong that leases have to last very long. Of five such seeds, three have
    direct sessions, one has ordinary leases, and one changes to direct ones during the faults."""
    random = Random(f"lock {plan.seed}")
    lease_ms = int(plan.settings.election_timeout[1] * random.choice((700, 1000, 1500)))
    rates = plan.rates
    if random.random() < 0.8:
        rates = {kind: rate for kind, rate in rates.items() if kind not in WRONG_CLOCKS}
        rates |= {"frozen leader": 8.0, "leadership transfer": 2.0, "isolation": 6.0}
    direct_from = (0.0, plan.duration / 3, 0.0, math.inf, 0.0)[plan.seed // 3 % 5]
    if plan.degraded:
        direct_from = 0.0
    if not direct_from:
        lease_ms = random.choice((lease_ms, 500, 1000))
        rates = {"clean restart": 6.0} | rates
    return msgspec.structs.replace(
        plan,
        clients=2,
        rates=rates,
        lockers=3,
        lease_ms=lease_ms,
        long_leases=random.random() < 0.3,
        grace=random.choice((0.3, 1.0, 2.0)),
        direct_from=direct_from,
    )


def _with_slewed_clocks(plan: Plan) -> Plan:
    """Every seventh seed with a lock has the shipped constants, and no clock faults but slewing."""
    return msgspec.structs.replace(
        plan,
        slewed=True,
        rates={kind: rate for kind, rate in plan.rates.items() if kind not in WRONG_CLOCKS},
        lease_ms=15_000 if plan.direct_from else 2400,
        long_leases=False,
        grace=lease_times.GRACE,
    )


def _settings(random: Random, *, small: bool) -> Settings:
    shortest = random.choice((0.4, 0.6, 0.8, 1.0))
    return Settings(
        election_timeout=(shortest, 2 * shortest),
        heartbeat_interval=shortest / random.choice((4, 5, 8)),
        max_append_bytes=random.choice((200, 500, 2000, 1 << 20)),
        max_in_flight=random.choice((1, 2, 2, 4)),
        max_uncommitted_bytes=random.choice((2000, 8000, 1 << 20)),
        tail_bytes=random.choice((0, 300, 1000, 5000)) if small else 1 << 20,
        snapshot_chunk_bytes=random.choice((2000, 4000, 8000, 1 << 16)),
    )


def _false_exits(seed: int) -> dict[str, float]:
    """In every fifth seed, nodes are told that a running peer has exited."""
    if seed % 5 != 2:
        return {}
    return {"false exit": Random(f"false exits {seed}").choice((0.3, 1.0, 3.0))}


def _membership(seed: int) -> dict[str, float]:
    """Every fourth seed changes members, often or more often; nobody is lost for good in it."""
    return {} if seed % 4 != 3 else {"membership": (0.7, 1.5, 3.0)[seed // 4 % 3]}


def _rates(random: Random) -> dict[str, float]:
    """Some of the faults: of a typical seed about half."""
    share = random.choice((0.2, 0.4, 0.6))
    rates: dict[str, float] = {}
    for fault in FAULTS:
        if random.random() >= share:
            continue
        if fault == "drop":
            rates[fault] = random.choice((0.01, 0.05, 0.15))
        elif fault == "duplicate":
            rates[fault] = random.choice((0.02, 0.1, 0.4))
        elif fault in {"delay", "late votes"}:
            rates[fault] = random.choice((0.02, 0.1, 0.3))
        elif fault == "leadership transfer":
            rates[fault] = random.choice((0.3, 1.0, 5.0))
        elif fault in {"bit rot", "write error"}:
            rates[fault] = random.uniform(8.0, 20.0)
        else:
            rates[fault] = random.uniform(1.0, 10.0)
    return rates
