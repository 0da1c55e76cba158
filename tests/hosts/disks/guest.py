"""`build` creates a disk image with Debian's kernel and raftd, and `Guest` runs it in QEMU.

A guest has three networks, and a shell on port 23. nbdkit serves its data disks through a
write-back cache, so a power cut loses every write that has not been flushed.
"""

import json
import re
import shlex
import signal
import socket
import subprocess
from pathlib import Path

from tests.hosts.package import debian
from tests.hosts.package.ordering import ordering_cycles
from tests.support.waiting import wait_until

NETWORKS = {"raft": "192.0.2", "drbd": "198.51.100", "control": "203.0.113"}
DISKS = {"main": "64M", "spare": "256M"}
MAIN, SPARE = (f"/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_{name}" for name in DISKS)
_SCSI = "$(dirname $(grep -l main /sys/class/scsi_disk/*/device/vpd_pg83))"
_PACKAGES = (
    *("udev", "kmod", "iproute2", "busybox-static", "drbd-utils", "e2fsprogs", "postgresql"),
    *("linux-image-amd64", "tiny-initramfs", "nfs-kernel-server"),
)
_KERNEL = (
    "console=ttyS0 quiet no_timer_check mitigations=off cryptomgr.notests net.ifnames=0"
    " tsc=reliable init_on_alloc=0 audit=0 apparmor=0 selinux=0 systemd.getty_auto=no"
    " norandmaps"  # QEMU would otherwise translate the libraries again for each process.
)
_BUILD = r"""
mkdir -p ramdisk/dev ramdisk/root; cp "$1/bin/busybox" ramdisk; cp "$1"/boot/vmlinuz-* vmlinuz
echo '#!/busybox sh' >ramdisk/init; chmod +x ramdisk/init
chroot "$1" modprobe -S "$(ls "$1/lib/modules")" --show-depends -a crc32c_generic virtio_pci \
    virtio_blk virtio_net ext4 | awk '$1 == "insmod" && !seen[$2]++ {print $2}' |
    while read -r file; do
        name=$(basename "$file" .xz); xzcat -f "$1/$file" >"ramdisk/$name"
        echo "/busybox insmod /$name" >>ramdisk/init
    done
cat >>ramdisk/init <<END
i=0; for net in $3; do
    /busybox ip link set eth\$i up; /busybox ip addr add \$net.\$number/24 dev eth\$i; i=\$((i + 1))
done
/busybox mount -t devtmpfs dev /dev; /busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /sbin/init
END
(cd ramdisk; find . | ./busybox cpio -o -H newc 2>/dev/null) >initrd
printf '%s\n' '[Unit]' DefaultDependencies=no '[Install]' WantedBy=sysinit.target '[Service]' \
    'ExecStart=busybox nc -ll -p 23 -e /bin/sh' >"$1/etc/systemd/system/shell.service"
systemctl -q --root="$1" enable shell
[ ! -e "$1/etc/exports" ] || systemctl -q --root="$1" disable nfs-server
systemctl -q --root="$1" mask systemd-logind getty.target modprobe@.service e2scrub_reap
cp "$2" "$1/root/raftd.deb"
(cd "$1"; rm -rf etc/hostname var/cache/apt etc/systemd/system/timers.target.wants \
    etc/systemd/system/*.wants/postgresql.service lib/modules/*/kernel/drivers/gpu)
echo '127.0.0.1 localhost' >"$1/etc/hosts"
chroot "$1" raftd init --trust-network --directory /root/all node1=192.0.2.1 node2=192.0.2.2 \
    node3=192.0.2.3 >/dev/null
# With the default interval, heartbeats would take a third of an emulated processor.
sed -i '1i election_timeout_ms = [2500, 5000]\nheartbeat_interval_ms = 600' "$1"/root/all/*.toml
rm "$1/etc/raftd/node1.toml"; cp "$1/root/all/node3.toml" .
mke2fs -q -t ext4 -d "$1" root.img 2G >/dev/null
"""


def system(suite):
    return debian.system(suite, *_PACKAGES)


