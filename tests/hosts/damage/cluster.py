"""`Cluster`: three booted hosts with TLS, an etcd port, keys, and nginx at a floating address."""

from __future__ import annotations

import base64
import json
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from tests.hosts.package.findings import Finding, findings_of
from tests.hosts.package.hosts import ADDRESSES, Hosts
from tests.hosts.package.machine import DEADLINE_S, Failed, Machine
from tests.raftd.etcd.authority import Authority

T = TypeVar("T")
PACKAGES = ("nginx-light", "curl")
CREDENTIALS = ("tokens", "ca")
SERVICE = "nginx.service"
AGENT = f"raftd-elect@{SERVICE}"
_ADDRESS = "192.0.2.10"
TTL_S = 17
"""This is not the default, so it shows whether an agent has its settings."""
_LINGERING = {"elections-frequent", "disk-slow"}
"""Reboots and a busy machine cause these findings, which last for minutes."""
_SAVED = ("etc/raftd", "etc/systemd/system", "var/lib/raftd", "var/lib/raftd-ca")
_SETTINGS = """
[limits]
entry_bytes = 32768
segment_bytes = 65536
[etcd]
listen = "https://{}:2379"
"""
_ETCD_FILES = """ca_file = "/etc/raftd/etcd/ca.pem"
cert_file = "/etc/raftd/etcd/server.pem"
key_file = "/etc/raftd/etcd/server.key"
"""
_KEYS = {f"app/{number}": str(number) * 30_000 for number in range(8)}
_CURL = "curl --silent --show-error --fail --max-time 5"


def summary(found: dict[str, list[Finding]]) -> str:
    """Return a line for each finding of each host."""
    return "".join(
        f"\n{node}: {line}"
        for node, findings in found.items()
        for line in [f"{f['code']} {f['subject']}: {f['cause']}" for f in findings] or ["OK"]
    )


