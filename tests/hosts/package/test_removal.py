"""Removing the package neither ends the quorum nor exposes a disk that another host uses."""

import pytest

from tests.hosts.package.sets import SLEEPS, active, install

UNITS = "/etc/systemd/system"
STATE = f"""
systemctl show -P InvocationID raftd@node2 raftd-reboot.timer
find {UNITS} /var/lib/raftd -maxdepth 2 | sort
"""
DATABASE = {
    "check.service": "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\n"
    "RemainAfterExit=yes\nExecStart=true\n",
    "srv-db.mount": "[Unit]\nRequires=check.service\nAfter=check.service\n"
    "[Mount]\nWhat=tmpfs\nWhere=/srv/db\nType=tmpfs\n",
    "db.service": f"[Unit]\nRequiresMountsFor=/srv/db\n{SLEEPS}",
    "dump.service": f"[Unit]\nRequiresMountsFor=/srv/db\n{SLEEPS}",
}


def test_a_voter_that_the_quorum_needs_can_be_upgraded_but_not_removed(three_hosts):
    first, second, third = three_hosts.values()
    first.until("raftctl status | grep 'any one node'")
    second.sh("systemctl enable --now raftd-reboot.timer")
    before = second.sh(STATE)
    third.sh("systemctl stop raftd@node3")
    for command in ("dpkg --purge raftd", "apt-get remove --yes raftd", "apt-get purge -y raftd"):
        refused = second.run(*command.split(), check=False)
        assert refused.returncode != 0
        assert "`systemctl stop raftd@node2`" in refused.stdout + refused.stderr
        assert second.sh(STATE) == before
    assert second.sh("dpkg-query -W -f '${db:Status-Status}' raftd") == "installed"
    second.sh("apt-get install --yes /shared/python3-raftd.deb /shared/next.deb")
    assert second.sh(STATE) == before
    first.until("raftctl kv put a 1")

    third.sh("systemctl start raftd@node3")
    second.until("raftctl status | grep 'any one node'")
    second.sh("dpkg --purge raftd")
    first.until("raftctl kv put a 2")

    assert third.run("dpkg", "--remove", "raftd", check=False).returncode != 0
    third.sh("systemctl stop raftd@node3; dpkg --remove raftd")


@pytest.mark.long
def test_a_needed_node_that_does_not_respond_does_not_block_the_removal(cluster):
    cluster.sh(f"mkdir {UNITS}/raftd@.service.d")
    cluster.write(f"{UNITS}/raftd@.service.d/patient.conf", "[Service]\nWatchdogSec=0\n")
    cluster.sh("systemctl daemon-reload; systemctl stop raftd@node3")
    cluster.sh("systemctl restart raftd@node1 raftd@node2")
    cluster.until("raftctl --node node1 kv put a 1")
    assert cluster.run("dpkg", "--remove", "raftd", check=False).returncode != 0
    cluster.sh("systemctl kill --signal=STOP raftd@node1 raftd@node2; dpkg --remove raftd")
    assert active(cluster, "raftd@node1", "raftd@node2") == []


def test_the_storage_of_a_set_stays_guarded_without_the_package(host):
    def started_units():
        host.sh("systemctl start dump db srv-db.mount check || true")
        return active(host, *DATABASE)

    install(host, DATABASE)
    host.until("raftctl kv put up 1")
    host.sh("systemctl enable --now raftd-elect@db")
    host.until("systemctl is-active db && grep dump /etc/raftd/elected/db.service.users")
    assert "db.service and its mounts cannot start" in host.sh("dpkg --remove raftd")
    assert started_units() == []

    host.sh(f"dpkg -i /shared/raftd.deb; ! ls {UNITS}/*.d/raftd-removed-*")
    host.sh("systemctl start raftd@node1 raftd-elect@db")
    host.until("systemctl is-active db")
    said = host.sh("dpkg --purge raftd")
    host.run("systemctl", "reboot", check=False)
    host.wait_for_reboot()
    assert started_units() == []

    release, _, reload = said.partition("release them with")[2].split("`")[1:4]
    host.sh(f"{release}; {reload}")
    assert started_units() == list(DATABASE)


def test_an_upgrade_makes_only_generated_settings_private(host):
    install(host, {"app.service": SLEEPS, "edited.service": SLEEPS})
    host.until("raftctl kv put up 1")
    host.sh("raftctl units add app --ttl 20; raftctl units add edited --ttl 20")
    host.sh("""cd /etc/raftd/units
        echo '# mine' >>edited.toml
        echo 'ttl = 20' >own.toml
        cp app.toml /root/target; ln -s /root/target link.toml
        chmod 644 *.toml""")
    host.sh("dpkg -i /shared/next.deb")
    modes = host.sh("cd /etc/raftd/units; stat -Lc '%n %a' *.toml").splitlines()
    assert modes == [
        "app.toml 600",
        "edited.toml 644",
        "link.toml 644",
        "own.toml 644",
    ]
