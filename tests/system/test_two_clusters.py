"""A reinstalled host repeats `raftd init`. No advice may then harm the original cluster."""

from __future__ import annotations

import json
import shutil

import pytest

from tests.support.certificates import make, needs_openssl
from tests.support.waiting import wait_until

pytestmark = needs_openssl
MAJORITY = "this cluster has the majority of the hosts (node2, node3)"
MINORITY = "the majority of the hosts (node2, node3) is outside this cluster"


def wait_for_cause(host, phrase):
    def has_cause():
        findings = (host.status() or {}).get("findings", [])
        return any(phrase in finding["cause"] for finding in findings)

    wait_until(has_cause, f"{host.name} reports '{phrase}'")


def test_no_advice_stops_a_member_of_the_original_cluster(site):
    one, two, three = site.three
    site.form(one, site.init())
    one.kill()
    two.ctl("kv", "put", "a", "1")
    reinstalled = site.host("node1")
    init = ("init", "--tokens", "-o", "json", *site.members)
    assert "already running: node2, node3" in reinstalled.raftd(*init, status=64).stderr
    assert reinstalled.keyring.key is None

    tokens = json.loads(reinstalled.raftd(*init, "--force").stdout)["tokens"]
    reinstalled.start()
    wait_for_cause(reinstalled, f"There are two clusters: {MINORITY}")
    wait_for_cause(two, MAJORITY)
    assert "raftd join" not in reinstalled.ctl("doctor", status=1).stdout

    two.until(writable=True)
    refusal = two.raftd("join", text=tokens["node2"], status=64).stderr
    assert "has a majority (node2, node3 respond)" in refusal
    assert "there are two clusters" in refusal
    assert "systemctl" not in refusal
    assert "systemctl" not in two.raftd("init", "--tokens", *site.members[1:], status=64).stderr
    three.ctl("kv", "put", "a", "2")

    reinstalled.kill()
    reinstalled.data.rename(reinstalled.directory / "given-up")
    two.ctl("members", "remove", "node1")
    reinstalled.join(two.ctl("members", "add", "node1", one.place).stdout)
    two.until(failures_tolerated=1)

    two.kill()
    refusal = two.raftd("init", "--tokens", *site.members[1:], status=64).stderr
    assert refusal.index("possibly its quorum") < refusal.index("systemctl disable")


@pytest.mark.parametrize("difference", ["authority", "label"])
def test_with_a_ca_both_sides_report_who_has_the_majority(site, tmp_path, difference):
    one, two, _ = site.three
    make(tmp_path / "tls", "node1", "node2", "node3")
    members = "".join(f'{host.name} = "tls+tcp://{host.place}"\n' for host in site.three)
    for host in site.three:
        shutil.copytree(tmp_path / "tls", host.directory / "tls")
        host.config.write_text(f"{host.config.read_text()}[members]\n{members}")
    if difference == "authority":
        shutil.rmtree(one.directory / "tls")
        make(one.directory / "tls", "node1")
    else:
        one.config.write_text(f'cluster = "second"\n{one.config.read_text()}')
    for host in site.three:
        host.start()
    wait_for_cause(two, f"two clusters: {MAJORITY}")
    wait_for_cause(one, f"two clusters: {MINORITY}")
    assert "firewall" not in one.ctl("doctor", status=2).stdout
