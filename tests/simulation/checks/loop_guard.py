"""`GuardedMachine` checks that the event loop stays out of SQLite while direct leases exist."""

from raftd.state_machine.kv import queries
from tests.simulation.simulator.violation import Violation

_IN_MEMORY = {"knows", "describe", "wants_checkpoint", "interrupt"}
_DIRECT_LEASES = queries.encode(queries.DirectLeases())


class GuardedMachine:
    """The state machine as its node sees it. Any other method counts as a disk access."""

    def __init__(self, process):
        self._process = process
        self._checked = None

    def __getattr__(self, name):
        found = getattr(self._process.machine, name)
        if not callable(found) or name in _IN_MEMORY:
            return found

        def call(*arguments, **options):
            if not self._process.is_in_thread:
                self._check(name)
            return found(*arguments, **options)

        call.__name__ = name
        return call

    def _check(self, name):
        process, machine = self._process, self._process.machine
        if self._checked == machine.last_applied or process.node.feature_level < 4:
            return
        self._checked = machine.last_applied
        if queries.decode_answer(machine.read(_DIRECT_LEASES)).leases:
            with process.world.judging:
                raise Violation("the loop waits for no disk", f"{process.name} calls {name}")
