"""Has real nodes of the earlier releases write data directories.

Each scenario leaves its cluster stopped, and returns the keys that its clients saw last.
"""

import hashlib
import itertools
import re
import shutil
import tarfile
import time
import tomllib
from base64 import b64decode, b64encode

from tests.compatibility.upgrade import disks, health, maintenance, passwords, site, standbys
from tests.compatibility.upgrade.agents import Agents
from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.fencing import Fencing
from tests.compatibility.upgrade.releases import (
    LEVELS,
    V0_1_0A,
    V0_1_0B,
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
    install,
    raftctl,
    run,
    source,
)
from tests.raftd.etcd.clients import with_ports
from tests.support.daemons.client import CallError
from tests.support.daemons.cluster import Cluster, free_port
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until
from tests.system import members

KEYS = [b"key%d" % number for number in range(12)] + [b"\0\xff\n", "größe".encode(), b"k" * 4096]
NEVER = 86_400_000


def cluster_of(release, size, **settings):
    """Return a cluster whose nodes run this release, each with its release's default timeouts."""
    source(release)  # If this skips the test, there is no directory to clean up yet.
    usual = {"log": "info", "check_interval_ms": 200, "limits": {"segment_bytes": 1052672}}
    cluster = Cluster(size, **usual | settings)
    for node in cluster:
        for name in ("election_timeout_ms", "heartbeat_interval_ms"):
            node.settings.pop(name, None)
    install(release, *cluster)
    return cluster


def row(key, value, revision):
    return [key.hex(), hashlib.sha256(value).hexdigest(), revision]


def keys_of(node, *, stale=False):
    found, after = [], {}
    with node.client() as client:
        while True:
            page = despite_elections(client.call, "KV.Range", stale=stale, **after)
            for item in page["items"]:
                revision = item.get("modified") or item["revision"]
                found.append(row(b64decode(item["key"]), b64decode(item["value"]), revision))
                after = {"after": item["key"]}
            if not page["more"]:
                return found


def call(client, method, **parameters):
    """Failed comparisons and invalid commands are in the log, too."""
    encoded = {k: b64encode(v).decode() for k, v in parameters.items() if isinstance(v, bytes)}
    try:
        return despite_elections(client.call, method, **parameters | encoded)
    except CallError as error:
        if error.name not in {"CompareFailed", "Invalid"}:
            raise
        return {}


def write(release, node, random, rounds=12):
    """Every kind of command. The last one deletes a key."""
    with node.client() as client:
        for _ in range(rounds):
            key, other = random.sample(KEYS, 2)
            value = random.randbytes(random.choice((0, 1, 20)))
            revision = call(client, "KV.Put", key=key, value=value)["revision"]
            key = random.choice((key, other))
            if release == V0_1_0A:
                tests = {"expected_revision": revision}, {"expected_value": value}, {"absent": True}
                change = random.choice(({"value": b"swapped"}, {}))
                call(client, "KV.CompareAndSet", key=key, **random.choice(tests), **change)
            else:
                name = b64encode(key).decode()
                compare, then = [{"key": name, "modified": revision}], [{"delete": name}]
                otherwise = [{"put": name, "value": "AA=="}]
                call(client, "KV.Txn", compare=compare, then=then, otherwise=otherwise)
        call(client, "KV.Put", key=b"", value=b"invalid")
        call(client, "KV.Put", key=b"gone", value=b"soon")
        call(client, "KV.Put", key=b"last", value=b"put")
        call(client, "KV.Delete", key=b"gone")


def log_tail(release, node, count):
    everything = "" if release == V0_1_0A else "--all"
    return raftctl(release, node, f"log tail -n {count} {everything}")


def wait_for_level(release, node):
    def has_risen():
        if LEVELS[release] > 1:  # a restored state keeps its level, so the log may not show it
            metrics = raftctl(release, node, "metrics")
            return re.search(rf"_feature_level\S* {LEVELS[release]}", metrics)
        return "feature level" in log_tail(release, node, 1000)

    wait_until(has_risen, "checks are used")


def wait_for_check(release, node):
    """Until the log ends with a hash."""
    wait_until(lambda: " hash " in log_tail(release, node, 1), "the nodes compare their states")


def add_member(cluster, name, release):
    report = members.change(cluster, "add", name, address=f"tcp://127.0.0.1:{free_port()}")
    settings = cluster["node1"].settings | tomllib.loads(report["configuration_file"])
    address = settings["members"][name]
    node = Node(cluster.directory / name, settings | {"listen": address, "advertise": address})
    cluster.nodes[name] = node
    install(release, node)
    node.start()
    return node


