"""`Disk`: an ext4 file system on a loop device that can be slow, frozen or uncached. Needs root."""

import os
import subprocess
import threading
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path

CONDITIONS = ("healthy", "slow", "frozen", "uncached")
WRITES_A_SECOND = 15
READS_A_SECOND = 100
FROZEN_S, THAWED_S = 3, 2
_V1 = Path("/sys/fs/cgroup/blkio")


class Disk(ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.path, image = directory / "disk", directory / "image"
        self.path.mkdir()
        subprocess.run(["truncate", "-s", "16G", image], check=True)
        subprocess.run(["mkfs.ext4", "-q", image], check=True)
        subprocess.run(["mount", "-o", "loop,noinit_itable", image, self.path], check=True)
        self.callback(subprocess.run, ["umount", self.path], check=True)
        self._group = _parent_group() / directory.name
        self._group.mkdir()
        self.callback(self._group.rmdir)

    def add_process(self, pid):
        (self._group / "cgroup.procs").write_text(str(pid))

    def healthy(self):
        return nullcontext()

    def slow(self):
        return self._throttled("write", WRITES_A_SECOND)

    def frozen(self):
        # A process of its own thaws the disk even if this one is killed.
        script = f'fsfreeze -f "$0" && sleep {FROZEN_S} && fsfreeze -u "$0"'
        command = ["setsid", "-fw", "sh", "-c", script, self.path]
        return _repeated(lambda: subprocess.run(command, check=True), THAWED_S)

    @contextmanager
    def uncached(self):
        self._drop_cache()
        with self._throttled("read", READS_A_SECOND), _repeated(self._drop_cache, 1):
            yield

    def _drop_cache(self):
        for path in self.path.rglob("*"):
            with suppress(OSError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    @contextmanager
    def _throttled(self, kind, per_second):
        self._limit(kind, per_second)
        try:
            yield
        finally:
            self._limit(kind, 0)

    def _limit(self, kind, per_second):
        number = self.path.stat().st_dev
        device = f"{os.major(number)}:{os.minor(number)}"
        if _V1.exists():
            file, value = f"blkio.throttle.{kind}_iops_device", per_second
        else:
            file, value = "io.max", f"{kind[0]}iops={per_second or 'max'}"
        (self._group / file).write_text(f"{device} {value}")


def _parent_group():
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        if ":blkio:" in line:
            return _V1 / line.partition(":blkio:/")[2]
    return _V1.parent


@contextmanager
def _repeated(action, pause_s):
    is_over = threading.Event()

    def repeat():
        while not is_over.wait(pause_s):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
