"""`Machine`: a booted Debian. systemd-nspawn runs it from a tree, and keeps all changes in memory.

There is no machined, no terminal, and no D-Bus to the outside. systemd is the child of
systemd-nspawn, and commands enter its namespaces. A shell keeps a separate mount namespace, so
nothing is left on the host. The machine's disk is in it: an overlay of the tree, which remains when
the machine reboots or loses power. Each line that the shell reads boots the machine. At the end of
its input the shell ends, and all that it has started, also if the tests are killed.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from tests.support.stalls.cgroups import OWN_GROUP

CGROUPS = Path("/sys/fs/cgroup")
_NUMBERS = itertools.count(1)
_PATH = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
_START = """
tree=$1
shift
mount --make-rprivate /
mkdir -p /run/systemd/nspawn
mount -t tmpfs tmpfs /run/systemd/nspawn
cd /run/systemd/nspawn
mkdir changes work disk system
if [ -b "$tree" ]; then mount -o ro "$tree" system; tree=system; fi
mount -t overlay -o "lowerdir=$tree,upperdir=changes,workdir=work" overlay disk
export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
boot() {
    for group in $GROUPS_OF_MACHINE; do echo 0 >"$group/cgroup.procs"; done
    exec systemd-nspawn --quiet --boot --directory=disk --register=no --keep-unit --console=pipe \\
        --system-call-filter="bpf keyctl add_key" "$@"  # container engines need these
}
run() {
    status=133  # a reboot, as systemd-nspawn reports it to a service manager
    while [ "$status" = 133 ]; do
        status=0
        (boot "$@") || status=$?
    done
    rm on
}
while read -r _; do
    touch on
    run "$@" </dev/null &
done
"""
DEADLINE_S = 60.0


def hierarchies() -> list[Path]:
    """The control groups that systemd needs: only cgroup2, or also its own of cgroup1."""
    found = [top for top in (CGROUPS / "unified", CGROUPS / "systemd") if top.is_dir()]
    unified, *others = found or [CGROUPS]
    return [Path(os.environ.get(OWN_GROUP, unified)), *others]


def resource_groups() -> dict[str, Path]:
    """Return this process's writable groups in the memory and blkio controllers of cgroup v1."""
    rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    own = {name: CGROUPS / name / path[1:] for _, name, path in rows if name in {"memory", "blkio"}}
    return {name: group for name, group in own.items() if os.access(group, os.W_OK)}


class Failed(AssertionError):
    """A command in the machine has failed. The message contains its output."""


def _children(pid: int) -> list[int]:
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def _run(command: Sequence[str], text: str) -> subprocess.CompletedProcess[str]:
    """A machine that shuts down stops all its processes for a moment (SIGSTOP). nsenter then stops
    itself, too, and must be told to go on."""
    pipe = subprocess.PIPE
    with tempfile.TemporaryFile("w+") as file:
        file.write(text)
        file.seek(0)
        process = subprocess.Popen(command, stdin=file, stdout=pipe, stderr=pipe, text=True)
    end = time.monotonic() + DEADLINE_S * 2
    while True:
        try:
            out, err = process.communicate(timeout=1)
        except subprocess.TimeoutExpired:
            process.send_signal(signal.SIGCONT)
            if time.monotonic() > end:
                process.kill()
                raise
        else:
            return subprocess.CompletedProcess(command, process.returncode, out, err)


