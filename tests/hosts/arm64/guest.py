"""`system` creates a Debian 12 image for arm64, and `booted` runs it in QEMU.

The host only extracts Debian's packages, and the guest installs them during its first boot. The
host therefore needs no binfmt handler for arm64 programs.
"""

import hashlib
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.hosts.disks.guest import NETWORKS, Guest, spawn
from tests.hosts.disks.lab import note, until
from tests.hosts.package import debian
from tests.support.paths import cache

NETWORK, TAP = NETWORKS["control"], "guest"
_PACKAGES = (
    f"apt,mawk,usr-is-merged,{debian.PACKAGES},busybox-static,linux-image-arm64"
    ",tiny-initramfs,build-essential,cmake,debhelper,dh-python,python3-cffi,python3-dev"
)
_EXTRACT = rf"""
mmdebstrap --quiet --variant=extract --architectures=arm64 --include='?essential' \
    --include={_PACKAGES} \
    --setup-hook='for d in bin sbin lib; do mkdir -p "$1/usr/$d"; ln -s usr/$d "$1"; done' \
    --extract-hook='mkdir "$1/debs"; cp "$1"/var/cache/apt/archives/*.deb "$1/debs"' bookworm tree
mkdir -p image ramdisk/dev ramdisk/root
cp tree/bin/busybox ramdisk; mv tree/boot/vmlinuz-* image/vmlinuz
version=$(ls tree/lib/modules); depmod -b tree "$version"
echo '#!/busybox sh' >ramdisk/init
modprobe -d tree -S "$version" --show-depends -a crc32c_generic ext4 virtio_mmio virtio_blk \
    virtio_net virtio_rng 9pnet_virtio 9p softdog |
    awk '$1 == "insmod" && !n[$2]++ {{print $2}}' |
    while read -r file; do cp "$file" ramdisk; echo "/busybox insmod /$(basename "$file")"; done \
    >>ramdisk/init
cat >>ramdisk/init <<'END'
/busybox ip link set eth0 up; /busybox ip address add {NETWORK}.1/24 dev eth0
/busybox mount -t devtmpfs dev /dev; /busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root "$program"
END
cat >tree/install <<'END'
#!/bin/sh -e
export PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive
mount -t proc proc /proc; mount -t devtmpfs dev /dev
for each in mawk base-passwd base-files dpkg libc6; do
    dpkg --force-depends --install /debs/"$each"_*; rm /debs/"$each"_*
done
echo 'man-db man-db/auto-update boolean false' | debconf-set-selections
dpkg --force-depends --force-unsafe-io --unpack /debs/*; dpkg --configure --pending
systemctl enable shell; systemctl mask systemd-logind getty.target timers.target
sync; echo 'Installation complete'; busybox poweroff -f
END
printf '%s\n' '[Install]' WantedBy=multi-user.target '[Service]' \
    'ExecStart=busybox nc -ll -p 23 -e /bin/sh' >tree/etc/systemd/system/shell.service
echo node1 >tree/etc/hostname; echo '127.0.0.1 localhost node1' >tree/etc/hosts
rm -r tree/debs/linux-image-* tree/debs/tiny-initramfs* tree/lib/modules tree/etc/resolv.conf
chmod +x ramdisk/init tree/install
(cd ramdisk; find . | cpio --quiet -o -H newc) >image/initrd
mke2fs -q -t ext4 -d tree image/root.img 3G >/dev/null
"""
_KERNEL = (
    "console=ttyAMA0 quiet panic=-1 mitigations=off cryptomgr.notests init_on_alloc=0 audit=0"
    " norandmaps"  # QEMU would otherwise translate the libraries again for each process.
)


def _qemu(image, log, program, *options):
    machine = (
        "-nodefaults -display none -no-reboot -M virt -cpu cortex-a72 -m 2048 -serial stdio"
        " -kernel vmlinuz -initrd initrd -device virtio-rng-device"
        " -drive id=root,file=root.img,format=raw,if=none,cache=unsafe"
        " -device virtio-blk-device,drive=root"
    )
    log.unlink(missing_ok=True)
    kernel = f"{_KERNEL} program={program}"
    return spawn(image, log, "qemu-system-aarch64", *machine.split(), *options, "-append", kernel)


def system(log):
    """Return the cached directory with the kernel and the disk. Creating it needs the network."""
    image = cache() / f"arm64-{hashlib.sha256(_EXTRACT.encode()).hexdigest()[:12]}"
    if not image.exists():
        note(f"installing Debian: see {log}")
        cache().mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="arm64-new-", dir=cache()) as directory:
            subprocess.run(["sh", "-ec", _EXTRACT], cwd=directory, check=True)
            new = Path(directory, "image")
            _qemu(new, log, "/install").wait(3600)
            assert b"Installation complete" in log.read_bytes(), f"dpkg has failed: see {log}"
            new.rename(image)
    return image


class Arm64Guest(Guest):
    """The shell of a `Guest`, without its data disks and its other networks."""

    def __init__(self, qemu):
        self.number, self.name, self._processes = 1, "the arm64 guest", [qemu]

    def sh(self, script, status=0, seconds=900):
        return super().sh(script, status, seconds)


@contextmanager
def booted(image, shared, *options):
    """Boot a temporary copy of `image` on the device TAP, with the directory `shared` as /mnt."""
    options += ("-snapshot", "-netdev", f"tap,id=net,ifname={TAP},script=no,downscript=no")
    options += ("-device", "virtio-net-device,netdev=net")
    options += ("-fsdev", f"local,id=shared,path={shared},security_model=none")
    options += ("-device", "virtio-9p-device,fsdev=shared,mount_tag=shared")
    guest = Arm64Guest(_qemu(image, shared / "console.log", "/sbin/init", *options))
    try:
        until(lambda: not guest.is_on or guest.succeeds("true"), "the guest has booted", 900)
        assert guest.is_on, f"QEMU has exited: see {shared}/console.log"
        guest.sh("mount -t 9p shared /mnt; systemctl is-system-running --wait")
        yield guest
    finally:
        guest.attempt("journalctl -o short-precise >/mnt/journal.log")
        guest.power_off()
