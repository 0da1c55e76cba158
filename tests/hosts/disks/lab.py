"""`Lab`: two guests with a replicated disk, a third node outside them, and an observer.

The elected service "writer" writes a line to the disk "log", waits for fdatasync, and then sends
the line to the observer over a network that never fails. It overwrites allocated blocks, as a
database does, because DRBD does not wait for the peer's cache in that case.
"""

import ctypes
import itertools
import json
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftd.client import CallFailed
from raftd.client.blocking import BlockingConnection
from tests.hosts.disks.guest import MAIN, NETWORKS, Guest, ip, spawn
from tests.support.waiting import wait_until

BIN = Path(sys.executable).parent
ADD = f"raftctl --timeout 20 disks add log {MAIN} /srv/log"
_OF_EMULATION = ("elections-frequent", "clock-wrong", "disk-slow", "disk-low", "leader-degraded")
_CLONE_NEWNET = 0x40000000
_WRITER = """
import itertools, os, socket, sys, time
file = os.open(sys.argv[1], os.O_RDWR)
os.lseek(file, os.read(file, 1 << 23).index(0), 0)
observer = socket.socket(type=socket.SOCK_DGRAM)
run = f"{os.uname().nodename[-1]}-{os.urandom(4).hex()}"
for number in itertools.count():
    line = f"{run}-{number}\\n".encode()
    os.write(file, line)
    os.fdatasync(file)
    observer.sendto(line, ("203.0.113.100", 9000))
    time.sleep(0.2)
"""
UNIT = """[Unit]
RequiresMountsFor={0}
[Service]
ExecStart=python3 -IS /opt/writer {0}/lines"""
ALLOCATE = "head -c 4M /dev/zero >{0}/lines; sync"


def note(*words):
    print(time.strftime("%T"), *words, flush=True)


def until(condition, what, patience=240):
    """Like `wait_until`, but leave the processors to the guests."""
    return wait_until(lambda: condition() or time.sleep(1.5), what, patience)


def enter_own_network():
    assert ctypes.CDLL(None).unshare(_CLONE_NEWNET) == 0