class Cluster:
    def __init__(self, hosts: Hosts, shared: Path) -> None:
        self.hosts = hosts
        self._shared = shared

    def _on_all(self, work: Callable[[Machine], T]) -> dict[str, T]:
        with ThreadPoolExecutor() as pool:
            return dict(zip(self.hosts, pool.map(work, self.hosts.values()), strict=True))

    def set_up(self, credentials: str) -> None:
        """Create the cluster, and save its files for `restore`."""
        has_ca, first = credentials == "ca", self.hosts["node1"]
        authority = Authority(self._shared, ADDRESSES.values())
        authority.issue("app")
        if has_ca:
            authority.issue("server")
            self.hosts.distribute_certificates()
            first.sh("cd /etc/raftd/tls; mv ca.key ca.issued node[23].* /root")
            self._on_all(_start_with_ca)
        else:
            self._on_all(_configure)
            first.sh("systemctl start raftd@node1")  # A trial node keeps its settings.
            self.hosts.form_cluster("--tokens")
        self.wait_for_ok("after the cluster was created")
        first.until(f"raftctl clients add app {'' if has_ca else '/shared/app.pem'} --read app/")
        for number, (key, value) in enumerate(_KEYS.items()):
            first.run("raftctl", "--timeout=30", "kv", "put", key, "-", text=value)
            if number == len(_KEYS) // 2:
                self._on_all(lambda host: host.until("raftctl snapshot take"))
        for host in self.hosts.values():
            host.until("test $(ls /var/lib/raftd/*/wal/*.seg | wc -l) -ge 3")
            host.sh(
                f"raftctl --timeout=30 units add {SERVICE} --address {_ADDRESS}/24"
                f" --ttl {TTL_S}s --check 'http://127.0.0.1/?check'"
            )
        self.wait_for_ok("after the setup")
        if not has_ca:
            authority.file.write_text(first.until("raftctl clients ca"))
        self._on_all(lambda host: host.run("systemctl", "stop", AGENT))
        save = f"systemctl stop raftd.target; tar -cf /root/intact.tar {' '.join(_SAVED)}"
        self._on_all(lambda host: host.sh(save))
        self.restore()
        self.check_host("node1")

    def restore(self) -> None:
        """Boot all hosts with their saved files. The others would reject a single restored node."""
        for node, host in self.hosts.items():
            self.hosts.power_off(node)
            script = f"rm -rf {' '.join(_SAVED)}; tar -xf /root/intact.tar"
            subprocess.run(["chroot", host.disk, "sh", "-ec", script], check=True)
        self._on_all(Machine.power_on)
        self.hosts["node1"].until(f"{_CURL} http://{_ADDRESS}/")
        self.wait_for_ok("with intact files")

    def findings(self) -> dict[str, list[Finding]]:
        """Return the findings of each host. An empty list counts as OK."""
        return self._on_all(
            lambda host: [each for each in findings_of(host) if each["code"] not in _LINGERING]
        )

    def wait_for_ok(self, when: str) -> None:
        end = time.monotonic() + DEADLINE_S
        while any((found := self.findings()).values()):
            if time.monotonic() > end:
                raise Failed(f"the status is not OK {when}{summary(found)}")
            time.sleep(1)

    def service_runs(self, hosts: list[Machine]) -> set[str]:
        """Return systemd's ID of the service's current run on each host that serves the address."""
        script = (
            f"{_CURL} http://{_ADDRESS}/ | cmp -s - /var/www/html/index.html"
            f" && systemctl show --value --property=InvocationID {SERVICE}"
        )
        results = [host.run("sh", "-c", script, check=False) for host in hosts]
        return {result.stdout for result in results if result.returncode == 0}

    def reboot(self, node: str, *, cuts_power: bool) -> None:
        host = self.hosts[node]
        if cuts_power:
            self.hosts.power_off(node)
            host.power_on()
        else:
            host.run("systemctl", "reboot", check=False)  # The shutdown may kill the command.
            host.wait_for_reboot()
        for unit in (f"raftd@{node}", AGENT):
            if (state := host.show(unit, "ActiveState")) in {"inactive", "failed"}:
                raise Failed(f"{unit} is {state} after the reboot")
        self.wait_for_ok("after the reboot")

    def check_host(self, node: str) -> None:
        """Raise `Failed` unless the node is a voter with all keys, and its host can run the set."""
        host = self.hosts[node]
        others = [each for each in self.hosts.values() if each is not host]
        _check_node(host, others[0])
        if "cert_file =" not in host.sh(f"grep -v '^#' /etc/raftd/{node}.toml"):
            host.until(f"runuser -u nobody -- cat /var/lib/raftd-ca/{node}.pem >/tmp/bundle")
            host.sh('test "$(cat /tmp/bundle)" = "$(cat /shared/ca.pem)"')
        host.sh(": >/var/log/nginx/access.log")
        host.until(f"raftctl --timeout=30 units move {SERVICE} {node}")
        others[0].until(f"{_CURL} http://{_ADDRESS}/ | grep -x {node}")
        shown = json.loads(others[0].until(f"raftctl -o json units show {SERVICE}"))
        if shown["holder_ttl_ms"] != TTL_S * 1000:
            raise Failed(f"the set has lost its settings: the TTL is {shown['holder_ttl_ms']} ms")
        host.until("grep -F '?check' /var/log/nginx/access.log")
        if any(each.has_processes(SERVICE) for each in others):
            raise Failed(f"{SERVICE} is running on two hosts")
        self.wait_for_ok(f"after the switchover to {node}")


def _configure(host: Machine, more: str = "") -> None:
    """Add the settings before the node's first start, which fixes the first segment's size."""
    settings = _SETTINGS.format(ADDRESSES[host.name]) + more
    host.run("tee", "--append", f"/etc/raftd/{host.name}.toml", text=settings)
    host.write("/var/www/html/index.html", f"{host.name}\n")


def _start_with_ca(host: Machine) -> None:
    host.run("raftd", "init", "--tls", *map("=".join, ADDRESSES.items()))
    host.sh("install -D -m 644 -t /etc/raftd/etcd /shared/ca.pem /shared/server.pem")
    host.sh("install -o raftd -m 400 /shared/server.key /etc/raftd/etcd")
    _configure(host, _ETCD_FILES)
    host.run("systemctl", "enable", "--now", f"raftd@{host.name}")


def _check_node(host: Machine, client: Machine) -> None:
    members = json.loads(client.until("raftctl -o json status"))["members"]
    if not any(m["name"] == host.name and m["voter"] and m["reachable"] for m in members):
        raise Failed(f"{host.name} is not a reachable voter: {members}")
    host.until(f"raftctl kv put written-by {host.name}")
    items = map(json.loads, host.out("raftctl", "-ojson", "kv", "range", "--stale", "app/").split())
    if {each["key"]: each["value"] for each in items} != _KEYS:
        raise Failed(f"the keys of {host.name} are not intact")
    request = json.dumps({"key": base64.b64encode(b"app/0").decode()})
    client.until(
        f"cd /shared; {_CURL} --cacert ca.pem --cert app.pem --key app.key --data '{request}'"
        f" https://{ADDRESSES[host.name]}:2379/v3/kv/range | grep -q value"
    )
