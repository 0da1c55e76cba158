"""Test in QEMU that a standby never writes to a shared disk with ext4, LUKS or LVM."""

import argparse
import os
import shutil
import tempfile
from contextlib import closing
from pathlib import Path

from tests.hosts.disks import guest
from tests.hosts.disks.lab import enter_own_network, note
from tests.hosts.package import debian
from tests.hosts.shared_disk.lab import SharedDiskLab, system
from tests.hosts.shared_disk.scenarios import SCENARIOS

RESULTS = Path("build/shared-disk")


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.hosts.shared_disk", description=__doc__)
    parser.add_argument("--suite", choices=debian.SUITES, default=debian.SUITES[0])
    suite = parser.parse_args().suite
    if not all(map(shutil.which, ("qemu-system-x86_64", "xzcat"))):
        parser.error("run `apt install qemu-system-x86 xz-utils` first")
    if reason := debian.why_not():
        parser.error(reason)
    tree = system(suite)  # This needs the network.
    package = Path(os.environ[debian.PACKAGE]).resolve()
    enter_own_network()
    with tempfile.TemporaryDirectory(prefix="raftd-shared-disk-", dir="/var/tmp") as directory:
        guest.build(tree, package, Path(directory))
        with closing(SharedDiskLab(Path(directory), suite)) as lab:
            try:
                run(lab)
            except Exception:
                RESULTS.mkdir(parents=True, exist_ok=True)
                lab.save_logs(RESULTS)
                raise
    note(f"All {len(SCENARIOS)} scenarios have passed on {suite}")


def run(lab):
    note("booting the guests")
    lab.boot()
    lab.prepare_disk()
    lab.create_sets()
    for scenario in SCENARIOS:
        note(scenario.__name__)
        scenario(lab, *lab.guests)


if __name__ == "__main__":
    main()
