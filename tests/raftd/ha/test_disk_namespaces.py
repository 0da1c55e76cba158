"""`evict` with real mount namespaces. A tmpfs stands in for the disk."""

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from raftd.ha.local.namespaces import evict

_KINDS = {
    "private": ("--mount", "true"),
    "nested": ("--mount", "mount -t tmpfs none disk/inner"),
    "rootless": ("-rm", "true"),
    "bind": ("--mount", "mount --bind disk other"),
    "subdirectory": ("--mount", "mount --bind disk/inner disk/inner"),
}


def _try(seed):
    choose, processes, killed = random.Random(seed), {}, set()
    is_empty = seed % 2
    script = "mkdir -p disk other" if is_empty else "mkdir -p disk/stray other"
    subprocess.run(
        ["sh", "-ec", f"{script}; mount -t tmpfs none disk; mkdir disk/inner"], check=True
    )
    device = f"0:{os.minor(Path('disk').stat().st_dev)}"
    for kind in choose.sample([*_KINDS] * 2, 9):
        flags, setup = _KINDS[kind]
        words = ["unshare", flags, "sh", "-ec", f"{setup}; echo; exec sleep 60"]
        process = subprocess.Popen(words, stdout=subprocess.PIPE)
        assert process.stdout.readline()
        processes[str(process.pid)] = kind
    subprocess.run(["umount", "disk"], check=True)
    evict(device, f"{Path.cwd()}/disk", killed.add)
    doomed = {"bind", "subdirectory", *(() if is_empty else ("rootless",))}
    assert killed == {pid for pid, kind in processes.items() if kind in doomed}
    for pid in processes.keys() - killed:
        assert f" {device} " not in Path(f"/proc/{pid}/mountinfo").read_text()
    assert [each.name for each in Path("disk").iterdir()] == ([] if is_empty else ["stray"])


@pytest.mark.system
@pytest.mark.parametrize("seed", range(2))
def test_a_process_is_killed_only_for_a_bind_mount_or_a_failed_unmount(tmp_path, seed):
    isolated = ["unshare", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*isolated, "unshare", "-rm", "true"], check=False).returncode:
        pytest.skip("needs root and user namespaces")
    subprocess.run([*isolated, sys.executable, "-P", __file__, str(seed)], cwd=tmp_path, check=True)


if __name__ == "__main__":
    _try(int(sys.argv[1]))