def uneven(release, cluster, random):
    """Three nodes that stopped at different entries: node1 has no snapshot, node2 an early one, and
    node4, which replaced node3, a late one. Only node4 stopped cleanly. There is a backup, too."""
    cluster.start()
    first, second = cluster["node1"], cluster["node2"]
    wait_for_level(release, first)
    write(release, first, random)
    with first.client() as client:
        call(client, "KV.Put", key=b"large", value=bytes(range(256)) * 3900)
        if release != V0_1_0A:
            lease = call(client, "Leases.Grant", ttl_ms=NEVER)["lease"]
            call(client, "KV.Put", key=b"leased", value=b"", lease=lease)
    wait_for_check(release, second)
    run(release, second, "raftctl", "snapshot", "take")
    late = add_member(cluster, "node4", release)
    wait_until(lambda: all(each["voter"] for each in first.wait_until_up()["members"]), "it votes")
    members.change(cluster, "remove", "node3")
    cluster.nodes.pop("node3").kill()
    cluster.wait_for_leader()
    write(release, second, random)
    second.kill()
    cluster.wait_until_writable(first)
    write(release, first, random)
    wait_for_check(release, late)
    run(release, late, "raftctl", "snapshot", "take")
    run(release, late, "raftctl", "snapshot", "save", cluster.directory / "backup")
    in_backup = keys_of(late)
    write(release, late, random)
    keys = keys_of(first)
    first.kill()
    late.stop()
    return {"keys": keys, "backup": in_backup}


def joined(release, cluster, random):
    """Three hosts that have joined with tokens, when all lose power. There are a client with
    rights, a lease whose id it has chosen, and a service that is held on node1. Only node2 has a
    snapshot."""
    site.form(release, cluster)
    first, second, _ = cluster
    site.admit_client(release, cluster)
    with Agents(cluster) as agents:
        agents.start_all(release)
        run(release, second, "raftctl", "units", "hold", "app", "--timeout", "60")
        run(release, second, "raftctl", "snapshot", "take")
        write(release, first, random)
        wait_for_check(release, first)
        keys = keys_of(first)
        cluster.kill_all()
    shutil.make_archive(cluster.directory / "etc", "tar", first.directory / "etc")
    settings = {node.name: node.settings for node in cluster}
    return {"keys": keys, "settings": settings}


def serving(release, cluster, random):
    """Three hosts whose processes are all killed while node1 runs a fenced service. The service
    prefers node1 and then node3, and a client with a password has a valid token. Only node2 has a
    snapshot. hosts.tar has /run and /etc of each host."""
    for node in with_ports(cluster):
        node.settings["etcd"]["plaintext_needs_login"] = True
    first, second, _ = cluster.start()
    wait_for_level(release, first)
    logged_in_at = time.time()
    token = passwords.admit(release, first)
    with Agents(cluster, fenced=True) as agents, Fencing(cluster) as fencing:
        for node in cluster:
            fencing.start(release, node)
        agents.start_all(release)
        raftctl(release, first, "units prefer app node1 node3 --return-after 5m")
        raftctl(release, second, "snapshot take")
        write(release, first, random)
        wait_for_check(release, first)
        keys = keys_of(first)
        cluster.kill_all()
    _archive_hosts(cluster)
    seen = {"token": token, "logged_in_at": logged_in_at, "deadline": fencing.deadline(first)}
    return {"keys": keys, **seen}


def checking(release, cluster, random):
    """Three hosts whose processes are all killed after a health check has moved a service from
    node2 to node3. node1 is broken, and the notify command has failed on node3. hosts.tar has /run
    and /etc of each host, including the files of `raftctl units add web` on node1."""
    first, second, third = cluster.start()
    wait_for_level(release, first)
    with Agents(cluster, settings=health.settings(failures=2)) as agents:
        health.start_with_broken_host(release, agents, cluster)
        eligibility = agents.reload(release, first)
        (third.directory / "run/notify-fails").touch()
        (second.directory / "run/sick").touch()
        agents.wait_for(release, node2="waits", node3="runs")
        wait_until(lambda: "notify-failed" in raftctl(release, first, "-o json status"), "it fails")
        write(release, first, random)
        wait_for_check(release, first)
        keys = keys_of(first)
        cluster.kill_all()
    health.add_unit_files(release, first)
    _archive_hosts(cluster)
    return {"keys": keys, "eligibility": eligibility}


def holding(release, cluster, random):
    """Three hosts whose processes are all killed while a service is held on node2. On node1, it
    never passed its health check. There are two mutes. hosts.tar has /run and /etc of each host."""
    first = cluster.start()["node1"]
    wait_for_level(release, first)
    with Agents(cluster, settings=maintenance.SETTINGS) as agents:
        maintenance.hold_after_missed_grace(release, agents, cluster)
        muted_at_ms = time.time_ns() // 1_000_000
        maintenance.add_mutes(release, first)
        write(release, first, random)
        wait_for_check(release, first)
        keys = keys_of(first)
        cluster.kill_all()
    _archive_hosts(cluster)
    return {"keys": keys, "muted_at_ms": muted_at_ms}


