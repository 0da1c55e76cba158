"""The example playbooks change and remove services and jobs, and reboot the hosts."""

import json
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.package.elected import install_local_database, moves_from

pytestmark = pytest.mark.long

ALL = {"node1", "node2", "node3"}
ADDRESS = "--address=192.0.2.10/24"
CHECK = "--check=http://localhost/"
FETCH = "curl --silent --fail --max-time 1 http://192.0.2.10/"


def nginx_with(*options, **more):
    return {"raftd_services": [{"unit": "nginx", "options": options, **more}], "raftd_jobs": []}


def setup_of(host):
    shown = json.loads(host.sh("raftctl units show nginx -o json"))
    return shlex.split(shown["add_command"])


def test_a_change_reaches_the_holder_first_and_a_mistyped_check_reaches_no_host(site):
    site.run(**nginx_with(ADDRESS, CHECK))
    site.hosts["node1"].until("raftctl units move nginx node3")
    assert site.run_without_effect("--check", **nginx_with(ADDRESS, CHECK)).changed == set()

    mistyped = nginx_with(ADDRESS, "--check=http://localhost:81/")
    assert "the check fails" in site.run_without_effect(fails=True, **mistyped).output
    refusal = site.run_without_effect("--limit=node1,node2", fails=True, **mistyped)
    assert "the check fails" in refusal.output

    command = """test "$HOME" != '$HOME' && true creates=/etc; : "it's" ~"""
    changed = nginx_with(ADDRESS, f"--check-command={command}", "--ttl=20s")
    refusal = site.run_without_effect("--limit=node1,node2", fails=True, **changed)
    assert "must be changed on node3 first" in refusal.output
    assert site.run_without_effect("--check", **changed).changed == ALL

    run = site.run(**changed)
    holder, *standbys = run.changed_by("Set up nginx")
    assert (holder, set(standbys)) == ("node3", {"node1", "node2"})
    assert "node3 keeps its TTL of 15 s" in run.output.partition("Show the warnings")[2]
    for host in site.hosts.values():
        assert command in setup_of(host)
    assert moves_from("none", site.hosts["node1"]) == "node3"


def test_a_mistake_in_the_variables_takes_nothing_down(site):
    site.run(**nginx_with(ADDRESS) | {"raftd_jobs": None})
    mistyped_key = {"raftd_services": [{"unit": "nginx", "option": [ADDRESS]}]}
    contradiction = nginx_with(ADDRESS) | {"raftd_removed_services": ["nginx.service"]}
    other_address = "--address=192.0.2.19/24"
    for variables, message in (
        (mistyped_key, "has the unknown keys ['option']"),
        (contradiction, "both set up and removed: nginx."),
        (nginx_with(other_address), "This would take down 192.0.2.10."),
    ):
        assert message in site.run_without_effect(fails=True, **variables).output
    site.control.sh(FETCH)
    run = site.run(**nginx_with(other_address, drop_addresses=["192.0.2.10"]))
    assert (run.changed, "the set loses 192.0.2.10" in run.output) == (ALL, True)

    # The control host still has a persistent connection to this host.
    site.hosts.cut("node3")
    run = site.run(fails=True, **nginx_with(other_address, "--ttl=20s"))
    assert run.changed == {"node1", "node2"}


def test_a_check_that_raftd_only_warns_about_stops_the_playbook_before_the_standbys(site):
    address = {"unit": "192.0.2.11/24", "options": ["--check-tcp=22"]}
    site.run(raftd_services=[address], raftd_jobs=[])
    address["options"] = ["--check-tcp=23"]
    refusal = site.run_without_effect(fails=True, raftd_services=[address], raftd_jobs=[])
    assert "the health check fails" in refusal.output

    refusal = site.run_without_effect(fails=True, **nginx_with("--preflight=ngnix -t"))
    assert "the preflight command fails on this host (exit status 127)" in refusal.output

    # The check of a stopped service cannot be tried before the service is set up.
    for host in site.hosts.values():
        host.sh("systemctl stop nginx")
    mistyped = nginx_with("--check=http://localhost:81/", wait_seconds=4)
    run = site.run(fails=True, **mistyped)
    assert run.changed == {"node1"}
    assert "for as long as its check fails" in run.output.partition("Show the warnings")[2]
    assert site.run(fails=True, **mistyped).changed == set()

    assert site.run(**nginx_with(CHECK)).changed == ALL
    assert all("http://localhost/" in setup_of(host) for host in site.hosts.values())