class Machine:
    """One machine, which runs until `stop`. The directory `shared` is /shared in it, read-only."""

    def __init__(
        self, root: Path, shared: Path, log: Path, *, network: str = "", name: str = ""
    ) -> None:
        """`network` is a network namespace with a bridge br0, which the machine joins. Without it,
        the machine has only the loopback. If `root` is a block device instead of a tree, the
        machine has its own page cache, and may lock memory."""
        self.name = name or f"raftd{os.getpid()}n{next(_NUMBERS)}"
        self._log = log
        self.root = root
        own = f"{self.name}-{network or os.getpid()}"
        tops = resource_groups() if root.is_block_device() else {}
        self.resources = {controller: top / own for controller, top in tops.items()}
        """The control groups that account for the machine's memory and disk, by controller."""
        self._groups = [top / own for top in (*hierarchies(), *tops.values())]
        for group in self._groups:
            group.mkdir(exist_ok=True)
        enter = ["nsenter", f"--net=/run/netns/{network}"] if network else []
        link = ["--network-bridge=br0"] if network else ["--private-network"]
        with log.open("wb") as output:
            self._unshare = subprocess.Popen(
                [
                    *enter,
                    *("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"),
                    *("sh", "-ec", _START, "sh", root),
                    *(f"--machine={self.name}", *link, f"--bind-ro={shared}:/shared"),
                    *(["--capability=CAP_IPC_LOCK"] if self.resources else []),
                ],
                env={**os.environ, "GROUPS_OF_MACHINE": " ".join(map(str, self._groups))},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self._booted = 0
        """The process 1 of the last boot that has been waited for."""
        try:
            self.power_on()
        except BaseException:
            self.stop()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _process_1(self) -> int | None:
        """The process id, on the host, of the machine's own process 1."""
        pids = [self._unshare.pid]
        while pids:
            found = []
            for pid in pids:
                with suppress(OSError):  # it has ended meanwhile
                    if Path(f"/proc/{pid}/exe").readlink().name == "systemd":
                        return pid
                    found += _children(pid)
            pids = found
        return None

    def _enter(self, *options: str) -> tuple[str, ...]:
        """The start of a command in the machine. The command fails while the machine is off."""
        return ("nsenter", "--target", str(self._process_1() or 0), *options)

    @property
    def _directory(self) -> Path:
        """Where the shell is. As long as the machine runs, or boots again, there is a file `on`."""
        (shell,) = _children(self._unshare.pid)
        return Path(f"/proc/{shell}/cwd")

    @property
    def disk(self) -> Path:
        """Its files, also while it is off."""
        return self._directory / "disk"

    def process_directory(self) -> Path:
        """The directory in /proc of its process 1. It does not exist while the machine is off."""
        return Path(f"/proc/{self._process_1()}")

    def has_processes(self, service: str) -> bool:
        """By the kernel's account. The name of a slice will do, too."""
        events = self._groups[0] / "payload" / "system.slice" / service / "cgroup.events"
        with suppress(OSError):
            return "populated 1" in events.read_text()
        return False

    def has_containers(self) -> bool:
        """Whether a container of Docker or Podman has processes, in whatever slice or service."""
        for directory, _, _ in os.walk(self._groups[0] / "payload"):
            if Path(directory).name.startswith(("docker-", "libpod-")):
                with suppress(OSError):
                    if "populated 1" in Path(directory, "cgroup.events").read_text():
                        return True
        return False

    def cpu_seconds(self) -> float:
        """The CPU time that all its processes have used."""
        return int((self._groups[0] / "cpu.stat").read_text().split()[1]) / 1e6

    def is_off(self) -> bool:
        return not (self._directory / "on").exists()

    def has_rebooted(self) -> bool:
        """Since the last boot that was waited for."""
        return self._process_1() not in {None, self._booted}

    def fill_disk(self) -> None:
        used = shutil.disk_usage(self._directory).used
        self._resize_disk(str(used + (32 << 20)))
        with suppress(OSError), (self._directory / "ballast").open("wb", buffering=0) as ballast:
            while ballast.write(bytes(1 << 20)):
                pass

    def free_disk(self) -> None:
        self._resize_disk("50%")
        (self._directory / "ballast").unlink()

    def _resize_disk(self, size: str) -> None:
        remount = ("mount", "-o", f"remount,size={size}", "/run/systemd/nspawn")
        shell = self._directory.parent.name
        subprocess.run(["nsenter", "--target", shell, "--mount", "--pid", *remount], check=True)

    def power_on(self) -> None:
        """Boot it, and wait until it is up."""
        assert self._unshare.stdin is not None
        self._unshare.stdin.write(b"on\n")
        self._unshare.stdin.flush()
        self.wait_for_reboot()

    def power_off(self) -> None:
        """End all its processes at once. None of them can do anything about it."""
        while not self.is_off():
            if (pid := self._process_1()) is not None:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            time.sleep(0.01)

    def wait_for_reboot(self) -> None:
        """Wait until it has booted since the last time, and is up."""
        end = time.monotonic() + DEADLINE_S
        while (pid := self._process_1()) in (None, self._booted):
            if time.monotonic() > end or self._unshare.poll() is not None:
                raise Failed(f"{self.name} does not boot: {self._log.read_text(errors='replace')}")
            time.sleep(0.02)
        self.until("systemctl is-system-running | grep -Eqx 'running|degraded'")
        self._booted = pid or 0

    def inside(self, *command: str) -> list[str]:
        """Return a command line that runs `command` in the machine."""
        group = self.resources.get("memory")  # A cached page belongs to its first reader's group.
        join = ("sh", "-ec", 'echo 0 >"$0/tasks"; exec "$@"', str(group)) if group else ()
        environment = ("env", "-C", "/", "-i", _PATH, "DEBIAN_FRONTEND=noninteractive")
        return [*join, *self._enter("--all", "--"), *environment, *command]

    def run(
        self, *command: str, check: bool = True, user: str = "", text: str = ""
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in the machine, as root or as `user`, with `text` as its input."""
        become = ["setpriv", f"--reuid={user}", "--init-groups", "--reset-env"] if user else []
        done = _run(self.inside(*become, *command), text)
        if check and done.returncode != 0:
            said = f"{done.stdout}{done.stderr}\n{self.journal()}"
            raise Failed(f"{self.name}: {' '.join(command)}: status {done.returncode}: {said}")
        return done

    def out(self, *command: str) -> str:
        return self.run(*command).stdout.strip()

    def sh(self, script: str) -> str:
        return self.out("sh", "-ec", script)

    def write(self, path: str, text: str) -> None:
        self.run("sh", "-ec", 'cat >"$1"', "sh", path, text=text)

    def properties(self, unit: str, *names: str) -> dict[str, str]:
        """Properties of a unit, as `systemctl show` prints them."""
        shown = self.out("systemctl", "show", unit, f"--property={','.join(names)}")
        return dict(line.split("=", 1) for line in shown.splitlines())

    def show(self, unit: str, name: str) -> str:
        return self.properties(unit, name)[name]

    def journal(self, *arguments: str) -> str:
        """The journal's last lines, for the message of a failure, or what `arguments` select.

        All that was logged before the call is there. But `-u` can miss the last words of a process:
        journald cannot find its unit once it has ended. `-t` does not miss them."""
        self.run("timeout", str(DEADLINE_S), "journalctl", "--sync", check=False)
        command = ("journalctl", "--no-pager", *(arguments or ("--lines=60",)))
        return self.run(*command, check=False).stdout

    def whole_journal(self) -> str:
        """Of all boots, also while the machine is off."""
        enter = ("nsenter", "--target", self._directory.parent.name, "--mount", "--pid")
        read = ("journalctl", "--directory=/run/systemd/nspawn/disk/var/log/journal")
        return _run([*enter, *read, "--output=short-precise"], "").stdout

    def entries(self, *arguments: str) -> list[dict[str, Any]]:
        """The journal's entries that `arguments` select, with all fields."""
        lines = self.journal("--output=json", *arguments).splitlines()
        return [json.loads(line) for line in lines]

    def until(self, script: str, seconds: float = DEADLINE_S) -> str:
        """Repeat a shell script in the machine until it succeeds. Returns its output."""
        start = time.monotonic()
        end = start + seconds
        while True:
            done = self.run("sh", "-ec", script, check=False)
            if done.returncode == 0:
                return done.stdout.strip()
            if time.monotonic() > end:
                said = f"{done.stdout}{done.stderr}\n{self.journal()}"
                raise Failed(f"{self.name}: not in {seconds} s: {script}: {said}")
            time.sleep(min(0.05 + (time.monotonic() - start) / 10, 0.5))

    def in_network(self, *command: str) -> str:
        """Run one of the host's tools in the network of the machine. Returns its output."""
        enter = self._enter("--net")
        return subprocess.run(
            [*enter, *command], check=True, capture_output=True, text=True
        ).stdout.strip()

    def stop(self) -> None:
        assert self._unshare.stdin is not None
        self._unshare.stdin.close()
        self._unshare.wait()
        for group in self._groups:
            for directory, _, _ in os.walk(group, topdown=False):
                Path(directory).rmdir()
