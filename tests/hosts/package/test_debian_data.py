"""Which of Debian's services have local data while they work, as docs/install/recipes.md says."""

from __future__ import annotations

import json
from contextlib import contextmanager
from typing import NamedTuple

import pytest

from tests.hosts.package import debian
from tests.hosts.package.machine import Machine

pytestmark = pytest.mark.long

PACKAGES = (
    *("nginx-light", "haproxy", "unbound", "dns-root-data", "dnsmasq", "postfix", "samba"),
    *("smbclient", "redis-server", "postgresql", "curl", "bind9-dnsutils", "procps", "iproute2"),
)
SEARCH = """
import json, pathlib, subprocess, sys, time
sys.path.insert(0, "/usr/lib/raftd")
from raftd.ha.systemd.local_data import directories
group, use = sys.argv[1:]
client = subprocess.Popen(["sh", "-ec", use], stdout=sys.stderr)
seen = set()
while True:
    has_ended = client.poll() is not None
    files = pathlib.Path("/sys/fs/cgroup/system.slice", group).rglob("cgroup.procs")
    pids = [int(pid) for file in files for pid in file.read_text().split()]
    assert pids
    seen.update(directories([pids], []))
    if has_ended:
        print(json.dumps(sorted(seen)))
        sys.exit(client.returncode)
    time.sleep(0.02)
"""
"""Prints what any search shows during the use, because a busy server repeats that state."""
PROXY = """cat >/etc/nginx/conf.d/proxy.conf <<END
proxy_cache_path /var/lib/nginx/cache keys_zone=pages:1m use_temp_path=off;
server { listen 81; client_max_body_size 0; location / { proxy_pass http://127.0.0.1; } }
server { listen 82; proxy_cache pages; proxy_cache_valid 1m; location / { proxy_pass http://127.0.0.1; } }
END
truncate -s 20M /var/www/html/big"""  # noqa: E501
FETCH = "curl -sf -o /dev/null --limit-rate 8M http://127.0.0.1"
MAIL = "curl -sf -k --mail-from root@localhost --mail-rcpt root -T /etc/services smtp://127.0.0.1"
DHCP = """printf 'dhcp-range=192.0.2.50,192.0.2.60\\n' >/etc/dnsmasq.d/dhcp.conf
echo '0 02:00:00:00:00:50 192.0.2.50 client *' >/var/lib/misc/dnsmasq.leases"""
SHARE = r"""mkdir -m 777 /srv/share
printf '[share]\npath=/srv/share\nguest ok=yes\nread only=no\n' >>/etc/samba/smb.conf"""
UPLOAD = "smbclient -N //127.0.0.1/share -c 'put /etc/services a'"
BRIEFLY_OPEN = ("/var/spool/postfix/", "/var/mail", "/srv/share")
"""These contain real data, which only a search at the right moment shows."""
DIG = "for i in 1 2 3; do dig @127.0.0.1 localhost | grep 127.0.0.1; done"


class Case(NamedTuple):
    unit: str
    prepare: str
    use: str
    data: list[str]
    """The directories that the searches must show, apart from those in BRIEFLY_OPEN."""


CASES = {
    "nginx": Case(
        "nginx",
        PROXY,
        f"{FETCH}/; {FETCH}:81/big; {FETCH}:82/big; {FETCH}:82/big;"
        f" {FETCH}:81/ -T /var/www/html/big || test $? = 22",
        [],
    ),
    "haproxy": Case(
        "haproxy",
        r"printf '\nfrontend test\n bind :8080\n monitor-uri /\n' >>/etc/haproxy/haproxy.cfg",
        f"{FETCH}:8080/; systemctl reload haproxy; sleep 1; {FETCH}:8080/",
        [],
    ),
    "unbound": Case("unbound", "", f"{DIG}; unbound-control reload; {DIG}", []),
    "dnsmasq": Case("dnsmasq", "", DIG, []),
    "dnsmasq with DHCP": Case("dnsmasq", DHCP, DIG, ["/var/lib/misc"]),
    "postfix": Case("postfix", "", f"{MAIL}; {MAIL} --ssl-reqd; sleep 2", []),
    "samba": Case("smbd", SHARE, UPLOAD, ["/var/lib/samba"]),
    "redis": Case("redis-server", "", "redis-cli set a b; redis-cli save", ["/var/lib/redis"]),
}


@contextmanager
def idle_host(system, shared, log):
    """Boot a host on which none of the services runs, because some of them need the same port."""
    tree = debian.system(system.name.partition("-")[0], *PACKAGES)
    with debian.installed(tree, shared / "raftd.deb") as copy:
        for link in (copy / "etc/systemd/system/multi-user.target.wants").iterdir():
            link.unlink()
        with Machine(copy, shared, log) as host:
            yield host


def test_only_the_services_that_keep_state_have_local_data(system, shared, tmp_path):
    cases = dict(CASES)
    if system.name.startswith("bookworm"):  # There, postfix.service has no processes.
        cases["postfix"] = cases["postfix"]._replace(unit="postfix@-")
    with idle_host(system, shared, tmp_path / "console.log") as host:
        detected = {name: search(host, case) for name, case in cases.items()}
    assert detected == {name: case.data for name, case in CASES.items()}


def search(host, case):
    host.sh(f"{case.prepare}\nsystemctl restart {case.unit}")
    group = host.show(case.unit, "ControlGroup").removeprefix("/system.slice/")
    output = host.out("python3", "-c", SEARCH, group, case.use)
    host.sh(f"systemctl stop {case.unit}")
    return [path for path in json.loads(output) if not path.startswith(BRIEFLY_OPEN)]
