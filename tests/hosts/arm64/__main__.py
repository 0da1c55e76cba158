"""Build the package in an emulated arm64 guest with Debian 12, and test it in a fresh guest.

The guests have no internet access. The package and the logs are saved in build/arm64.
"""

import argparse
import ctypes
import os
import shutil
import subprocess
import sys

from tests.hosts.arm64 import checks
from tests.hosts.arm64.guest import NETWORK, TAP, booted, system
from tests.hosts.disks.guest import ip
from tests.hosts.disks.lab import note
from tests.support.paths import REPOSITORY

RESULTS = REPOSITORY / "build/arm64"
_TOOLS = {
    "qemu-system-aarch64": "qemu-system-arm",
    "mmdebstrap": "mmdebstrap",
    "lintian": "lintian",
    "cpio": "cpio",
    "depmod": "kmod",
    "mke2fs": "e2fsprogs",
    "ip": "iproute2",
}
_SOURCES = "LICENSE *.md pyproject.toml debian docs etc packaging raftctl raftd"
_BUILD = """
mkdir /root/raftd; cd /root/raftd; tar -xf /mnt/sources.tar; rm /mnt/sources.tar
dpkg-buildpackage --build=any --no-sign --no-pre-clean --check-builddeps >/mnt/build.log 2>&1
cp ../raftd_*.deb /mnt
"""
_VIRTUAL_TIME = ("-icount", "shift=0")
"""One instruction takes a nanosecond of the guest's time, so raftd's default timeouts suffice even
if the emulation is slow or the host is busy."""
_CLONE_NEWNET = 0x40000000


def packages():
    return [*RESULTS.glob("raftd_*_arm64.deb")]


def parse():
    parser = argparse.ArgumentParser(prog="python -m tests.hosts.arm64", description=__doc__)
    parser.add_argument("--reuse", action="store_true", help="test the package of the previous run")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("run this test as root")
    if missing := [package for tool, package in _TOOLS.items() if not shutil.which(tool)]:
        parser.error(f"run `apt install {' '.join(missing)}` first")
    if options.reuse and len(packages()) != 1:
        parser.error(f"--reuse needs exactly one package in {RESULTS}")
    return options


def build(image):
    note(f"building the package: see {RESULTS}/build.log")
    for each in packages():
        each.unlink()
    script = f'tar --exclude=__pycache__ -cf "$0/sources.tar" {_SOURCES}'
    subprocess.run(["sh", "-c", script, RESULTS], cwd=REPOSITORY, check=True)
    with booted(image, RESULTS) as guest:
        guest.sh(_BUILD, seconds=7200)


def main():
    options = parse()
    RESULTS.mkdir(parents=True, exist_ok=True)
    fetch = [sys.executable, REPOSITORY / "packaging/carry.py", "fetch", "aarch64"]
    subprocess.run(fetch, check=True)
    image = system(RESULTS / "install.log")

    assert ctypes.CDLL(None).unshare(_CLONE_NEWNET) == 0
    ip(f"tuntap add {TAP} mode tap")
    ip(f"address add {NETWORK}.100/24 dev {TAP}")
    for device in ("lo", TAP):
        ip(f"link set {device} up")
    if not options.reuse:
        build(image)
    (package,) = packages()
    note("running lintian")
    subprocess.run(["lintian", "--fail-on", "error,warning", package], check=True)
    note("booting a fresh guest")
    with booted(image, RESULTS, *_VIRTUAL_TIME) as guest:
        for check in checks.ALL:
            note(check.__name__)
            check(guest)
    note(f"{package} has passed all checks")


if __name__ == "__main__":
    main()
