"""The failover benchmark's scenarios with nginx, which are timed until an HTTP response.

nginx either runs on all hosts, where the contenders' health checks probe it, or raftd elects it.
"""

import http.client
import time
from contextlib import closing, contextmanager, suppress
from typing import NamedTuple

from tests.hosts.package import faults
from tests.hosts.package.failover_lab import KEEPALIVED, RAFTD
from tests.hosts.package.machine import DEADLINE_S, Failed
from tests.hosts.package.probe import ADDRESS, PAUSE_S

PACKAGES = ("nginx-light", "curl")
INTERVAL_S, TIMEOUT_S, FAILURES = 1, 1, 2
ELECTED = RAFTD._replace(service="nginx.service")
ADD = f"raftctl units add nginx --address {ADDRESS}/24 --ttl 3s"
_LOG = "/var/log/nginx/probes.log"
_CHECK = f"""
[check]
http = "http://127.0.0.1/?{RAFTD.name}"
interval = "{INTERVAL_S}s"
timeout = "{TIMEOUT_S}s"
failures = {FAILURES}
required = false
"""
_SCRIPT = f"""
    script "/usr/bin/curl --silent --fail http://127.0.0.1/?{KEEPALIVED.name}"
    user root
    interval {INTERVAL_S}
    timeout {TIMEOUT_S}
    fall {FAILURES}
    rise 1
"""


class Outage(NamedTuple):
    """The time until the first response from another host."""

    total_s: float
    """Counted from the fault."""
    since_pass_s: float
    """Counted from the last passing probe, and therefore independent of the fault's phase."""


def with_check(contender):
    return contender._replace(
        settings=contender.settings + (_CHECK if contender.is_raftd else _SCRIPT)
    )


def configure(lab):
    """Make each nginx respond with the name of its node, and log the time of each probe."""
    logging = f"log_format probes '$msec $args';\naccess_log {_LOG} probes;\n"
    for node, host in lab.hosts.items():
        host.write("/var/www/html/index.html", node)
        host.write("/etc/nginx/conf.d/probes.conf", logging)
    lab.on_all("systemctl restart nginx")


def elect(lab):
    for host in lab.hosts.values():
        host.sh(ADD)
    lab.contenders.append(ELECTED)


@contextmanager
def stopped(host):
    """Send the signal directly, because the delay of systemctl would count as part of an outage."""
    faults.terminate(faults.control_group(host, "nginx"))
    yield
    host.sh("systemctl restart nginx")


def hung(host):
    return faults.stopped(faults.control_group(host, "nginx"))


def failure(lab, node, fault):
    """Apply `stopped` or `hung` to the holder. Return each contender's `Outage`."""
    host = lab.hosts[node]
    with fault(host):
        since, epoch = time.monotonic(), time.time() - time.monotonic()
        ends = _first_responses(lab, node)
        lines = map(str.split, host.sh(f"tail -n 50 {_LOG}").splitlines())
        passes = {name: float(moment) - epoch for moment, name in lines}
    time.sleep(TIMEOUT_S + INTERVAL_S)  # keepalived needs a passing probe to be a standby again.
    for unit in (unit for each in lab.contenders for unit in each.units):
        host.sh(f"raftctl units reset-failed {unit}")  # Repeated failovers would be delayed.
    return {each: Outage(end - since, end - passes[each.name]) for each, end in ends.items()}


def power_cut(lab, node):
    """Return the time from a power cut until the elected nginx responds on another host."""
    since = time.monotonic()
    lab.hosts.power_off(node)
    end = _first_responses(lab, node)[ELECTED]
    lab.hosts.power_on(node)
    lab.note_start(node)
    lab.settle()
    return end - since


def _first_responses(lab, node):
    """Return when a host other than `node` first responds on each contender's address."""

    def wait(contender):
        lab.hosts.become_client()
        address, end = contender.addresses[0], time.monotonic() + DEADLINE_S
        while time.monotonic() < end:
            # An earlier request would wait for the hung nginx, and measure the client's timeout.
            if lab.probe.holders(address) - {node} and _get(address) in lab.others(node):
                return time.monotonic()
            time.sleep(PAUSE_S / 4)
        raise Failed(f"no host takes nginx on {address} over from {node}")

    return dict(zip(lab.contenders, lab.each(wait, lab.contenders), strict=True))


def _get(address):
    """Return the body of the response, or None. The short timeout for the connection replaces TCP's
    retransmission, which would take a second."""
    connection = http.client.HTTPConnection(address, timeout=PAUSE_S)
    with closing(connection), suppress(OSError, http.client.HTTPException):
        connection.connect()
        connection.sock.settimeout(TIMEOUT_S)
        connection.request("GET", "/")
        return connection.getresponse().read().decode().strip()
    return None
