"""Troubles: faults in which a host keeps running, but its processes have to wait.

Each trouble is two actions: NAME checks that the addresses are stable, and NAME-partitioned that
the host stops its sets in time. They have rounds of their own, because the commands of other
actions would hang.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from tests.hosts.chaos import memory
from tests.hosts.chaos.actions.hardware import unplug_host
from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.rounds import ACTIONS, FAILOVER_S, Round
from tests.hosts.chaos.shapes import BLOCK
from tests.hosts.package import faults
from tests.hosts.package.machine import Failed, resource_groups

TROUBLE_S = 35
"""This is longer than each TTL, and than each timeout of systemd's watchdog."""
AFTERMATH_S = 8
"""Addresses must also stay while the host catches up."""
TROUBLES: dict[str, str] = {}
"""For each action of this module, the name of its trouble."""
_SAVED = "etc/raftd/elected"
_NEW_PART = "/run/systemd/system/part-of-"

Trouble = Callable[[Round, str], AbstractContextManager[None]]


def has_loop_devices() -> bool:
    return os.access("/dev/loop-control", os.W_OK) and bool(shutil.which("mkfs.ext4"))


def why_not(action: str) -> str | None:
    """Return what this machine lacks for an action, or None if the action can run."""
    name = TROUBLES.get(action)
    if name == "memory-pressure" and len(resource_groups()) < 2:
        return "it needs the memory and blkio controllers of cgroup v1"
    if name == "hung-file-system" and not os.access("/dev/fuse", os.W_OK):
        return "it needs /dev/fuse"
    if name in {"memory-pressure", "frozen-file-system"} and not has_loop_devices():
        return "it needs loop devices and mkfs.ext4"
    return None


def _begin(trouble: Trouble, this: Round, node: str) -> None:
    this.situation.troubled.add(node)
    this.lab.harmed |= {(node, shape.name) for shape in this.lab.shapes}
    this.lab.troubles[node].enter_context(trouble(this, node))


def _end(this: Round, node: str) -> None:
    this.lab.step(f"{node}: the trouble ends")
    this.lab.end_trouble(node)
    this.lab.pause(AFTERMATH_S)


def _alone(trouble: Trouble, this: Round) -> None:
    lab, situation = this.lab, this.situation
    # The status is OK during a short move from the previous round.
    lab.pause(max(0, lab.acted + FAILOVER_S - time.monotonic()))
    lab.wait_for_outcome()
    holders = {each: this.pick(this.holders(each)) for each in lab.shapes if each.addresses}
    bare = [node for shape, node in holders.items() if shape.is_bare_address]
    node, since = this.pick(bare or [*holders.values()]), f"--since=@{time.time():.0f}"
    situation.stable = {shape.name: holder for shape, holder in holders.items()}
    lab.unstable.clear()
    _begin(trouble, this, node)
    lab.pause(TROUBLE_S)
    _end(this, node)
    situation.stable = {}
    for shape, loss in lab.unstable.copy().items():
        if "check failed" not in lab.hosts[node].journal(since, f"--unit={shape.agent}"):
            raise Violation(f"{loss}, although its check has not failed")
        lab.note(f"{loss}, because its check has failed")
    lab.end_faults()


def _partitioned(trouble: Trouble, this: Round) -> None:
    """The trouble starts first, or so late that systemd's watchdog cannot act within the TTL."""
    node = this.pick([node for shape in this.lab.shapes for node in this.holders(shape)])
    begin, unplug = partial(_begin, trouble, this, node), partial(unplug_host, this, node)
    first, second = this.pick(((begin, unplug), (unplug, begin)))
    first()
    this.lab.pause(this.chance.uniform(1, 8))
    second()
    this.disk_repairs.append(partial(_end, this, node))


def _trouble(function: Callable[[Round, str], Iterator[None]]) -> Trouble:
    """Register a generator that causes a trouble on a host, yields, and removes the trouble."""
    name, trouble = function.__name__.replace("_", "-"), contextmanager(function)
    for action, play in ((name, _alone), (f"{name}-partitioned", _partitioned)):
        ACTIONS[action], TROUBLES[action] = partial(play, trouble), name
    return trouble


@_trouble
def memory_pressure(this: Round, node: str) -> Iterator[None]:
    host = this.lab.hosts[node]
    this.situation.slow_systemd.add(node)
    this.situation.slow_probes.add(node)
    this.lab.step(f"{node}: memory is short")
    before = memory.major_faults(host)
    with memory.pressure(host):
        yield
    this.lab.note(f"{node}: {memory.major_faults(host) - before} major page faults")


@_trouble
def hung_file_system(this: Round, node: str) -> Iterator[None]:
    programs = [each.program for each in this.lab.shapes]
    settings = ["/etc/raftd/units", f"/{_SAVED}"]
    paths = this.pick((programs, settings, programs + settings, [*programs, "/etc/raftd"]))
    this.lab.step(f"{node}: the file system hangs at {' '.join(paths)}")
    command = this.lab.hosts[node].inside(BLOCK, "hang", *paths)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        if not server.stdout.readline():
            raise Failed(f"cannot mount a FUSE file system on {node}")
        yield


@_trouble
def frozen_file_system(this: Round, node: str) -> Iterator[None]:
    """Each agent has to save its set to the frozen file system, because the set has a new part.

    A part would change the TTL of a set of addresses, so only its saved file is made to differ."""
    lab, host = this.lab, this.lab.hosts[node]
    faults.add_data_disk(host, "mnt")
    host.sh(
        f"rmdir /mnt/lost+found; cp -a /{_SAVED}/. /mnt; sed -i '$p' /mnt/*.set;"
        f" mount --bind /mnt /{_SAVED}; umount /mnt"
    )
    unmount = f"if mountpoint -q /{_SAVED}; then umount --lazy /{_SAVED}; fi"
    this.repair_on(node, f"{unmount}; rm -f {_NEW_PART}*; systemctl daemon-reload")
    lab.step(f"{node}: /{_SAVED} is frozen, and the sets change")
    with faults.frozen_disk(host, _SAVED):
        for shape in lab.shapes:
            if not shape.only_addresses_move:
                text = f"[Unit]\nPartOf={shape.unit}\n[Service]\nExecStart=/bin/true\n"
                host.write(f"{_NEW_PART}{shape.name}.service", text)
        lab.type(node, "systemctl daemon-reload")
        yield


@_trouble
def stalled_systemd(this: Round, node: str) -> Iterator[None]:
    host = this.lab.hosts[node]
    this.situation.slow_systemd.add(node)
    this.lab.step(f"{node}: systemd stalls")
    with faults.stopped(faults.control_group(host, "init.scope")):
        host.run(BLOCK, "fill", "/run/systemd/notify")
        yield


@_trouble
def stalled_journald(this: Round, node: str) -> Iterator[None]:
    host = this.lab.hosts[node]
    this.lab.step(f"{node}: journald stalls")
    with faults.stopped(faults.control_group(host, "systemd-journald.service")):
        host.run(BLOCK, "fill", "/run/systemd/journal/socket", "/run/systemd/journal/dev-log")
        host.run(BLOCK, "fill-streams")
        if this.situation.stable:  # Without a partition, the daemons need a reason to log.
            reload = "systemctl reload --no-block --job-mode=ignore-dependencies"
            this.lab.type(node, f"{reload} raftd@{node} 'raftd-elect@*'")
        yield
