"""Changing, copying and retiring a setup on booted hosts."""

import pytest

from tests.hosts.package import sets
from tests.hosts.package.elected import APP, install, moves_from, turns
from tests.hosts.package.loop_disks import MOUNT, connect, is_mounted
from tests.hosts.package.units_command import UNITS, owners, refused, units

pytestmark = pytest.mark.long
IP, OTHER = "192.0.2.10", "192.0.2.11"
DUMP_UNITS = {
    "dump.service": f"[Unit]\nRequiresMountsFor=/srv/data\n{sets.SLEEPS}",
    "dump.timer": "[Timer]\nOnCalendar=yearly\n[Install]\nWantedBy=timers.target\n",
}


def at_terminal(host, command):
    return host.run("script", "-qec", command, "/dev/null", check=False)


def test_a_setup_is_changed_and_copied_without_an_interruption(servers):
    first, second, third = servers.values()
    for host in servers.values():
        install(host)
    refused(first, "set app --ttl 9", 5)
    units(first, f"add app --address {IP}/24 --notify 'echo token=s3cret' --check-command true")
    started = first.show("app", "InvocationID")
    assert IP in str(units(second, "add app --dry-run")["differences"])
    assert f"would drop {IP}, notify, check." in refused(first, "add app --ttl 9")
    trial = units(first, "add app --replace --ttl 9 --dry-run")
    assert (trial["dropped"], trial["stopped"]) == ([IP, "notify", "check"], [IP])
    cancelled = at_terminal(first, "timeout --foreground -s INT 9 raftctl units add app --replace")
    assert f"dropping {IP} in 10 s" in cancelled.stdout
    assert not units(first, f"set {IP} --ttl 20 --check-grace 1m --address {OTHER}/24")["dropped"]
    assert owners(servers, IP) == owners(servers, OTHER) == ["node1"]

    shown = units(first, "show app")
    assert shown["edited_files"] == [f"{UNITS}/app.service"]
    assert "Differs" not in second.sh(shown["add_command"])
    assert units(second, "show app")["add_command"] == shown["add_command"]
    public = first.run("raftctl", "units", "show", "app", user="raftd")
    assert "s3cret" not in public.stdout + public.stderr + first.sh("journalctl -t raftd-elect")

    assert units(second, f"set app --remove-address {OTHER}")["stopped"] == []
    assert f"--remove-address {OTHER}" in refused(third, f"add {OTHER}/24")
    assert units(first, f"set app --remove-address {OTHER}")["stopped"] == [OTHER]
    units(third, f"add {OTHER}/24 --ttl 9")
    assert (owners(servers, IP), owners(servers, OTHER)) == (["node1"], ["node3"])

    second.sh("systemctl stop raftd-elect@app")
    assert units(second, "set app --no-check --no-notify")["dropped"] == ["notify", "check"]
    assert second.show("raftd-elect@app", "ActiveState") == "inactive"
    assert "only root" in second.run("raftctl", "units", "show", "app", user="raftd").stdout
    assert at_terminal(first, "raftctl units add app --replace").returncode == 0
    assert (owners(servers, IP), turns(servers)) == ([], ["node1"])
    assert first.show("app", "InvocationID") == started


def test_a_retired_host_runs_its_service_without_the_address(servers):
    first, second, third = servers.values()
    for host in servers.values():
        install(host)
        units(host, f"add app --address {IP}/24")
    units(second, f"add --name web {OTHER}/24 --ttl 9")
    second.write(f"{UNITS}/job.service", "[Service]\nType=oneshot\nExecStart=/bin/true\n")
    second.write(f"{UNITS}/edited.service", APP)
    second.sh("raftctl once --install job --every 1h")
    units(second, "add edited --address 192.0.2.12/24")
    second.sh(f"echo '# mine' >>{UNITS}/edited.service.d/raftd-units.conf")

    third.sh("systemctl enable app")
    assert "`raftctl units remove app.service`" in first.sh("raftctl members remove node3")
    assert "starts at boot" in refused(third, "remove app")
    third.sh("systemctl disable app; raftctl units remove app; systemctl start app")
    first.sh("raftctl members remove node2")
    said = second.sh("dpkg --purge raftd")
    second.sh("systemctl start app; ! systemctl start job && ! systemctl start edited")
    assert owners(servers, IP) == ["node1"]
    assert [host.show("app", "ActiveState") for host in servers.values()] == ["active"] * 3
    for text in ("app.service no longer", "job.service cannot", "edited.service cannot"):
        assert text in said
    second.sh(f"test ! -e {UNITS}/web.target && test ! -e {UNITS}/app.service.d")


def test_hosts_that_have_missed_a_change_are_pointed_out(servers):
    first, second, third = servers.values()
    for host in servers.values():
        install(host)
        units(host, f"add app --address {IP}/24 --ttl 60 --notify false")
    first.until("raftctl doctor | grep notify-failed")
    assert "notify command failed" in str(units(first, f"set app --address {OTHER}/24")["warnings"])
    lacks = f"lacks the address {OTHER}"
    first.until(f"test $(raftctl units show app | grep -o '{lacks}' | wc -l) -ge 2")
    first.until(f"raftctl doctor | grep '{lacks}'")
    assert lacks in refused(first, "move app node2")

    # A host that lacks only an address is the last resort.
    first.sh("systemctl stop raftd-elect@app")
    last_resort = moves_from("node1", second)
    assert (owners(servers, IP), owners(servers, OTHER)) == ([last_resort], [])
    first.sh("systemctl start raftd-elect@app")
    assert "warning" not in first.until("raftctl units move app node1 2>&1")
    assert owners(servers, OTHER) == ["node1"]
    first.until("raftctl units show app | grep node2: | grep node3:")
    second.sh("raftctl members remove node3")
    assert [each["node"] for each in units(first, "show app")["hosts"]] == ["node1", "node2"]
    assert third.show("app", "ActiveState") == "inactive"


def test_a_standby_is_not_removed_while_a_timer_would_mount_the_holders_disk(disk, servers):
    first, second, _ = servers.values()
    for host in (first, second):
        for name, text in DUMP_UNITS.items():
            host.write(f"{UNITS}/{name}", text)
        connect(host, disk)
        host.sh("systemctl enable --now raftd-elect@db")
        host.until(f"raftctl units show db | grep -E '{host.name}: (runs|waits)'")
    second.sh("systemctl enable --now dump.timer")
    assert "`systemctl disable --now dump.timer`" in refused(second, "remove db")
    second.sh("systemctl stop dump.timer")
    assert f"dump.service would mount {MOUNT}" in refused(second, "remove db")
    second.sh("systemctl disable dump.timer")
    assert units(second, "remove db")["remaining"] == ["node1"]
    assert (is_mounted(first), is_mounted(second)) == (True, False)
