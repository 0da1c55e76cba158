"""`raftctl doctor`, and how `status` and its check use the daemon's findings."""

import json
import sys

import pytest

from tests.support import canned
from tests.support.fake_daemon import SILENCE

JOB = canned.finding("job-failed", "a\x1b[2J", "it failed", command="journalctl", host="node2")
DOWN = canned.finding("service-down", "web.service", "runs nowhere", command="raftctl units")
BLIND = canned.finding("not-ready", "node1", "cannot serve clients", command="raftctl doctor")


@pytest.mark.parametrize(
    ("found", "code", "words"),
    [
        ([], 0, "No findings on node1, node2, node3.\n"),
        ([JOB], 1, "  it failed\n  Next, on node2: journalctl\n"),
        ([DOWN, JOB], 2, "CRITICAL service-down web.service\n"),
        ([JOB, BLIND], 3, "\nThe state of services and jobs is unknown. "),
        ([DOWN, BLIND], 2, "WARNING not-ready node1 (blocks a reboot of this host)\n"),
    ],
)
def test_doctor_and_status_report_the_same_findings(daemon, raftctl, found, code, words):
    daemon.answers["GetStatus"] = {"status": canned.healthy() | {"findings": found}}
    shown = [raftctl("doctor"), raftctl("status", "--check"), raftctl("status")]
    assert [each.code for each in shown] == [code, code, 0]
    assert words in shown[0].text
    for each in shown:
        assert "\x1b" not in each.text
        assert not found or found[0]["cause"] in each.text
    assert json.loads(raftctl("doctor", "-o", "json").out)["findings"] == found


def codes(raftctl, *words, timeout="20"):
    result = raftctl("--timeout", timeout, "doctor", "-o", "json", *words)
    assert result.code == 2
    return [each["code"] for each in json.loads(result.out)["findings"]]


def test_a_finding_about_a_service_includes_its_last_errors(daemon, raftctl, monkeypatch):
    monkeypatch.setattr("raftd.ha.systemd.services.last_errors", lambda unit: [unit, "crashed"])
    daemon.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [DOWN, JOB]}}
    cause = "runs nowhere. Its last log lines on node1: web.service | crashed"
    found = json.loads(raftctl("doctor", "-o", "json").out)["findings"]
    assert found == [DOWN | {"cause": cause}, JOB]


def test_a_frozen_node_is_reported_as_silent(daemon, raftctl):
    daemon.answers["GetStatus"] = SILENCE
    assert codes(raftctl, "--config", "node1.toml", timeout="0.5") == ["node-silent"]


@pytest.mark.system
def test_without_a_daemon_it_checks_the_files(raftctl, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", [sys.executable])
    assert raftctl("doctor").code == 3
    file, data = tmp_path / "etc/node1.toml", tmp_path / "my data"
    file.parent.mkdir()
    file.write_text("priority = [")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    assert codes(raftctl) == ["config-invalid", "node-down"]
    file.write_text(f'data_dir = "{data}"\nsocket = "/run/s"\n[members]\nnode1 = "ipc:///run/p"')
    (data / "wal").mkdir(parents=True)
    (data / "wal/junk").touch()
    assert codes(raftctl) == ["data-damaged", "node-down"]
    monkeypatch.setattr("os.geteuid", lambda: 4242)
    assert codes(raftctl) == ["not-checked", "node-down"]


@pytest.mark.system
def test_the_data_is_not_locked_while_the_state_of_its_unit_is_unknown(
    raftctl, tmp_path, monkeypatch
):
    monkeypatch.setattr(sys, "argv", [sys.executable])
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("raftd.ha.systemd.services._BOOTED", "/")
    (tmp_path / "bin/systemctl").unlink()
    (tmp_path / "bin/systemctl").symlink_to("/bin/false")
    file, data = tmp_path / "etc/node1.toml", tmp_path / "data"
    file.parent.mkdir()
    file.write_text(f'data_dir = "{data}"\nsocket = "/run/s"\n[members]\nnode1 = "ipc:///run/p"')
    (data / "wal").mkdir(parents=True)
    (data / "wal/junk").touch()
    assert codes(raftctl) == ["not-checked", "node-down"]


@pytest.mark.system
def test_a_refused_join_leaves_no_corrupt_data(raftctl, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", [sys.executable])
    monkeypatch.setattr("os.geteuid", lambda: 0)
    file, data = tmp_path / "etc/node1.toml", tmp_path / "data"
    file.parent.mkdir()
    file.write_text(f'data_dir = "{data}"\nsocket = "/run/s"\n[members]\nnode1 = ""')
    data.mkdir()
    (data / "lock").touch()
    (data / "keys").touch()
    (finding,) = json.loads(raftctl("doctor", "-o", "json").out)["findings"]
    assert (finding["code"], finding["command"]) == ("node-down", "raftd join --help")
