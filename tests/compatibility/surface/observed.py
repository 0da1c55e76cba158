"""Runs a node of the tree in the working directory, and prints the exit status and the JSON fields
of commands, one fact on each line. A usage error gives no facts."""

import io
import json
import os
import re
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path

from click.testing import CliRunner

from raftctl.cli import main
from raftd.cli import cli
from raftd.client import Client
from raftd.config import places

STORE = """
kv put a 1; kv put --base64 /w== /w==; kv put b 1; kv cas a --expect 1 2; kv cas a --expect 7 8
kv cas c --absent new; kv cas d --expect-revision 0 new; kv cas d --expect new --delete
kv delete b; kv delete none; kv get a; kv get a --stale; kv get none; kv range; kv range --keys-only
kv put --ttl 1h e 1; kv history a --patch; kv history e; kv revert a --to {revision}
kv txn --if-value c new --get c --put f 1; kv txn --if-absent c --else-get c; kv delete f --prefix
state --at {revision}; state --at 999999; log show {revision}; log show 999999; log tail; log info
snapshot take; snapshot list; log verify
snapshot save backup; snapshot inspect backup; snapshot inspect none
status; status --check; members; leader; leader transfer node1; leader transfer none
members remove node1; members remove none; reseed; undrain; --socket none status
members add node2 {other} --learner --dry-run; version; reload
"""
HOSTS = """
once job --every 1h; once job --every 60min; jobs; jobs ended; jobs none
locks; locks check held {token}; locks check held 1; units; units move app node1
units resume app; units hold none; units show app
kv put raftd/reboot '{{"node":"node1","boot":"b","drained":false}}'; reboot --status
locks break held --reason why
"""
OBSERVING = """
doctor; events; explain; explain 1; explain 99; explain none; top -n 1
clients key app; clients add app app.pem --write a/ --read b/; clients; clients remove none
clients remove app
"""
TOKENS = """
members token node2; members token none; members add node3 {other}; members renew; clients ca
"""
PREFERENCES = """
units prefer app node1 --return-after 5m; units; units prefer app none; units prefer app --none
units forget app; kv put raftd/holders/retired.service node1; units forget retired
units forget none
"""
DISKS = """
units reset-failed app; units reset-failed app none; units reset-failed none; disks
"""
"""`restart`, `units add`, `units set`, `units remove` and the commands that change a disk need
root. The tests on booted hosts run them."""
MUTES = """
mute job-failed ended --for 1h; mute disk-low; mute; mute no-tolerance; unmute disk-low node1
"""
UNMUTES = "unmute disk-low; unmute job-failed ended"
EXTRA_RUNS = """
once late --every 1h --overdue 3h; jobs late; jobs late --rerun
jobs ended --rerun; once ended --every 1h --overdue 3h
"""
DISK = {
    "id": "1",
    "secret": "s",
    "directory": "/srv/shop",
    "port": 7800,
    "hosts": ["node1", "node2"],
    "addresses": ["192.0.2.1", "192.0.2.2"],
}
PASSWORDS = """
clients add login --password --write a/; clients add login --password --common-name; clients list
clients add login --password --if-changed; clients add login --no-password; clients remove login
"""
LAST = "members add node2 {other} --learner; members remove node2; drain"
VARYING = {"warnings", "problem", "leftovers", "event_loop_p99_ms", "commit_p99_ms", "fsync_p99_ms"}
"""What these hold depends on the load of the machine."""


def fields(value, path=""):
    if isinstance(value, dict):
        for name in value.keys() - VARYING:
            yield from fields(value[name], f"{path}.{name}")
    elif isinstance(value, list):
        yield f"{path}: list"
        for each in value:
            yield from fields(each, f"{path}[]")
    elif value is not None:
        yield f"{path}: {type(value).__name__}"


def report(call, text):
    for line in text.splitlines():
        for field in fields(json.loads(line)):
            print(f"run {call} -> {field}")


def raftctl(call, output="json"):
    out = io.TextIOWrapper(io.BytesIO())
    sys.stdin = io.TextIOWrapper(io.BytesIO(b"a password\n"))  # for `clients add --password`
    with redirect_stdout(out), redirect_stderr(io.TextIOWrapper(io.BytesIO())):
        status = main(["-o", output, "--timeout", "30", *shlex.split(call)])
    return int(status), out.buffer.getvalue()


def run(calls, **values):
    for call in calls.strip().replace("\n", "; ").split("; "):
        status, text = raftctl(call.format(**values))
        if status != 2:
            print(f"run raftctl {call} -> status {status}")
            report(f"raftctl {call}", text)


@contextmanager
def process(call):
    command = [sys.executable, "-u", "-m", *call.split()]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as running:
        try:
            yield running
        finally:
            running.terminate()