def test_local_data_stops_the_playbooks_until_the_risk_or_the_outage_is_accepted(site):
    first, second, _ = site.hosts.values()
    for host in site.hosts.values():
        install_local_database(host, "shop")
    first.sh("systemctl start shop")

    def shop(**more):
        return {"raftd_services": [{"unit": "shop", **more}], "raftd_jobs": []}

    assert "its data in /var/lib/shop" in site.run(fails=True, **shop()).output
    assert first.sh("raftctl units -o json") == ""
    assert "as a list" in site.run_without_effect(fails=True, **shop(accept="local-data")).output

    assert site.run(**shop(accept=["no-failover"])).changed == ALL
    first.until("raftctl doctor | grep 'has no failover'")
    first.sh("touch /run/reboot-required")
    assert "--accept-outage" in site.run(playbook="reboot.yml", fails=True).output
    assert not first.has_rebooted()
    run = site.run(playbook="reboot.yml", accept_outage=True)
    assert run.changed_by("Reboot]") == ["node1"]
    first.until("systemctl is-active shop")

    both = shop(accept=["no-failover", "local-data"])
    is_pinned = "grep /var/lib/shop /etc/raftd/elected/shop.service.record"
    first.sh(is_pinned)
    assert site.run(**both).changed == {"node1"}
    for host in site.hosts.values():  # The agents update their copies a few seconds later.
        host.until(f"! {is_pinned}")
    assert site.run_without_effect(**both).changed == set()
    first.until("raftctl units move shop node2")
    assert second.show("shop", "ActiveState") == "active"


def test_a_job_runs_once_and_services_and_jobs_are_removed(site):
    services = [{"unit": "nginx", "options": [ADDRESS]}, {"unit": "192.0.2.11/24"}]
    site.run(raftd_services=services)
    for host in site.hosts.values():
        # With an active timer, each start would be an extra run.
        host.sh("systemctl is-active report.timer; systemctl stop report.timer")
        host.sh("systemctl start report; systemctl start report.timer")
    runs = [node for node, host in site.hosts.items() if "today's report" in host.journal()]
    assert runs == ["node1"]
    weekly = [{"name": "report", "options": ["--every=6d"]}]
    preview = site.run_without_effect("--check", raftd_services=[], raftd_jobs=weekly)
    assert set(preview.changed_by("Let report run")) == ALL

    site.hosts["node1"].until("raftctl units move nginx node2")
    removal = {
        "raftd_services": [],
        "raftd_jobs": [],
        "raftd_removed_services": ["nginx", "192.0.2.11"],
        "raftd_removed_jobs": ["report", "never-installed"],
    }
    preview = site.run_without_effect("--check", **removal)
    assert preview.changed_by("Report the removal of nginx") == ["node2"]
    assert set(preview.changed_by("Remove the job report")) == ALL

    run = site.run(**removal)
    assert run.changed_by("Remove nginx")[2:] == ["node2"]
    assert run.changed_by("Remove 192.0.2.11")[2:] == ["node1"]
    for host in site.hosts.values():
        assert host.sh("raftctl units -o json") == ""
        assert host.show("nginx", "ActiveState") == "inactive"
        assert host.show("report.timer", "ActiveState") == "inactive"
        assert host.show("report.timer", "UnitFileState") == "disabled"
        assert host.show("report.service", "DropInPaths") == ""
    assert site.run_without_effect(**removal).changed == set()


def test_a_rolling_reboot_keeps_the_quorum_and_stops_at_an_unhealthy_host(site):
    hosts = site.hosts
    first, second, third = hosts.values()
    site.run(raftd_jobs=[])
    assert first.show("raftd-reboot", "Environment") == "WINDOW=never"
    assert site.run(playbook="reboot.yml").changed == set()
    for host in hosts.values():
        host.sh("touch /run/reboot-required")
    assert site.run_without_effect("--check", playbook="reboot.yml").changed == ALL

    third.sh("systemctl stop raftd@node3")
    first.until("raftctl doctor | grep member-down")
    refusal = site.run(playbook="reboot.yml", fails=True)
    assert "the cluster cannot write without node1" in refusal.output
    assert not any(host.has_rebooted() for host in hosts.values())
    third.sh("systemctl start raftd@node3")
    site.wait_until_healthy()

    first.sh("mkdir /etc/raftd/healthy.d; ln -s /bin/false /etc/raftd/healthy.d/app")
    for _ in range(2):
        failure = site.run(playbook="reboot.yml", fails=True, health_wait_seconds=6)
        assert "healthy.d/app exited with status 1" in failure.output
        assert [node for node, host in hosts.items() if host.has_rebooted()] == ["node1"]
    assert "rolling reboot" in second.sh("raftctl units show nginx | grep '^Last move'")

    first.sh("rm /etc/raftd/healthy.d/app")
    service = "[Service]\nExecStartPre=test ! -e /var/bad-update\nExecStart=sleep infinity\n"
    second.write("/etc/systemd/system/db.service", f"{service}[Install]\nWantedBy=default.target")
    second.sh("systemctl enable --now db; touch /var/bad-update")
    failure = site.run(playbook="reboot.yml", fails=True, health_wait_seconds=30)
    assert "db.service worked before the reboot" in failure.output
    assert not third.has_rebooted()

    second.sh("raftctl reboot --continue")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(site.run, playbook="reboot.yml")
        while not running.done():
            first.sh("raftctl --timeout=10 kv put a b || test $? = 9")
    assert running.result().changed_by("Reboot]") == ["node3"]
    assert second.has_rebooted()
    assert third.has_rebooted()
    assert first.sh("raftctl reboot --status") == "no reboot is in progress"
    assert not any(member["drained"] for member in site.status("node1")["members"])
    (unit,) = map(json.loads, first.sh("raftctl units -o json").splitlines())
    assert [standby["works"] for standby in unit["standbys"]] == [True, True]
    assert "nginx" in site.control.until(FETCH)