class Lab:
    """The process must be in a network namespace of its own."""

    guest_type = Guest
    guest_numbers = (1, 2)

    def __init__(self, directory, suite):
        self.directory, self.suite = directory, suite
        for name in NETWORKS:
            ip(f"link add {name} up type bridge")
        ip("link set lo up")
        ip("address add 192.0.2.3/24 dev raft")
        ip("address add 203.0.113.100/24 dev control")
        self.guests = [self.guest_type(number, directory) for number in self.guest_numbers]
        self.ignored = {*_OF_EMULATION}
        self.acknowledged = []
        """The arrival time and the line of each acknowledged write."""
        threading.Thread(target=self._observe, daemon=True).start()
        self._socket, file = str(directory / "node3.sock"), directory / "node3.toml"
        own = f'name = "node3"\ndata_dir = "{directory}/node3"\nsocket = "{self._socket}"\n'
        file.write_text(own + "priority = 5\n" + file.read_text())
        self.start_third()

    def _observe(self):
        with socket.socket(type=socket.SOCK_DGRAM) as port:
            port.bind(("203.0.113.100", 9000))
            while line := port.recv(100):
                self.acknowledged.append((time.monotonic(), line.decode().strip()))

    def start_third(self):
        words = (BIN / "raftd", "run", "--config", "node3.toml")
        self.third = spawn(self.directory, "node3.log", *words)

    def stop_third(self):
        self.third.kill()
        self.third.wait()

    def boot(self):
        self.restore()
        self.both(self.install_writer)
        start = "cp /root/all/{0}.toml /etc/raftd; systemctl enable --now raftd@{0}; sync"
        self.both(lambda each: each.sh(start.format(each.name)))
        until(lambda: not self.findings(), "the cluster has formed")

    def install_writer(self, guest):
        guest.write("/opt/writer", _WRITER)
        guest.write("/etc/systemd/system/writer.service", UNIT.format("/srv/log"))

    def create_disk(self, device=MAIN):
        add = ADD.replace(MAIN, device)
        first, second = self.guests
        first.sh(f"mkdir -p /srv/log; {ALLOCATE.format('/srv/log')}")
        first.sh(f"{add} --peer node2 --address 198.51.100.1 --peer-address 198.51.100.2")
        second.sh(add)
        first.sh("raftctl disks use log --mkfs")
        self.both("systemctl enable --now raftd-elect@writer; sync")

    def both(self, work):
        with ThreadPoolExecutor() as pool:
            return list(pool.map(work if callable(work) else lambda e: e.sh(work), self.guests))

    def ctl(self, words, status=0):
        """Run raftctl on the third node. With `status` None, any exit status is accepted."""
        command = [BIN / "raftctl", "--socket", self._socket, *words.split()]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=200)
        assert status in {None, done.returncode}, f"raftctl {words}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def move_eventually(self, unit, guest):
        """Move a service to a busy guest, and print each attempt that fails.

        The holder removes a standby from the queue if its node does not report its status within
        0.4 s, and a busy emulated node needs twice as long. The start of a large set can also
        starve an emulated node until it loses the lock."""

        def has_moved():
            try:
                self.ctl(f"--timeout 120 units move {unit} {guest.name}")
            except AssertionError as failure:
                note(f"  {str(failure).strip()}")
                return False
            return True

        until(has_moved, f"{unit} has moved to {guest.name}", 400)

    def findings(self):
        """Return the cause of each finding by its code, except the `ignored` ones."""
        try:
            with BlockingConnection(self._socket, 10) as connection:
                found = connection.call("io.raftd.Node.GetStatus")["status"]["findings"]
        except CallFailed as error:
            return {"no-response": str(error)}
        return {each["code"]: each["cause"] for each in found if each["code"] not in self.ignored}

    def await_finding(self, code, text=""):
        until(lambda: any(text in v for k, v in self.findings().items() if k == code), (code, text))

    def copy(self, guest, name="log"):
        """Return what `raftctl disks` shows about a copy."""
        lines = self.ctl("-o json disks", None).splitlines()
        disks = [json.loads(each) for each in lines if each.startswith("{")]
        copies = [each for disk in disks if disk["disk"] == name for each in disk["copies"]]
        return next((each for each in copies if each["node"] == guest.name), {})

    def await_state(self, guest, state, name="log"):
        until(lambda: self.copy(guest, name).get("state") == state, f"{guest.name} is {state}")

    def writers(self, since):
        """Return the guest of each write that was acknowledged after `since`."""
        recent = itertools.takewhile(lambda each: each[0] > since, reversed(self.acknowledged))
        return [self.guests[int(line[0]) - 1] for _, line in recent]

    def await_write(self, guest=None):
        """Wait for a new write, by `guest` if one is given, and return its guest."""
        since, wanted = time.monotonic() + 0.5, [guest] if guest else self.guests
        return wait_until(lambda: {*self.writers(since)} & {*wanted}, "it writes", 240).pop()

    def assert_silent(self, seconds=10):
        since = time.monotonic()
        time.sleep(seconds)
        assert not self.writers(since), "the service runs, although it must stay down"

    def restore(self):
        """Remove all faults, without any command for raftd or DRBD."""
        if self.third.poll() is not None:
            self.start_third()
        for each in self.guests:
            each.heal()
            if each.is_on:
                each.pause(is_paused=False)
            else:
                each.power_on()
        self.both(Guest.await_boot)
        self.both(lambda each: each.set_disk("running"))

    def settle(self):
        """Wait for two current copies and no findings. Return the primary, and then its peer."""

        def primary():
            writer = self.await_write()
            script = "grep '100: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate' /proc/drbd"
            return not self.findings() and writer.succeeds(script) and writer

        first = until(primary, "the cluster has recovered", 300)
        return first, self.guests[2 - first.number]

    def lost(self, directory="/srv/log"):
        """Return the acknowledged lines that the running service's disk lacks."""
        guest, expected = self.await_write(), list(self.acknowledged)
        script = f"dd if={directory}/lines bs=1M iflag=direct status=none | tr -d '\\0'"
        stored = set(guest.sh(script).split())
        return [line for _, line in expected if line not in stored]

    def gaps(self, since, longer_s=1.5):
        """Describe the periods without an acknowledged write."""
        return [
            f"{end - start:.1f} s ({'stall' if one[0] == other[0] else 'failover'})"
            for (start, one), (end, other) in itertools.pairwise(self.acknowledged)
            if end > since and end - start > longer_s
        ]

    def verify(self, since):
        """Remove the faults, and check that the cluster recovers with all acknowledged writes."""
        self.restore()
        self.settle()
        lost, gaps = self.lost(), self.gaps(since)
        note(f"  {len(self.acknowledged)} acknowledged, {len(lost)} lost; gaps: {', '.join(gaps)}")
        assert not lost, f"acknowledged writes are lost: {lost[:10]}"

    def save_logs(self, directory):
        script = "cat /proc/drbd || true; systemctl list-jobs; journalctl -o short-precise -n 3000"
        for each in self.guests:
            (directory / f"{self.suite}-{each.name}.log").write_text(each.attempt(script, 60)[1])
            (directory / f"{self.suite}-{each.name}.console").write_text(each.read_console())
        note(self.ctl("doctor", None), self.ctl("disks", None), f"The journals are in {directory}")

    def close(self):
        self.stop_third()
        for each in self.guests:
            each.power_off()
