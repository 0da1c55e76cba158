"""`raftd join` and the script of `raftctl setup` restore a reinstalled host."""

from __future__ import annotations

import re

import pytest

_WORKLOADS = r"""
cd /etc/systemd/system
printf '[Service]\nExecStart=sleep 1d\n' >app.service
printf '[Service]\nType=oneshot\nExecStart=touch /run/dumped\n' >dump.service
printf '[Timer]\nOnCalendar=yearly\n[Install]\nWantedBy=timers.target\n' >dump.timer
raftctl once --install dump.service --every 1d
systemctl enable --now dump.timer raftd-reboot.timer raftd-backup@node1.timer
raftctl units add app --check-command /usr/local/bin/check
raftctl units add 192.0.2.10/24
"""
_CHECK = "cp /bin/true /usr/local/bin/check"


@pytest.mark.long
def test_the_script_restores_a_reinstalled_host(hosts, shared, tmp_path):
    hosts.form_cluster("--tokens")
    one = hosts["node1"]
    one.until("raftctl status | grep 'any one node'")
    one.sh(_CHECK + _WORKLOADS)
    script = one.sh("raftctl setup")
    hosts["node3"].sh(_CHECK)
    hosts["node3"].run("sh", text=script)
    one.until("raftctl kv get raftd/sets/app.service/hosts/node3")
    with hosts.reinstalled("node3", shared, tmp_path / "new.log") as new:
        one.until("raftctl members remove node3")
        (token,) = re.findall(r"raftd1_\S+", one.sh("raftctl members add node3 192.0.2.3"))
        new.run("raftd", "join", text=token)
        lacking = one.until("raftctl status --check | grep 'node3.*the host lacks'")
        assert all(name in lacking for name in ("app.service", "192.0.2.10", "the job dump"))
        refused = new.run("sh", text=script, check=False)
        assert (refused.returncode, "/usr/local/bin/check" in refused.stderr) == (6, True)
        assert "begin_set app" not in new.sh("raftctl setup")

        new.sh(_CHECK)
        new.run("sh", text=script)
        assert "Nothing was changed" in new.run("sh", text=script).stdout
        assert new.sh("raftctl setup") == script
        one.until("! raftctl doctor | grep setup-missing")
        new.sh("systemctl is-active raftd-backup@node3.timer")
        for unit in ("app", "raftd-address@192.0.2.10-24"):
            new.until(f"raftctl units move {unit} node3")
        new.sh("systemctl start dump.service && test -e /run/dumped")

        one.sh("raftctl units set 192.0.2.10 --check http://192.0.2.1:8008/primary")
        refused = new.run("sh", text=one.sh("raftctl setup"), check=False)
        assert refused.returncode == 6
        assert "contains 192.0.2.1, which is the source host's" in refused.stderr
        assert "is different on this host" in refused.stderr
        assert new.sh("raftctl setup") == script
