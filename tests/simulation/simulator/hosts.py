"""How nodes start, end, die and come back, and what the operator does about it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING

from raftd.node.start import open_data
from raftd.storage.disk import (
    DirectoryDamaged,
    DirectoryMismatch,
    DiskFull,
    StorageFailed,
)
from tests.raftd.storage.simulation import DATA, Crashed
from tests.simulation.scenarios.keys import SimulatedKeyStore
from tests.simulation.simulator.host import Host
from tests.simulation.simulator.machine import Machine
from tests.simulation.simulator.process import Process, WatchedDisk
from tests.simulation.simulator.threads import Killed
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.world import World

CLUSTER_ID = b"simulated 123456"


class Hosts:
    def __init__(self, world: World) -> None:
        self._world = world

    def start(self, host: Host) -> None:
        """The operator, or systemd, starts the node, unless it runs."""
        if self._world.nodes[host.name] is not host or host.process is not None or host.is_left_out:
            return
        if host.is_unwinding:
            self._world.after(0.01, self.start, host)
            return
        host.lives += 1
        host.files = host.files.killed()
        try:
            disk, machine = self._open(host)
        except Crashed as crash:
            self._after_crash(host, crash)
        except (DiskFull, StorageFailed) as error:
            self._world.say(f"{host.name} does not start: {error}")
            self._down(host)
        except (DirectoryDamaged, DirectoryMismatch) as error:
            self._damaged(host, str(error))
        else:
            self._world.nursery.start_soon(Process(self._world, host, disk, machine).run)

    def _open(self, host: Host) -> tuple[WatchedDisk, Machine]:
        machine = host.machine or Machine(host.files)
        machine.files = host.files
        before = machine.last_applied
        # Nothing is closed after a failure: the process is dead, and `host` keeps the state.
        disk, _ = open_data(partial(self._open_disk, host, machine), lambda: machine, ExitStack())
        if machine.last_applied != before:
            self._world.outcomes.copied(host.name, machine)
        return disk, machine

    def _open_disk(self, host, machine, last_applied):
        world = self._world
        disk = WatchedDisk.open(
            DATA,
            name=host.name,
            cluster_id=CLUSTER_ID,
            initial=host.initial,
            membership_index=host.membership_index,
            segment_bytes=world.plan.segment_bytes,
            tail_bytes=world.plan.settings.tail_bytes,
            last_applied=last_applied,
            files=host.files,
        )
        assert isinstance(disk, WatchedDisk)
        _check_snapshot(host, disk)
        host.keys = SimulatedKeyStore(host)
        if world.plan.tls:
            host.keys.load()
        disk.durable = host.durable
        host.machine = machine
        world.say(f"{host.name} begins life {disk.identity.starts}; {' '.join(disk.notes)}")
        world.checker.recovers(host, disk.recovered)
        host.durable.accept(disk.recovered, list(disk.recovered.configurations))
        return disk

    # ---- ends

    def kill(self, host: Host, *, power: bool, what: str) -> None:
        """The process ends here and now; with `power`, what was not synced is in doubt."""
        if host.process is not None:
            self._world.checker.ends(host.process)
            host.process.die()
            if not power:
                self._world.network.close_connections(host.name)
        host.files.dead = True
        if power:
            host.files.lose_power()
            if host.random.random() < 0.3:
                host.machine = None  # it is damaged
            elif host.machine is not None:
                host.machine.lose_power(host.random)
        self._world.say(f"{host.name} {what}")
        self._down(host)

    def crashed(self, process: Process, crash: Crashed) -> None:
        """It died inside a disk operation."""
        if not process.is_dead:
            self._after_crash(process.host, crash)

    def _after_crash(self, host: Host, crash: Crashed) -> None:
        self._world.count("crash in disk operation")
        power = self._world.random.random() < 0.6
        what = f"{'loses power' if power else 'is killed'} in a disk operation: {crash}"
        self.kill(host, power=power, what=what)

    def ended(self, process: Process, error: BaseException | None) -> None:
        """The node has ended by itself, or because it was told to."""
        causes = [each for each in _causes(error) if not isinstance(each, Killed)]
        strange = [
            each for each in causes if not isinstance(each, StorageFailed | DirectoryDamaged)
        ]
        if strange or not (causes or process.is_ending):
            self._world.fail(strange[0] if strange else AssertionError("it ended without a reason"))
        elif not causes:
            self._close(process)
        elif isinstance(causes[0], DirectoryDamaged):
            self._damaged(process.host, str(causes[0]))
        else:
            self._exited(process.host, str(causes[0]))

    def _close(self, process: Process) -> None:
        """The end of a clean end."""
        host = process.host
        try:
            process.disk.close(clean=True)
        except (DiskFull, StorageFailed) as error:
            self._world.say(f"{host.name} cannot say that it ends: {error}")
        except Crashed as crash:
            self._after_crash(host, crash)
            return
        self.kill(host, power=False, what="has ended cleanly")

    def _exited(self, host: Host, why: str) -> None:
        """It says that its disk failed."""
        if host.files.room is not None:
            self._world.count("exit because of a full disk")
        elif not {"fsync error", "write error"} & set(host.files.happened):
            raise Violation("no exit without a fault", f"{host.name}: {why}")
        self.kill(host, power=self._world.random.random() < 0.2, what=f"exits: {why}")

    def _down(self, host: Host) -> None:
        for happened in host.files.happened:
            self._world.count(happened)
        host.files.happened.clear()
        delay = self._world.random.expovariate(1.0 / self._world.plan.settings.election_timeout[1])
        self._world.after(0.2 if self._world.healed else delay, self.start, host)

    # ---- damage

    def _damaged(self, host: Host, why: str) -> None:
        """It refuses its directory. The operator leaves it out, or wipes it in vain."""
        world = self._world
        if not host.rotten:
            raise Violation("damage is no false alarm", f"{host.name}: {why}")
        world.count("bit rot detected")
        self.kill(host, power=False, what=f"is damaged: {why}")
        if world.random.random() < 0.5 or not self._everybody_met(host):
            host.excluded, host.is_left_out = "damaged", True
            return
        # Another node under the old name. What the old one had promised still counts as kept:
        # others may rely on it.
        wiped = Host(host.name, f"{world.plan.seed} wiped", world.initial, host.disk_latency)
        wiped.excluded = host.excluded = "wiped"
        wiped.rotten = True
        world.nodes[host.name] = wiped
        world.after(world.plan.settings.election_timeout[1], self.start, wiped)
        world.say(f"{host.name} is wiped")
        world.count("wiped")

    def _everybody_met(self, host: Host) -> bool:
        """Only who has met a node refuses one that comes back with an empty disk."""
        others = [each for each in self._world.nodes.values() if each is not host]
        return all(
            host.name in (each.met if each.process is None else each.process.disk.known_peers)
            for each in others
        )


def _check_snapshot(host: Host, disk: WatchedDisk) -> None:
    if disk.snapshot_file is None:
        return
    content = host.files.seen[disk.snapshot_file].content
    if hashlib.sha256(content).hexdigest() != disk.snapshot.checksum:
        raise Violation("durable state", f"{host.name} starts with a corrupt snapshot")


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _causes(each)
    elif error is not None:
        yield error
