"""A `Runner` on a fake host, whose systemd is a list of facts: see unit_graph.py."""

from types import SimpleNamespace

from raftd.ha.agent import start_blockers
from raftd.ha.base.background import Background
from raftd.ha.local import runner
from raftd.ha.local.disk_processes import DiskMounts
from tests.raftd.ha.agent.elections_host import FakeFiles, FakeProbe, FakeWorker
from tests.raftd.ha.unit_graph import APP, graph


class Systemd:
    """In place of Systemctl. `calls` has the verb and the last word of each."""

    def __init__(self, facts):
        self.facts, self.calls = set(facts), []
        self.properties = {}
        """These override the facts, so a unit that is active here does not stop."""

    def show(self, names, wait):
        self.calls.append(("show", names[-1]))
        found = graph(*self.facts)
        failed = {name for name in names if f"{name} has failed" in self.facts}
        units = [found[n]._replace(state="failed") if n in failed else found[n] for n in names]
        return [unit._replace(**self.properties.get(unit.id, {})) for unit in units]

    def query(self, wait, *words):
        return self.run(wait, *words)

    def run(self, wait, *words):
        self.calls.append((words[0], words[-1]))
        self.facts -= {f"{name} is active" for name in words if words[0] == "stop"}
        return f"ExecStart={{ path=/bin/{words[-1]} ; argv[]=x ; ignore_errors=no ; }}"


def nothing(*_):
    return []


def find_set(monkeypatch, systemd, *, fences=False):
    """Returns the runner and its obstacles. The host has only the elected unit's program."""
    for module in (runner, start_blockers):
        monkeypatch.setattr(module, "Systemctl", lambda _: systemd)
    files = FakeFiles(SimpleNamespace(elected=APP, agent=None, process=None))
    files.hints = dict
    files.is_missing = lambda program, _: program != f"/bin/{APP}"
    host = SimpleNamespace(now=float, processes=nothing, escaped=nothing, forget=nothing)
    host.etc = host.programs = Background(float, FakeWorker())
    host.may_be_populated = nothing
    host.link_problem = lambda unit: f"{unit} has no link"
    host.load_spared, host.script = lambda _: {}, lambda _: ""
    running = runner.Runner(APP, host, files, fences=fences)
    running.refresh(nothing)
    queue = SimpleNamespace(unit=APP, page=lambda _: SimpleNamespace(items=()))
    return running, start_blockers.StartBlockers(running, queue, host, files)


class SetHost(Systemd):
    """systemd, the kernel and the files of a host. Each unit's control group has the unit's name.

    `actions` lists what the runner and the stopper have changed."""

    def __init__(self, monkeypatch, *facts):
        super().__init__(facts)
        monkeypatch.setattr(runner, "Systemctl", lambda _: self)
        self.actions = []
        self.time = 100.0
        self.must_exit = False
        self.pids = {}
        """The processes in each control group."""
        self.escaped_pids = {}
        self.invocations = {}
        """The invocation ID of a running unit, if it is not the default."""
        self.mounted = DiskMounts()
        self.during_run = nothing
        """Called with `wait` while systemctl runs."""
        self.etc = Background(self.now, FakeWorker())
        self.files = FakeFiles(SimpleNamespace(elected=APP, agent=None, process=None))
        self.files.hints = dict
        self.files.started = self._started
        self.files.invocation = self._invocation
        self.forget = self.report_status = self.log = self.save_spared = nothing

    def find_set(self, *, fences=False):
        """Return a new agent process's runner."""
        found = runner.Runner(APP, self, self.files, fences=fences)
        found.refresh(nothing)
        self.actions.clear()
        return found

    def _started(self):
        names = [fact.split()[0] for fact in self.facts if fact.endswith(" is active")]
        return set(names)

    def _invocation(self, unit):
        return self.invocations.get(unit, "first") if unit in self._started() else ""

    def show(self, names, wait):
        return [unit._replace(group=unit.group or unit.id) for unit in super().show(names, wait)]

    def run(self, wait, *words):
        self.actions.append(" ".join(word for word in words if word != "--"))
        self.during_run(wait)
        return super().run(wait, *words)

    def now(self):
        return self.time

    def monotonic(self):
        return self.time - 50

    def processes(self, group):
        return self.pids.get(group, [])

    def may_be_populated(self, group):
        return bool(self.processes(group))

    def is_empty(self, _unit, group):
        return not self.processes(group)

    def escaped(self, unit, _group, named=()):
        return self.escaped_pids.get(unit, [])

    def load_spared(self, _name):
        return {}

    def mounts_of(self, _source):
        return self.mounted

    def kill(self, unit, group):
        self.actions.append(f"kill {unit}")
        self.pids.pop(group, None)
        self.escaped_pids.pop(unit, None)

    def kill_except_groups(self, group, kept):
        self.actions.append(f"kill {group} except {kept}")

    def kill_except_stop_commands(self, unit, _group, own_pids, _timeout_s, *, was_empty):
        self.actions.append(f"kill {own_pids} of {unit}")

    def seal(self, group, *, is_sealed):
        self.actions.append(f"{'seal' if is_sealed else 'unseal'} {group}")

    def remove_address(self, unit, _group):
        self.actions.append(f"remove {unit}")
        return True

    def clear_disk(self, _source, directory, _set_directories):
        self.actions.append(f"clear {directory}")
        return FakeProbe(0)
