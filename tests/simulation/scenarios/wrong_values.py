"""`run` flips bits in both the state and the files of some nodes, and follows raftd's advice.

Any members may lag or be stopped meanwhile. The properties are:

last copy   Neither a repair nor a reseed removes the last right copy of the value.
no spread   A sound node gets a wrong value, or is told to reseed, only if a repair has reported
            that it could not compare the state.
no verdict  Even then, copies of one wrong state do not outvote a node that has the right value.
saved       A reseed saves the state that it replaces.

With only one faulty node, the cluster must also return to one state with intact files.
"""

from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random

import msgspec
import trio

from raftd.raft.state import Settings
from raftd.state_machine import features
from raftd.state_machine.kv.commands import Put, encode
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator import flips
from tests.simulation.simulator.stage import PLAN, TIMEOUT, Stage
from tests.simulation.simulator.violation import Violation
from tests.simulation.simulator.world import World

KEY = b"balance"
RIGHT = b"amount=1000"


def run(seed):
    random = Random(f"wrong values {seed}")
    plan = msgspec.structs.replace(
        PLAN,
        seed=seed,
        nodes=random.choice((1, 2, 3, 3, 3, 3, 5)),
        settings=Settings(heartbeat_interval=0.3, tail_bytes=random.choice((0, 1 << 20))),
        snapshot_log_bytes=1 << 30,
        check_interval=1.0,
    )
    world = World(plan)
    world.outcomes.copied = lambda *_: None  # the states differ on purpose
    world.script = Scenario(world, random).play
    return world.run()


def value_of(host):
    row = host.machine._cursor.execute("SELECT value FROM events WHERE key = ?", (KEY,)).fetchone()
    return row and row[0]


def has_right_copy(host):
    files = host.files.image().values()
    return value_of(host) == RIGHT or any(RIGHT in content for content in files if content)


class Scenario:
    def __init__(self, world, random):
        self._world = world
        self._random = random
        self._stage = Stage(world)
        self._hosts = list(world.nodes.values())
        self._stopped = []
        self._faulty = []
        self._had_right_copy = True

    async def play(self):
        world, random = self._world, self._random
        await self._prepare()
        self._flip()
        for host in self._hosts:
            if host.process and host not in self._faulty and random.random() < 0.2:
                self._stop(host)
        async with trio.open_nursery() as nursery:
            for host in self._faulty:
                nursery.start_soon(self._verify, host)
            for host in self._stopped:
                nursery.start_soon(self._start, host, random.choice((0, 0.1, 3, 16)))
        await trio.sleep(4)
        for _ in range(3):
            await self._follow_advice()
        if len(self._faulty) > 1:
            world.nursery.cancel_scope.cancel()
        elif facts := list(self._faulty[0].process.node.integrity.facts()):
            raise Violation("a running node repairs its files", facts[0].cause)

    async def _prepare(self):
        world, random = self._world, self._random
        leader = await self._stage.leader()
        await self._stage.until(lambda: leader.node.feature_level == features.SUPPORTED)
        await self._write(Put(KEY, RIGHT))
        await self._stage.until(lambda: all(value_of(host) for host in self._hosts))
        lagging = random.randint(0, (len(self._hosts) - 1) // 2)
        for process in random.sample([each for each in world.up if each is not leader], lagging):
            self._stop(process.host)
        for _ in range(random.choice((1, 5, 20))):
            await self._write(Put(b"other", bytes(300)))
        for process in world.up:
            if random.random() < 0.4:
                await process.order(process.node.take_snapshot)
        await trio.sleep(2.5)

    def _flip(self):
        world, random = self._world, self._random
        processes = random.sample(world.up, min(len(world.up), random.choice((1, 1, 1, 2, 3))))
        for position, process in enumerate(processes):
            self._faulty.append(process.host)
            flips.in_running_node(process, random)
            if random.random() < 0.8:
                wrong = bytearray(RIGHT)
                wrong[position] ^= 1
                update = "UPDATE events SET value = ? WHERE key = ?"
                process.machine._cursor.execute(update, (bytes(wrong), KEY))
                world.say(f"a bit flips in the state of {process.name}")
        self._had_right_copy = any(map(has_right_copy, self._hosts))

    async def _follow_advice(self):
        """Let the daily comparison happen, and reseed each node that reports a diverged state."""
        if (leader := self._world.leader()) is not None:
            leader.enter(leader.node._checks.mark_tables)
        await trio.sleep(2.5)
        self._check()
        for process in self._world.up:
            health = process.node.core.health
            # In a dispute, the administrator can only guess, and may guess wrong.
            if health.wrong_state or health.disputed_by:
                await self._reseed(process)
        for host in self._faulty:
            await self._verify(host)

    async def _reseed(self, process):
        before = value_of(process.host)
        with suppress(*EXPECTED_ERRORS):
            if process.leads:
                await process.order(process.node.transfer_leadership, None, timeout=TIMEOUT)
            reseeded = await process.order(process.node.reseed)
            self._world.count("reseeding")
            if before not in process.host.files.image().get(Path(reseeded.saved_in), b""):
                raise Violation("saved", f"{process.name} has discarded {before!r}")

    def _check(self):
        if self._had_right_copy and not any(map(has_right_copy, self._hosts)):
            raise Violation("last copy", "no state and no file has the right value any more")
        # With several faulty nodes, a dispute can lead the administrator to a wrong guess.
        if len(self._faulty) > 1:
            return
        if self._world.faults["repair without a comparison"]:
            self._check_verdicts()
            return
        for process in self._world.up:
            value = value_of(process.host)
            is_wrong = value != RIGHT or process.node.core.health.wrong_state
            if is_wrong and process.host not in self._faulty:
                raise Violation("no spread", f"{process.name} has {value!r}")

    def _check_verdicts(self):
        if self._world.faults["reseeding"]:
            return  # The administrator may have copied the wrong state.
        for process in self._world.up:
            if value_of(process.host) == RIGHT and process.node.core.health.wrong_state:
                raise Violation("no verdict", f"{process.name} is right, but outvoted")

    async def _verify(self, host):
        process = host.process
        if process is not None:
            await process.order(process.node.verify_log, _ignore_progress)
            if any(path.parent.name.startswith("set-aside") for path in _logs(host)):
                self._world.count("repair without a comparison")
            if process.node.core.health.disputed_by:
                self._world.count("dispute")

    async def _write(self, command):
        leader = await self._stage.leader()
        await leader.ask(partial(leader.node.propose, encode(command), uid=0, timeout=TIMEOUT))

    def _stop(self, host):
        host.is_left_out = True
        self._world.hosts.kill(host, power=False, what="is stopped")
        self._stopped.append(host)

    async def _start(self, host, delay_s):
        await trio.sleep(delay_s)
        host.is_left_out = False
        self._world.hosts.start(host)


def _logs(host):
    return [path for path in host.files.seen if path.suffix in {".seg", ".snap"}]


async def _ignore_progress(_done_bytes, _total_bytes):
    await trio.lowlevel.checkpoint()
