"""Breaks things, at the rates of the plan, and mends them again after a while."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING

from tests.raftd.storage.simulation import SimulatedFiles
from tests.simulation.simulator import flips
from tests.simulation.simulator.coincidences import Coincidences
from tests.simulation.simulator.host import Host

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World


class Nemesis:
    def __init__(self, world: World) -> None:
        self._world = world
        self._random = world.random
        self._timeout = world.plan.settings.election_timeout[1]
        self.coincidences = Coincidences(world, self)
        self._kinds: dict[str, Callable[[], None]] = {
            "one-way cut": self._one_way_cut,
            "partition": self._partition,
            "isolation": self._isolation,
            "false exit": self._false_exit,
            "pause": self._pause,
            "frozen leader": self._freeze_leader,
            "kill": self._kill,
            "power loss": self._power_loss,
            "crash in disk operation": self._crash_in_disk_operation,
            "clean restart": self._clean_restart,
            "fsync error": self._fsync_error,
            "write error": self._write_error,
            "disk full": self._disk_full,
            "slow disk": self._slow_disk,
            "bit rot": self._bit_rot,
            "clock rate": self._clock_rate,
            **world.operators.kinds,
            **self.coincidences.kinds,
        }

    def start(self) -> None:
        for kind, action in self._kinds.items():
            rate = self._world.plan.rates.get(kind)
            if rate is not None:
                self._world.after(self._random.expovariate(1.0 / rate), self._act, action, rate)

    def _act(self, action: Callable[[], None], rate: float) -> None:
        if self._world.healed:
            return
        action()
        self._world.after(self._random.expovariate(1.0 / rate), self._act, action, rate)

    def _a_while(self) -> float:
        """From a fraction of an election timeout to several."""
        return self._timeout * self._random.choice((0.1, 0.5, 1.5, 4.0)) * self._random.random()

    def victim(self) -> Host:
        """Often the leader: that is where it hurts."""
        leader = self._world.leader()
        if leader is not None and self._random.random() < 0.5:
            return leader.host
        return self._random.choice(list(self._world.nodes.values()))

    def later(self, action: Callable[[], None], seconds: float | None = None) -> None:
        delay = self._a_while() if seconds is None else seconds
        self._world.after(delay, self._mend, action)

    def _mend(self, action: Callable[[], None]) -> None:
        """Unless the faults have stopped, and everything was mended."""
        if not self._world.healed:
            action()

    # ---- the network

    def cut(self, kind: str, pairs: list[tuple[str, str]], seconds: float | None = None) -> None:
        """Mostly it takes the place of the cut before: with several a cluster does nothing."""
        world = self._world
        world.count(kind)
        world.say(f"{kind}: {', '.join(f'{one} to {other}' for one, other in pairs)}")
        if self._random.random() < 0.8:
            world.network.cut.clear()
        world.network.cut.update(pairs)

        def heal() -> None:
            world.network.cut.difference_update(pairs)
            world.say(f"{kind} of {pairs[0][0]} to {pairs[0][1]} ends")

        self.later(heal, seconds)

    def _one_way_cut(self) -> None:
        victim = self.victim().name
        others = [name for name in self._world.nodes if name != victim]
        some = others if self._random.random() < 0.5 else [self._random.choice(others)]
        if self._random.random() < 0.5:
            self.cut("one-way cut", [(victim, other) for other in some])
        else:
            self.cut("one-way cut", [(other, victim) for other in some])

    def _partition(self) -> None:
        names = list(self._world.nodes)
        self._random.shuffle(names)
        middle = self._random.randrange(1, len(names))
        self._split(names[:middle], names[middle:], "partition")

    def _isolation(self) -> None:
        victim = self.victim().name
        others = [name for name in self._world.nodes if name != victim]
        self._split([victim], others, "isolation")

    def _split(self, one: list[str], other: list[str], kind: str) -> None:
        pairs = [(a, b) for a in one for b in other]
        self.cut(kind, pairs + [(b, a) for a, b in pairs])

    def _false_exit(self) -> None:
        """A firewall resets the connections of some nodes to the victim, and rejects new ones."""
        victim = self.victim().name
        for process in self._world.up:
            if process.name != victim and self._random.random() < 0.7:
                self._world.count("false exit")
                self._world.say(f"{process.name} is told that {victim} has exited")
                process.enter(process.port.report_exit, victim)

    # ---- processes

    def _pause(self) -> None:
        self.pause(self.victim().process)

    def _freeze_leader(self) -> None:
        """Until another one has been elected, and has ended the leases of its clients."""
        seconds = self._timeout * self._random.uniform(2.0, 5.0) + self._world.plan.longest_lease
        self.pause(self._world.leader(), seconds, "frozen leader")

    def pause(
        self, process: Process | None, seconds: float | None = None, kind: str = "pause"
    ) -> None:
        """For so long, or for a while."""
        if process is None or process.is_stopped or process.is_ending:
            return
        self._world.count(kind)
        self._world.say(f"{process.name} is stopped")
        process.stop()

        def resume() -> None:
            if not process.is_dead and process.is_stopped:
                self._world.say(f"{process.name} continues")
                process.resume()

        self.later(resume, seconds)

    def _kill(self) -> None:
        for host in self._victims():
            self._world.count("kill")
            self._world.hosts.kill(host, power=False, what="is killed")

    def _power_loss(self) -> None:
        for host in self._victims():
            self._world.count("power loss")
            self._world.hosts.kill(host, power=True, what="loses power")

    def _victims(self) -> list[Host]:
        """Mostly one; at times everything stands in the same rack."""
        hosts = list(self._world.nodes.values()) if self._random.random() < 0.15 else []
        return [host for host in hosts or [self.victim()] if host.process is not None]

    def _clean_restart(self) -> None:
        process = self.victim().process
        if process is None or process.is_stopped or process.is_ending:
            return
        self._world.count("clean restart")
        if self._random.random() < 0.5:
            process.end()
        else:
            self.stop_as_planned(process)

    def stop_as_planned(self, process: Process) -> None:
        """Its sessions get the grace period, and it transfers leadership. systemd restarts it."""
        self._world.count("planned stop")
        self._world.say(f"{process.name} is told to stop")
        process.order(process.prepare_to_end).when_done(lambda _: process.end())

    def _clock_rate(self) -> None:
        self.run_clock(self.victim(), self._random.choice((0.5, 0.9, 0.99, 1.01, 1.1, 2.0)))

    def run_clock(self, host: Host, rate: float) -> None:
        self._world.count("clock rate")
        self._world.say(f"the clock of {host.name} runs {rate} times as fast")
        host.clock.set_rate(self._world.now, rate)
        if host.process is not None:
            host.process.clock_changed()

    # ---- disks

    def _crash_in_disk_operation(self) -> None:
        """Soon, or in the next start."""
        files = self.victim().files
        if files.crash_in is None:
            files.crash_in = self._random.choice((1, 2, 3, 5, 8, 15, 30))

    def _fsync_error(self) -> None:
        self.victim().files.failing_syncs += 1

    def _write_error(self) -> None:
        self.victim().files.failing_writes += 1

    def _disk_full(self) -> None:
        host = self.victim()
        files = host.files
        if files.capacity is not None:
            return
        files.capacity = files.used() + self._random.choice((0, 0, self._random.randrange(5000)))
        if self._random.random() < 0.3:
            files.room = self._random.choice((0, self._random.randrange(3000)))
        self._world.say(f"the disk of {host.name} is full")

        def free() -> None:
            host.files.capacity = host.files.room = None
            self._world.say(f"the disk of {host.name} has space again")

        self.later(free)

    def _slow_disk(self) -> None:
        self.slow_down(self.victim())

    def slow_down(self, host: Host, seconds: float | None = None) -> None:
        """Its disk, for so long, or for a while."""
        host.slow_disk = self._timeout * self._random.choice((0.2, 1.0, 3.0))
        self._world.count("slow disk")
        self._world.say(f"the disk of {host.name} is slow")

        def mend() -> None:
            host.slow_disk = 0.0

        self.later(mend, seconds)

    def _bit_rot(self) -> None:
        """Flip a bit on a host that is running or off. At most a minority is ever affected."""
        world = self._world
        host = self.victim()
        broken = [each.name for each in world.nodes.values() if each.rotten]
        if host.rotten or len(broken) >= (len(world.nodes) - 1) // 2 or not host.lives:
            return
        world.count("bit rot")
        is_running = host.process is not None and self._random.random() < 0.6
        if is_running and flips.in_running_node(host.process, self._random):
            return
        world.hosts.kill(host, power=True, what="loses power")
        host.machine = None  # made anew at the next start, from what may be broken
        host.rotten = True
        world.say(f"a bit flips in {_flip_a_bit(host.files, self._random)}")


def _flip_a_bit(files: SimulatedFiles, random: Random) -> str:
    """Often in what the log got last, or in a snapshot; says where."""
    paths = [path for path, inode in sorted(files.seen.items()) if inode.content]
    if not paths:
        return "nothing"
    logs = [path for path in paths if path.suffix == ".seg"]
    snapshots = [path for path in paths if path.suffix == ".snap"]
    kind = random.random()
    if kind < 0.3 and logs:
        path = logs[-1]
    else:
        path = random.choice(snapshots if kind < 0.6 and snapshots else paths)
    content = files.seen[path].content
    written = [at for at, byte in enumerate(content) if byte]
    if kind < 0.3 and written:
        offset = random.choice(written[-100:])
    elif written and random.random() < 0.8:
        offset = random.choice(written)
    else:
        offset = random.randrange(len(content))
    files.flip(path, offset, random.randrange(8))
    return f"{path}, byte {offset}"
