"""Faults for `Hosts`: frozen disks, paused processes, network blackouts, and load.

Each fault ends with its `with` block or its call, also after an error.
"""

import os
import signal
import stat
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.hosts.package.machine import Failed

DATA = "var/lib/raftd"
_DISK_BYTES = 2 << 30
_FREEZE = """
trap "" HUP INT PIPE TERM
exec 3<"$0"
fsfreeze --freeze /dev/fd/3 || exit
echo
read -r _
fsfreeze --unfreeze /dev/fd/3
"""
"""It thaws at the end of its input, and therefore also if the tests are killed. A process that
waits for a frozen file system cannot be killed, so its host could not be stopped otherwise."""
_BLACKOUT = """
table bridge blackout {{
    set hosts {{ type ifname; flags timeout; }}
    chain forward {{ type filter hook forward priority 0; }}
}}
flush chain bridge blackout forward
flush set bridge blackout hosts
add rule bridge blackout forward iifname @hosts drop
add rule bridge blackout forward oifname @hosts drop
add element bridge blackout hosts {{ {} }}
"""
_LOADS = {
    "load-cpu1": "gzip </dev/urandom >/dev/null",
    "load-cpu2": "gzip </dev/urandom >/dev/null",
    "load-disk": f"while dd if=/dev/zero of=/{DATA}/load bs=1M count=64 conv=fsync status=none;"
    " do :; done",
}


@contextmanager
def loop_device(image, *options):
    """Yield a new loop device. The kernel deletes it after the block, once it is not mounted."""
    attach = ["losetup", "--find", "--show", *options, image]
    device = Path(subprocess.check_output(attach, text=True).strip())
    with device.open("rb"):
        subprocess.run(["losetup", "--detach", device], check=True)
        yield device


def add_data_disk(host, where=DATA):
    """Mount a new ext4 file system on a loop device for raftd's data, until the host's next boot.

    The kernel deletes the device and its image when the host stops."""
    with tempfile.NamedTemporaryFile(dir="/var/tmp", prefix="raftd-disk-") as image:
        image.truncate(_DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_journal_init", image.name], check=True)
        with loop_device(image.name, "--direct-io=on") as device:
            node = host.process_directory() / "root/dev/data"
            node.unlink(missing_ok=True)
            os.mknod(node, stat.S_IFBLK | 0o600, device.stat().st_rdev)
            host.sh(f"mkdir -p /{where}; mount -o noinit_itable /dev/data /{where}")


@contextmanager
def frozen_disk(host, where=DATA):
    """Block all writes to the file system of `add_data_disk`."""
    root = host.process_directory() / "root"
    if (root / where).stat().st_dev != (root / "dev/data").stat().st_rdev:
        raise Failed(f"/{where} of {host.name} is not on its loop device")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    command = ["sh", "-c", _FREEZE, root / where]
    with subprocess.Popen(command, start_new_session=True, **pipes) as freezer:
        if not freezer.stdout.readline():
            raise Failed(f"cannot freeze /{where} of {host.name}")
        yield


def control_group(host, unit=""):
    """Return the directory of a running unit's control group. By default it is the whole host's."""
    top = host.process_directory() / "root/sys/fs/cgroup"
    return top / host.show(unit, "ControlGroup").lstrip("/") if unit else top


@contextmanager
def stopped(group):
    """Pause the present processes of a control group. systemd may kill and replace them."""
    with ExitStack() as stack:
        for pid in (group / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                process = os.pidfd_open(int(pid))
                stack.callback(os.close, process)
                stack.callback(_signal, process, signal.SIGCONT)
                _signal(process, signal.SIGSTOP)
        yield


def terminate(group):
    """Send SIGTERM to the processes of a control group."""
    for pid in (group / "cgroup.procs").read_text().split():
        with suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGTERM)


def _signal(process, number):
    with suppress(ProcessLookupError):
        signal.pidfd_send_signal(process, number)


@contextmanager
def frozen(group):
    """Pause all processes of a control group, including those that systemd starts meanwhile."""
    try:
        (group / "cgroup.freeze").write_text("1")
        yield
    finally:
        with suppress(FileNotFoundError):  # systemd has removed the group.
            (group / "cgroup.freeze").write_text("0")


def begin_blackout(hosts, nodes, seconds):
    """Drop the packets between `nodes` and all other hosts. The client still reaches every host.

    The kernel ends the blackout, so a busy machine does not make it longer."""
    ports = ", ".join(f'"vb-{node}" timeout {round(seconds * 1000)}ms' for node in nodes)
    nft = ["nsenter", f"--net=/run/netns/{hosts.network}", "nft", "--file", "-"]
    subprocess.run(nft, input=_BLACKOUT.format(ports), text=True, check=True)


def blackout(hosts, nodes, seconds):
    begin_blackout(hosts, nodes, seconds)
    time.sleep(seconds)


@contextmanager
def load(hosts):
    """Run two busy processes on each host, and one that writes to the disk with raftd's data."""
    try:
        for host in hosts.values():
            for unit, script in _LOADS.items():
                host.run("systemd-run", "--collect", f"--unit={unit}", "sh", "-c", script)
        yield
        for host in hosts.values():
            host.sh("; ".join(f"systemctl is-active {unit}" for unit in _LOADS))
    finally:
        for host in hosts.values():
            host.run("systemctl", "stop", *_LOADS, check=False)