def whole(call):
    with process(call) as running:
        report(call, running.stdout.read())
        print(f"run {call} -> status {running.wait()}")


def metrics(output):
    """Return all metrics.

    A node leaves out those about the store if it needs more than a second, as in a stall."""
    for _ in range(30):
        status, text = raftctl("metrics", output)
        assert status == 0
        if b"raftd_leases" in text:
            break
    return text.decode()


def report_metrics():
    """Print the type and the labels of each metric."""
    report("raftctl metrics", metrics("json"))
    for line in metrics("table").splitlines():
        if line.startswith("# TYPE"):
            print(f"metric {line.removeprefix('# TYPE ')}")
        elif not line.startswith("#"):
            for label in re.findall(r'[{,](\w+)="', line):
                print(f"metric {line.partition('{')[0]} label {label}")


def hosts():
    whole("raftctl --timeout 30 once ended --every 1h -- false")
    run(OBSERVING)
    with process("raftctl --timeout 30 -o json kv watch a --from 1") as watch:
        report("raftctl kv watch", watch.stdout.readline())
    with Client(timeout=30) as client, client.lease(600) as lease:
        token = client.put(f"held/{lease.id:x}", "process", lease=lease).revision
        client.put(f"raftd/units/app.service/{lease.id:x}", "runs", lease=lease)
        whole("raftctl --timeout 30 lock --wait 0 held -- true")
        run(HOSTS, token=token)
        run(PREFERENCES)
        client.put("raftd/disks/shop", json.dumps(DISK))
        client.put("raftd/replicas/shop/node1", '{"device": "/dev/vg0/shop", "size_bytes": 512}')
        run(DISKS)
        report_metrics()
        run(MUTES)
        report_metrics()
        run(UNMUTES)
        run(EXTRA_RUNS)


def address(stack):
    """A port that stays reserved, though the node may listen on it."""
    reserved = stack.enter_context(socket.socket())
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return f"tcp://127.0.0.1:{reserved.getsockname()[1]}"


def raftd(call, *words, text=""):
    """Returns its JSON. The configuration files are in the working directory."""
    places.configuration_directory = Path.cwd
    done = CliRunner().invoke(cli, [*call.split(), "-o", "json", *words], input=text)
    print(f"run raftd {call} -> status {done.exit_code}")
    answer = json.loads(done.stdout)
    report(f"raftd {call}", done.stdout)
    return answer


def tokens(stack):
    """A second cluster, whose members have their own keys."""
    top = Path.cwd()
    own, second, third, etcd = (address(stack).removeprefix("tcp://") for _ in range(4))
    for name in ("node1", "node2"):
        Path(f"{name}.toml").write_text(
            f'data_dir = "{top}/{name}"\nsocket = "{top}/socket"\nlog = "error"\n'
            f'[etcd]\nlisten = "https://{etcd}"\n'
        )
    raftd("init --tokens", f"node1={own}", f"node2={second}")
    with process("raftd run --config node1.toml") as node:
        while raftctl("clients ca")[0]:
            assert node.poll() is None
            time.sleep(0.1)
        raftd("join", text=json.loads(raftctl("members token node2")[1])["token"])
        run(PASSWORDS)
        run(TOKENS, other=third)


def with_systemctl():
    """For `units show`: every unit is loaded, and stopped."""
    Path("systemctl").write_text(
        "#!/bin/sh\nfor name; do case $name in *.*) "
        'printf "Id=%s\\nLoadState=loaded\\nActiveState=inactive\\n\\n" "$name"; esac; done\n'
    )
    Path("systemctl").chmod(0o755)
    os.environ["PATH"] = f"{Path.cwd()}:{os.environ['PATH']}"


def observe(stack):
    top = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftd-test-"))
    os.chdir(top)
    os.environ["RAFTD_SOCKET"] = f"{top}/socket"
    with_systemctl()
    own, other = address(stack), address(stack)
    Path("node1.toml").write_text(
        f'data_dir = "{top}/data"\nsocket = "{top}/socket"\nallow_plaintext = true\nlog = "error"\n'
        f'check_interval_ms = 3_600_000\n[members]\nnode1 = "{own}"\n'
    )
    with process("raftd run --config node1.toml") as node:
        while (first := raftctl("kv put a 0"))[0]:
            assert node.poll() is None
            time.sleep(0.1)
        run(STORE, revision=json.loads(first[1])["revision"], other=other)
        hosts()
        run(LAST, other=other)
        raftctl("drain --force --timeout 1")  # waits in vain for a successor, but only once
        run("drain --force; drain --strict --timeout 1")
    whole("raftd inspect data --json")
    tokens(stack)


if __name__ == "__main__":
    with ExitStack() as stack:
        observe(stack)
