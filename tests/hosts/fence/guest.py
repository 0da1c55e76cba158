"""`Guest`: a system tree in QEMU, with Debian's kernel and three emulated watchdogs.

The chipset's iTCO is watchdog0 after each boot. The drivers for an i6300esb and for a BMC are
installed, but not loaded. The guest has the address of node1, a shell on port 23, and an empty ext4
file system on /dev/vdb.
"""

from __future__ import annotations

import json
import socket
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.paths import cache

MODULES = (
    "virtio_ring virtio virtio_pci_modern_dev virtio_pci_legacy_dev virtio_pci virtio_blk failover"
    " net_failover virtio_net crc16 mbcache jbd2 crc32c_generic ext4 watchdog"
    " lpc_ich intel_pmc_bxt iTCO_vendor_support iTCO_wdt"
)
_FETCH = """
apt-get -qq download $(apt-cache depends linux-image-amd64 | awk '/Depends: linux-/ {print $2}')
dpkg-deb --fsys-tarfile linux-image-*.deb | tar -x --wildcards --transform 's,.*/,,' \\
    '*/vmlinuz-*' '*/drivers/virtio/*.ko' '*/virtio_*.ko' '*failover.ko' '*/crc*.ko' \\
    '*/mbcache.ko' '*/jbd2.ko' '*/ext4.ko' '*/drivers/watchdog/*.ko' '*/ipmi/*.ko' \\
    '*/lpc_ich.ko' '*/intel_pmc_bxt.ko'
rm linux-image-*.deb; mv vmlinuz-* vmlinuz
"""
_INIT = f"""#!/busybox sh
for each in {MODULES}; do /busybox insmod /$each.ko; done
/busybox ip link set lo up; /busybox ip link set eth0 up; /busybox ip addr add 192.0.2.1/24 dev eth0
/busybox mount -t devtmpfs dev /dev; /busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /sbin/init
"""
_BUILD = f"""
mkdir -p initrd/dev initrd/root; chmod +x initrd/init; cp "$1/bin/busybox" initrd
for each in {MODULES}; do [ ! -e "$2/$each.ko" ] || cp "$2/$each.ko" initrd; done
(cd initrd; find . | ./busybox cpio -o -H newc) >initrd.cpio
(cd "$2"; cp softdog.ko watchdog.ko i6300esb.ko ipmi_*.ko "$1/root"); cd "$1/etc/systemd/system"
printf '[Socket]\\nListenStream=23\\nAccept=yes\\n' >shell.socket
printf '[Service]\\nExecStart=-/bin/sh\\nStandardInput=socket\\n' >shell@.service
mkdir -p sockets.target.wants; ln -sf ../shell.socket sockets.target.wants
ln -sf /dev/null "$1/etc/udev/rules.d/80-drivers.rules"  # The tests load the drivers themselves.
cd - >/dev/null; mke2fs -q -t ext4 -d "$1" disk 1G >/dev/null
mke2fs -q -t ext4 data 16M >/dev/null
rm "$1/etc/systemd/system/sockets.target.wants/shell.socket"
"""
INSTALL_MODULES = "mkdir -p /lib/modules/$(uname -r); cp /root/*.ko /lib/modules/*/; depmod; sync"
BOOT_S = 400
_KERNEL = (
    "console=ttyS0 quiet no_timer_check mitigations=off cryptomgr.notests"
    " systemd.hostname=node1 systemd.getty_auto=no net.ifnames=0"
)
_ASK = "exec 3<>/dev/tcp/192.0.2.1/23; cat >&3; timeout 110 cat <&3"


def kernel():
    directory = cache() / "kernel"
    if not all((directory / each).exists() for each in ("vmlinuz", "ipmi_watchdog.ko")):
        directory.mkdir(exist_ok=True)
        subprocess.run(["sh", "-ec", _FETCH], cwd=directory, check=True)
    return directory


class Guest:
    """Commands come from the machine `door`. By QEMU's account, `resets` has the wall-clock time of
    each reset, and `expiries` that of each timeout of the iTCO or the i6300esb."""

    def __init__(self, door):
        self._door = door
        self.resets = []
        self.expiries = []

    @contextmanager
    def running(self, tree, network, directory):
        (directory / "initrd").mkdir()
        (directory / "initrd/init").write_text(_INIT)
        subprocess.run(["sh", "-ec", _BUILD, "sh", tree, kernel()], cwd=directory, check=True)
        for words in ("tuntap add vb-guest mode tap", "link set vb-guest master br0 up"):
            subprocess.run(["ip", "-n", network, *words.split()], check=True)
        options = (
            f"-nodefaults -display none -m 1024 -kernel {kernel()}/vmlinuz -initrd initrd.cpio"
            " -drive file=disk,format=raw,if=virtio,cache=unsafe"
            " -drive file=data,format=raw,if=virtio,cache=unsafe"
            " -serial file:guest.log -M q35 -global ICH9-LPC.noreboot=off -device i6300esb"
            " -device ipmi-bmc-sim,id=bmc -device isa-ipmi-kcs,bmc=bmc"
            " -nic tap,ifname=vb-guest,script=no,downscript=no,model=virtio-net-pci"
        )
        ours, theirs = socket.socketpair()
        monitor = ("-chardev", f"socket,id=m,fd={theirs.fileno()}", "-mon", "m,mode=control")
        command = ["nsenter", f"--net=/run/netns/{network}", "setpriv", "--pdeathsig=KILL"]
        command += ["qemu-system-x86_64", *options.split(), *monitor, "-append", _KERNEL]
        self.qemu = subprocess.Popen(
            command, cwd=directory, pass_fds=[theirs.fileno()], start_new_session=True
        )
        with self.qemu, ours:
            theirs.close()
            try:
                with suppress(OSError):  # its watchdog runs in real time, however busy we are
                    Path(f"/proc/{self.qemu.pid}/autogroup").write_text("-12")
                self._monitor = ours
                self.tell_qemu("qmp_capabilities")
                threading.Thread(target=self._listen, args=(ours,), daemon=True).start()
                yield self
            finally:
                self.qemu.kill()

    def tell_qemu(self, command, **arguments):
        self._monitor.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())

    def _listen(self, monitor):
        with suppress(ConnectionResetError), monitor.makefile() as lines:
            for each in map(json.loads, lines):
                if each.get("event") in {"RESET", "WATCHDOG"}:
                    when = each["timestamp"]
                    times = self.resets if each["event"] == "RESET" else self.expiries
                    moment = when["seconds"] + when["microseconds"] / 1e6
                    if not times or moment > times[-1] + 5:  # the firmware resets a second time
                        times.append(moment)

    def sh(self, script, seconds=0):
        """Returns its output. If it fails, it is repeated for so long."""
        end = time.monotonic() + seconds
        while True:
            text = f"(set -e; {script}) </dev/null 2>&1; echo status $?; exit\n"
            said = self._door.run("bash", "-ec", _ASK, text=text, check=False).stdout.strip()
            if said.endswith("status 0"):
                return said.removesuffix("status 0").strip()
            assert time.monotonic() < end, f"{script}: {said}"
            time.sleep(3)