def preflighting(release, cluster, random):
    """Three hosts whose processes are all killed while node1 runs a service. Its preflight command
    has failed on node3, and the last run of a job was an extra run. hosts.tar has /run and /etc of
    each host, including a settings file and a storage helper of web.service on node1."""
    first = cluster.start()["node1"]
    wait_for_level(release, first)
    with Agents(cluster, settings=standbys.SETTINGS) as agents:
        standbys.start_with_failed_preflight(release, agents, cluster)
        standbys.run_job_twice(release, first)
        write(release, first, random)
        wait_for_check(release, first)
        keys = keys_of(first)
        cluster.kill_all()
    standbys.add_files(release, first)
    _archive_hosts(cluster)
    return {"keys": keys}


def _archive_hosts(cluster):
    with tarfile.open(cluster.directory / "hosts.tar", "w") as archive:
        for node, top in itertools.product(cluster, ("run", "etc")):
            archive.add(node.directory / top, f"host-{node.name}/{top}")


def replicating(release, cluster, random):
    """One node with the records of a replicated disk. shop.json has the settings of its copy."""
    node = cluster["node1"]
    _live(release, cluster, random, checks=True, stop=False)
    disks.add(release, node, cluster.directory)
    keys = keys_of(node)
    node.stop()
    return {"keys": keys}


def repaired(release, cluster, random):
    """One node that has repaired a corrupt entry of its log while it was running. There is also a
    stale backup, which was saved from the state of the stopped node."""
    node = cluster["node1"]
    _live(release, cluster, random, checks=True, stop=False)
    value = b"x" * 500
    with node.client() as client:
        call(client, "KV.Put", key=b"corrupt", value=value)
    segment = min((node.data / "wal").glob("*.seg"))
    with segment.open("r+b") as file:
        file.seek(file.read().index(value))
        file.write(b"y")
    run(release, node, "raftctl", "log", "verify", status=1)
    node.wait_for_log("repaired corrupt data")
    write(release, node, random)
    keys = keys_of(node)
    node.stop()
    backup = cluster.directory / "backup"
    run(release, node, "raftd", "recover", node.data, "--to", backup, "--stale")
    return {"keys": keys}


def restored(release, cluster, random):
    """One node that was made from a backup, and has had more writes."""
    node = cluster["node1"]
    _live(release, cluster, random, checks=False, stop=False)
    run(release, node, "raftctl", "snapshot", "save", node.directory / "backup")
    node.stop()
    shutil.rmtree(node.data)
    run(release, node, "raftd", "restore", node.directory / "backup", "--config", node.config)
    return {"keys": _live(release, cluster, random, checks=True)}


def young(release, cluster, random):
    """One node without a snapshot, at feature level 0."""
    return {"keys": _live(release, cluster, random, checks=False)}


def skipped(_, cluster, random):
    """The second release of 0.1.0 has skipped the commands of the first, and has served clients."""
    lost = _live(V0_1_0A, cluster, random, checks=False)
    return {"keys": _live(V0_1_0B, cluster, random, checks=True), "skipped": lost}


def refused(_, cluster, random):
    """The second release of 0.1.0 has replaced the state of the first, and exited at its check."""
    keys = _live(V0_1_0A, cluster, random, checks=True)
    install(V0_1_0B, *cluster)
    cluster["node1"].start()
    cluster["node1"].wait_for_exit(65)
    return {"keys": keys}


def returned(_, cluster, random):
    """The second release of 0.1.0 showed no keys, so the administrator rolled back to the first."""
    _live(V0_1_0A, cluster, random, checks=False)
    _live(V0_1_0B, cluster, random, checks=False)
    return {"keys": _live(V0_1_0A, cluster, random, checks=True)}


def _live(release, cluster, random, *, checks, stop=True):
    install(release, *cluster)
    for node in cluster:
        node.settings["check_interval_ms"] = 200 if checks else NEVER
    leader = cluster.start().wait_for_leader()
    if checks:
        wait_for_level(release, leader)
    write(release, leader, random)
    if checks:
        wait_for_check(release, leader)
    keys = keys_of(leader)
    cluster.wait_until_converged()
    for node in cluster if stop else ():
        node.stop()
    return keys


SCENARIOS = {
    f"{release}-{scenario.__name__}": (release, size, scenario)
    for size, scenario, releases in (
        (3, uneven, (V0_1_0A, V0_1_0B, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0)),
        (1, restored, (V0_1_0A, V0_1_0B, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0)),
        (1, young, (V0_1_0A, V0_1_0B, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0)),
        (3, joined, (V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0)),
        (3, serving, (V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0)),
        (1, replicating, (V0_4_0, V0_5_0, V0_6_0, V0_7_0)),
        (3, checking, (V0_5_0, V0_6_0, V0_7_0)),
        (3, holding, (V0_6_0, V0_7_0)),
        (3, preflighting, (V0_7_0,)),
        (1, repaired, (V0_7_0,)),
        (3, skipped, (V0_1_0B,)),
        (1, refused, (V0_1_0B,)),
        (1, returned, (V0_1_0A,)),
    )
    for release in releases
}
