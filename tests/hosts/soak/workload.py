"""What the hosts run: a service, an address, a job and backups, with an etcd port for clients."""

from __future__ import annotations

from tests.hosts.chaos.shapes import SHAPES, UNITS, Shape, serving
from tests.hosts.package.hosts import ADDRESSES
from tests.hosts.package.machine import Machine

LIMITS = {
    "entry_bytes": 64 << 10,
    "append_bytes": 1 << 20,
    "log_memory_bytes": 1 << 20,
    "segment_bytes": 128 << 10,
    "snapshot_log_bytes": 256 << 10,
}
"""So small that snapshots are taken and sent all the time."""
PLAINTEXT_PORT = 2379
TLS_PORT = 2380
METRICS_PORT = 9723
JOB_LOG = "/var/log/job"
"""Each run of the job appends a line."""
BACKUP_LOG = "/var/log/backups"
"""Each successful backup appends a line."""

_SERVICE = Shape(
    "web",
    "web.service",
    "web.service",
    {
        f"{UNITS}/web.service": (
            "[Unit]\nWants=raftd-address@192.0.2.10-24.service\n"
            f"After=raftd-address@192.0.2.10-24.service\n{serving('web', 8001)}"
        )
    },
    port=8001,
    addresses=("192.0.2.10",),
    settings=(
        'ttl = "4s"\nnotify = "true"\npreflight = "true"\n'
        '[check]\nhttp = "http://127.0.0.1:8001/"\ninterval = "0.5s"\n'
    ),
)
SETS = (_SERVICE, SHAPES["vip"])

_SETTINGS = """
[etcd]
listen = ["http://{address}:{plaintext}", "https://{address}:{tls}"]
allow_plaintext = true
allow_no_certificate = true
[metrics]
listen = "{address}:{metrics}"
[limits]
history_bytes = "1MiB"
"""
_FILES = {
    "job.service": f"[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo >>{JOB_LOG}'\n",
    "job.timer": (
        "[Timer]\nOnCalendar=*:*:0/10\nAccuracySec=1s\n[Install]\nWantedBy=timers.target\n"
    ),
    "raftd-backup@.timer.d/soak.conf": (
        "[Timer]\nOnCalendar=\nOnCalendar=*:*:5/20\nRandomizedDelaySec=0\nAccuracySec=1s\n"
    ),
    "raftd-backup@.service.d/soak.conf": (
        f"[Service]\nEnvironment=BACKUPS_KEPT=3\nExecStartPost=+/bin/sh -c 'echo >>{BACKUP_LOG}'\n"
    ),
}


def start(host: Machine) -> None:
    """Start the host's node and its timers. The host must have its certificate.

    The limits must apply from the first start, or the first log segment would last for hours."""
    node = host.name
    members = [f"{name}={address}" for name, address in ADDRESSES.items()]
    host.run("raftd", "init", "--tls", *members)
    settings = _SETTINGS.format(
        address=ADDRESSES[node], plaintext=PLAINTEXT_PORT, tls=TLS_PORT, metrics=METRICS_PORT
    )
    settings += "".join(f"{name} = {size}\n" for name, size in LIMITS.items())
    host.run("tee", "--append", f"/etc/raftd/{node}.toml", text=settings)
    for name, text in _FILES.items():
        host.run("install", "-D", "--mode=644", "/dev/stdin", f"{UNITS}/{name}", text=text)
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", "--now", f"raftd@{node}")
    host.until("raftctl leader")
    host.sh("raftctl once --install job.service --every 8s --overdue 2m")
    timers = ("job.timer", f"raftd-backup@{node}.timer")
    host.run("systemctl", "enable", "--now", *timers)