def build(base, package, directory, installed=None):
    """The image has `package` as /root/raftd.deb. Another package may be `installed`."""
    with debian.installed(base, installed or package) as tree:
        words = ["sh", "-ec", _BUILD, "sh", tree, package, " ".join(NETWORKS.values())]
        subprocess.run(words, cwd=directory, check=True)


def ip(words):
    subprocess.run(["ip", *words.split()], check=True)


def spawn(directory, log, *words):
    with (directory / log).open("a") as file:
        command = ["setpriv", "--pdeathsig=KILL", *words]
        streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
        return subprocess.Popen(command, cwd=directory, **streams)


class Guest:
    def __init__(self, number, directory):
        self.number = number
        self.name = f"node{number}"
        self.is_paused = False
        self._directory = directory / self.name
        self._directory.mkdir()
        self._processes = []
        """QEMU comes first."""
        for network in NETWORKS:
            ip(f"tuntap add {network}{number} mode tap")
        self.heal()
        self.reinstall()

    def reinstall(self):
        script = "rm -f *.img; cp --sparse=always ../root.img ."
        script += "".join(f"; truncate -s {size} {name}.img" for name, size in DISKS.items())
        subprocess.run(["sh", "-ec", script], cwd=self._directory, check=True)

    @property
    def is_on(self):
        return bool(self._processes) and self._processes[0].poll() is None

    def read_console(self):
        return (self._directory / "console.log").read_text(errors="replace")

    def power_on(self, drives=DISKS):
        """The kernel names the drives /dev/sda and /dev/sdb in the order of `drives`."""
        self.power_off()
        here, number = self._directory, self.number
        options = (
            "-nodefaults -display none -m 1024 -kernel ../vmlinuz -initrd ../initrd -serial stdio"
            " -drive file=root.img,format=raw,if=virtio,cache=unsafe -device virtio-scsi-pci"
            " -qmp unix:qmp,server=on,wait=off"
        )
        options += self._attach(drives)
        for index, name in enumerate(NETWORKS):
            options += f" -netdev tap,id={name},ifname={name}{number},script=no,downscript=no"
            options += f" -device virtio-net-pci,netdev={name},mac=02:00:00:00:0{index}:0{number}"
            options += ",romfile="
        kernel = f"{_KERNEL} number={number} systemd.hostname=host{number}"
        # A guest that calibrates its clock on a busy machine can be wrong by a large factor.
        if found := re.search(r"bogomips\s*: (\S+)", Path("/proc/cpuinfo").read_text()):
            kernel += f" tsc_early_khz={float(found[1]) * 500:.0f}"
        qemu = ("qemu-system-x86_64", *options.split(), "-append", kernel)
        self._processes.insert(0, spawn(here, "console.log", *qemu))

    def _attach(self, drives):
        """Start the servers of the data disks, and return QEMU's options for them."""
        here = self._directory
        options = ""
        for name in drives:
            for suffix in ("sock", "pid", "pause"):
                (here / f"{name}.{suffix}").unlink(missing_ok=True)
            server = f"nbdkit -f -U {name}.sock -P {name}.pid --filter=pause --filter=cache"
            server += f" file {name}.img cache=writeback pause-control={name}.pause"
            self._processes.append(spawn(here, "nbdkit.log", *server.split()))
            wait_until((here / f"{name}.pid").exists, "nbdkit listens")
            options += f" -blockdev nbd,node-name={name}0,server.type=unix,server.path={name}.sock"
            options += f" -blockdev raw,node-name={name},file={name}0"
            options += f" -device scsi-hd,drive={name},device_id={name}"
        return options

    def await_boot(self):
        script = "systemctl is-system-running --wait | grep -E 'running|degraded' || ! sleep 1"
        wait_until(lambda: self.succeeds(script), f"{self.name} has booted", 400)
        wait_until(lambda: self.succeeds("udevadm settle"), "the devices are there", 200)

    def power_off(self):
        for each in self._processes:
            each.kill()
            each.wait()
        self._processes, self.is_paused = [], False

    def shut_down(self):
        """Shut down in order. This must take less than systemd's timeout for one unit."""
        self.sh("systemctl --no-block start --job-mode=replace-irreversibly poweroff.target")
        wait_until(lambda: not self.is_on, f"{self.name} has shut down", 85)
        self.power_off()

    def assert_no_ordering_cycle(self, *units):
        """systemd can order these units together, and has never had to break a cycle."""
        assert not (found := ordering_cycles(self, *units)), found
        self.sh("journalctl -q -p warning _PID=1 | grep 'ordering cycle'", 1)

    def pause(self, is_paused=True):
        self.is_paused = is_paused
        self._processes[0].send_signal(signal.SIGSTOP if is_paused else signal.SIGCONT)

    def cut(self, *networks):
        for each in networks:
            ip(f"link set {each}{self.number} nomaster")

    def heal(self, *networks):
        for each in networks or NETWORKS:
            ip(f"link set {each}{self.number} master {each} up")

    def set_disk(self, state):
        """Make the main disk fail with "offline", and recover with "running"."""
        self.sh(f"echo {state} >{_SCSI}/state")

    def hang_disk(self, hangs=True):
        """Make the main disk stop responding, without any error or timeout."""
        self.sh(f"echo 3600 >{_SCSI}/timeout")
        with self._connect("main.pause") as control:
            control.sendall(b"p" if hangs else b"r")
            assert control.recv(1) == (b"P" if hangs else b"R")

    def set_bad_sector(self, sector):
        """Make all reads of one sector of the main disk fail. None repairs the sector."""
        rule = {"event": "none", "iotype": "read", "errno": 5, "sector": sector}
        bad = {"driver": "blkdebug", "node-name": "bad", "image": "main0", "inject-error": [rule]}
        main = {"driver": "raw", "node-name": "main", "file": "bad" if sector else "main0"}
        reopen, delete = ("reopen", {"options": [main]}), ("del", {"node-name": "bad"})
        steps = [("add", bad), reopen] if sector else [reopen, delete]
        for name, arguments in steps:
            self.ask_qemu(f"blockdev-{name}", arguments)

    def ask_qemu(self, command, arguments=None):
        """Return the result of a QMP command."""
        with self._connect("qmp") as monitor, monitor.makefile() as lines:
            replies = (line for line in map(json.loads, lines) if {"return", "error"} & {*line})
            for name, values in ("qmp_capabilities", {}), (command, arguments or {}):
                monitor.sendall(json.dumps({"execute": name, "arguments": values}).encode())
                reply = next(replies)
                assert "return" in reply, reply
        return reply["return"]

    def _connect(self, name):
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(60)
        wait_until(
            lambda: not connection.connect_ex(str(self._directory / name)), f"{name} listens"
        )
        return connection

    def attempt(self, script, seconds=180):
        """Return a script's exit status and output. The status is None if there is no response."""
        data = b""
        try:
            with socket.create_connection((f"{NETWORKS['control']}.{self.number}", 23), 5) as shell:
                shell.settimeout(seconds)
                shell.sendall(f"(set -e; {script}\n) </dev/null 2>&1; echo @$?@; exit\n".encode())
                while not data.endswith(b"@\n"):
                    if not (part := shell.recv(1 << 16)):
                        raise ConnectionResetError
                    data += part
        except OSError as error:
            return None, f"{data.decode(errors='replace')} ({error!r})"
        output, status, _ = data.decode(errors="replace").rsplit("@", 2)
        return int(status), output.strip()

    def succeeds(self, script):
        return self.attempt(script)[0] == 0

    def sh(self, script, status=0, seconds=180):
        found, output = self.attempt(script, seconds)
        assert found == status, f"on {self.name}, `{script}` exited with {found}: {output}"
        return output

    def run(self, *words, text=""):
        """Run a command for tests.hosts.package.pages."""
        return subprocess.CompletedProcess(words, 0, self.sh(shlex.join(words), seconds=400), "")

    def write(self, path, text):
        self.sh(f"cat >{path} <<'END OF FILE'\n{text}\nEND OF FILE\nsync {path}")
