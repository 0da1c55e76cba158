"""The findings about failed agents and about processes that use old libraries."""

from __future__ import annotations

import pytest

from raftd.findings import ordered
from raftd.node.diagnosis import units
from raftd.node.diagnosis.examination import finding_of

AGENT = "raftd-elect@web.service"


def examine(node, now):
    return [finding_of(fact, node) for fact in units.examine(node, now)]


def link(path, target):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(units, "ROOT", tmp_path)
    for node in "abc":
        link(tmp_path / f"run/systemd/units/invocation:raftd@{node}.service", "first")
    (tmp_path / "run/raftd-elect").mkdir()
    return tmp_path


def test_one_finding_has_the_reasons_of_all_hosts_whose_agent_is_enabled(root):
    note = root / f"run/raftd-elect/{AGENT}.failed"
    note.write_text("6\nit is masked\n")
    assert examine("a", 0) == []
    link(root / "etc/systemd/system/raftd.target.wants" / AGENT, "/nowhere")
    assert examine("not-a-service", 0) == []
    found = examine("c", 0) + examine("b", 0)
    note.write_text("1\nruns here since noon\n")
    (merged,) = ordered(units.merged(found + examine("a", 0)), "a")
    assert (merged.code, merged.subject, merged.host) == ("agent-failed", "web.service", "a")
    reasons = "on a: exited with status 1; on b, c: it is masked"
    assert merged.cause == f"the agent has failed {reasons}"


@pytest.mark.parametrize(("status", "age_s", "count"), [(6, 1, 0), (1, 1, 1), (1, 60, 0)])
def test_a_running_agent_is_reported_only_while_it_keeps_crashing(root, status, age_s, count):
    note = root / f"run/raftd-elect/{AGENT}.failed"
    note.write_text(f"{status}\n\n")
    link(root / "etc/systemd/system/raftd.target.wants" / AGENT, "/nowhere")
    link(root / f"run/systemd/units/invocation:{AGENT}", "second")
    assert len(examine("a", note.stat().st_mtime + age_s)) == count


def test_old_libraries_are_reported_until_the_unit_has_restarted(root):
    fence = "raftd-fence@softdog.service"
    link(root / f"run/systemd/units/invocation:{fence}", "first")
    for unit in (fence, "raftd@a.service", "raftd-address@stopped.service"):
        link(root / "run/raftd-outdated" / unit, "first")
    steps = f"raftctl drain --strict && systemctl restart {fence} && raftctl undrain"
    for unit, command in ((fence, steps), ("raftd@a.service", "raftctl restart")):
        (found,) = examine("a", 0)
        assert (found.command, unit in found.cause) == (command, True)
        link(root / f"run/systemd/units/invocation:{unit}", "second")
    assert examine("a", 0) == []
