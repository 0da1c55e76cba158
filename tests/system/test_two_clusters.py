"""A reinstalled host repeats `raftd init`. No advice may then harm the original cluster."""

from __future__ import annotations

import json

from tests.support.certificates import needs_openssl
from tests.support.waiting import wait_until

pytestmark = needs_openssl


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
    wait_for_cause(reinstalled, "a node that is not in this cluster")
    assert "raftd join" not in reinstalled.ctl("doctor", status=1).stdout

    two.until(writable=True)
    refusal = two.raftd("join", text=tokens["node2"], status=64).stderr
    assert "has a majority (node2, node3 respond)" in refusal
    assert "there are two clusters" in refusal
    assert "systemctl" not in refusal
    assert "systemctl" not in two.raftd("init", "--tokens", *site.members[1:], status=64).stderr
    three.ctl("kv", "put", "a", "2")

    two.kill()
    refusal = two.raftd("join", text=tokens["node2"], status=64).stderr
    assert refusal.index("possibly its quorum") < refusal.index("systemctl disable")
