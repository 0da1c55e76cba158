"""A `Runner` on a fake host, whose systemd is a list of facts: see unit_graph.py."""

from types import SimpleNamespace

from raftd.ha.agent import start_blockers
from raftd.ha.base.background import Background
from raftd.ha.local import runner
from tests.raftd.ha.agent.elections_host import FakeFiles, FakeWorker
from tests.raftd.ha.unit_graph import APP, graph


class Systemd:
    """In place of Systemctl. `calls` has the verb and the last word of each."""

    def __init__(self, facts):
        self.facts, self.calls = set(facts), []

    def show(self, names, wait):
        self.calls.append(("show", names[-1]))
        found = graph(*self.facts)
        failed = {name for name in names if f"{name} has failed" in self.facts}
        return [found[n]._replace(state="failed") if n in failed else found[n] for n in names]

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
