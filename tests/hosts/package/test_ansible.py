"""The example playbook raftd.yml creates one cluster, and brings a reinstalled host back."""

import pytest

from tests.hosts.package.ansible import DIRECTORY, TOKEN_PREFIX
from tests.hosts.package.elected import moves_from
from tests.hosts.package.suites import ONLY_THE_FIRST_IS_SHORT

ALL = {"node1", "node2", "node3"}
ONLY_THE_CLUSTER = {"raftd_services": [], "raftd_jobs": []}


def assert_that_no_token_was_logged(site):
    log = site.control.sh("cat /root/log")
    assert "Join with the token" in log
    for text in (log, *(host.whole_journal() for host in site.hosts.values())):
        assert text
        assert TOKEN_PREFIX not in text
    # Without pipelining, Ansible uploads each module together with its arguments.
    joining = log.partition("Join with the token")[2].partition("Create the directory")[0]
    assert "changed: [" in joining
    assert " PUT " not in joining
    for host in (site.control, *site.hosts.values()):
        assert host.sh(f"grep -rlsD skip {TOKEN_PREFIX} /tmp /var/tmp /root/.ansible || true") == ""


def has_node(host):
    return host.sh("ls /var/lib/raftd 2>/dev/null || true") != ""


@pytest.mark.parametrize("system", ONLY_THE_FIRST_IS_SHORT, indirect=True)
def test_the_example_works_logs_no_token_and_changes_nothing_the_second_time(site):
    site.run("-vvvv")
    site.wait_until_healthy()
    assert site.status("node1")["voters"] == 3
    assert moves_from("none", site.hosts["node1"]) == "node1"
    assert "nginx" in site.control.sh("curl --silent --fail http://192.0.2.10/")
    passes = "raftctl units show nginx | grep 'preflight passes.*preflight passes'"
    site.hosts["node1"].until(passes)
    assert_that_no_token_was_logged(site)
    assert site.run_without_effect().changed == set()


@pytest.mark.long
def test_a_cluster_is_created_only_with_all_hosts_and_not_by_check_mode(site):
    site.hosts["node2"].sh("dpkg --remove --force-depends python3-apt")
    preview = site.run_without_effect("--check")
    assert set(preview.changed_by("Report that the host would become a member")) == ALL
    assert set(preview.changed_by("Report the setup of nginx")) == ALL

    limited = site.run_without_effect("--limit=node1,node2", fails=True)
    assert "excluded by --limit: node3." in limited.output

    site.disconnect()
    site.hosts.power_off("node3")
    incomplete = site.run_without_effect(fails=True)
    assert "excluded by --limit: node3." in incomplete.output


@pytest.mark.long
def test_a_reinstalled_first_host_creates_no_second_cluster_and_joins_the_first(site):
    site.run()
    cluster_id = site.status("node2")["cluster_id"]
    site.hosts["node2"].sh("raftctl kv put greeting hello")
    site.reinstall("node1")
    first, *others = site.hosts.values()

    for node in ("node2", "node3"):
        site.hosts[node].sh(f"systemctl stop raftd@{node}")
    for options in ((), ("--limit=node1",)):
        refusal = site.run_without_effect(*options, fails=True)
        assert "these hosts have a node or its data: node2, node3." in refusal.output

    site.disconnect()
    for node in ("node2", "node3"):
        site.hosts.power_off(node)
    refusal = site.run_without_effect(fails=True)
    assert "excluded by --limit: node2, node3." in refusal.output

    for node in ("node2", "node3"):
        site.hosts.power_on(node)
    for host in others:
        host.until("raftctl units | grep -E ' node[23] +runs .* node[23]$'")
    holder = moves_from("node1", others[0])
    assert site.run_without_effect("--check").changed == {"node1"}
    assert site.status("node2")["voters"] == 3

    assert site.run("--limit=node1", "-vvvv").changed == {"node1"}
    site.wait_until_healthy()
    assert site.status("node1")["cluster_id"] == cluster_id
    assert first.sh("raftctl kv get greeting") == "hello"
    assert moves_from("none", first) == holder
    first.until("raftctl units show nginx | grep 'node1: waits'")
    assert_that_no_token_was_logged(site)


@pytest.mark.long
def test_a_member_is_replaced_only_by_an_empty_host_at_its_own_address(site):
    site.run(**ONLY_THE_CLUSTER)
    site.wait_until_healthy()
    site.hosts["node2"].sh("systemctl stop raftd@node2")
    refusal = site.run_without_effect(fails=True, **ONLY_THE_CLUSTER)
    assert "The node node2 is stopped" in refusal.output

    site.disconnect()
    site.hosts.power_off("node2")
    address = [{"unit": "192.0.2.11/24"}]
    assert site.run(fails=True, raftd_services=address, raftd_jobs=[]).changed == ALL - {"node2"}
    site.hosts.power_on("node2")
    site.wait_until_healthy()

    # The inventory has another address for node3 than the cluster has.
    site.hosts["node3"].sh("raftctl units remove 192.0.2.11")
    site.hosts["node1"].sh("raftctl units remove 192.0.2.11")
    site.reinstall("node3")
    site.hosts["node3"].sh("ip address add 192.0.2.33/24 dev host0")
    site.control.until("ssh-keyscan 192.0.2.33 | grep . >>/root/.ssh/known_hosts")
    site.control.sh(f"sed -i 's/192.0.2.3$/192.0.2.33/' {DIRECTORY}/hosts.ini")
    site.hosts["node1"].until("raftctl doctor | grep member-down")
    refusal = site.run(fails=True, **ONLY_THE_CLUSTER)
    assert "may be another host" in refusal.output
    assert site.status("node1")["voters"] == 3
    assert not has_node(site.hosts["node3"])

    # After the removal that the message suggests, the host is new. Its first attempt fails.
    site.hosts["node1"].sh("raftctl members remove node3")
    site.hosts["node3"].write("/etc/raftd/node3.toml", "priority = 'high'\n")
    failure = site.run(fails=True, **ONLY_THE_CLUSTER)
    assert "priority" in failure.output.partition("Show why the host cannot join")[2]
    site.hosts["node3"].sh("rm /etc/raftd/node3.toml")
    assert site.run(**ONLY_THE_CLUSTER).changed == {"node3"}
    site.wait_until_healthy()
    assert "192.0.2.33" in site.hosts["node1"].sh("raftctl members")
    assert site.run(playbook="reboot.yml").changed == set(), "it needs no services"
