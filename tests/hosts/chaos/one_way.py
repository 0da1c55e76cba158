"""Property 11: a holder that cannot be called gives up exactly the sets that should move.

`check_one_way_partition` puts a firewall on one host of a healthy cluster, between two rounds.
"""

from __future__ import annotations

import random
import time

from tests.hosts.chaos.actions.hardware import block_calls
from tests.hosts.chaos.failover import check_healing, wait_for_servers
from tests.hosts.chaos.lab import Lab
from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.rounds import Round
from tests.hosts.chaos.shapes import Shape

MOVE_S = 30
STAY_S = 25
"""A set that moved wrongly would do so within this time."""
_NEEDED = ("addresses", "mount", "vip", "fenced")


def check_one_way_partition(lab: Lab, chance: random.Random) -> None:
    shapes = {shape.name: shape for shape in lab.shapes}
    if not shapes.keys() >= set(_NEEDED):
        return
    this = Round(lab, chance)
    hosts = lab.upgraded_hosts()
    holder = chance.choice([node for node in hosts if node not in lab.homes.values()])
    standby = chance.choice([node for node in hosts if node != holder])
    names = [name for name in (*_NEEDED, "shared") if name in shapes]
    for name in names:
        _succeed(lab, standby, f"raftctl units move {shapes[name].unit} {holder}")
    lab.pause(3)
    lab.situation.stays = dict.fromkeys(names, holder)
    block_calls(this, holder)
    lab.pause(STAY_S)
    _succeed(lab, standby, "raftctl units | grep '^mount.service .*unconfirmed'")
    _fail_check(lab, shapes["addresses"], holder, standby)
    _fail_with_busy_mount(lab, shapes["mount"], holder)
    if "shared" in shapes:
        _fail_with_busy_disk(lab, shapes["shared"], holder, standby)

    del lab.situation.stays["vip"]
    _succeed(lab, standby, f"raftctl units move {shapes['vip'].unit} {standby}")
    lab.situation.stays = {}
    _succeed(lab, standby, f"raftctl drain --strict {holder}")
    _expect_move(lab, shapes["fenced"], holder)
    this.repair_in_cluster(standby, f"raftctl status | grep '{holder} .*drained'")
    this.repair_in_cluster(standby, f"raftctl undrain {holder}")
    this.repair_in_cluster(standby, f"raftctl units reset-failed mount {holder}")
    if "shared" in shapes:
        this.repair_in_cluster(standby, f"raftctl units reset-failed shared {holder}")
    this.repair()
    check_healing(lab)
    lab.one_way_partitions += 1


def _fail_check(lab: Lab, shape: Shape, holder: str, standby: str) -> None:
    """The set stays while its check fails everywhere, and while a hold is requested."""
    for node in sorted(lab.hosts, key=lambda name: name == holder):
        lab.situation.unfit.add((node, shape.name))
        lab.type(node, f"systemctl stop {shape.service}")
    lab.pause(STAY_S)
    _be_refused(lab, standby, f"raftctl units move {shape.unit} {standby}")
    _succeed(lab, standby, f"systemd-run -G raftctl --timeout 90 units hold {shape.unit}")
    lab.hosts[standby].until(f"raftctl kv get raftd/holds/{shape.unit}")
    lab.type(standby, f"systemctl start {shape.service}")
    lab.pause(STAY_S)
    _be_refused(lab, standby, f"raftctl units move {shape.unit} {standby}")
    del lab.situation.stays[shape.name]
    _succeed(lab, standby, f"raftctl units resume {shape.unit}")
    _expect_move(lab, shape, holder)
    for node in lab.hosts:
        lab.type(node, f"systemctl start {shape.service}")


def _fail_with_busy_mount(lab: Lab, shape: Shape, holder: str) -> None:
    """A holder does not give up a failed set while its file system is mounted."""
    lab.harmed.add((holder, shape.name))
    _succeed(lab, holder, f"systemd-run -G -u busy sh -c 'cd {shape.mount}; exec sleep infinity'")
    lab.type(holder, f"systemctl kill --signal=KILL {shape.service}")
    lab.pause(STAY_S)
    del lab.situation.stays[shape.name]
    lab.type(holder, "systemctl stop busy")
    _expect_move(lab, shape, holder)


def _fail_with_busy_disk(lab: Lab, shape: Shape, holder: str, standby: str) -> None:
    """No command moves an unfenced shared disk. When its service fails, the holder kills the disk's
    other users, and releases its claim through another node."""
    _be_refused(lab, standby, f"raftctl units move {shape.unit} {standby}")
    _be_refused(lab, standby, f"raftctl drain {holder}")
    lab.harmed.add((holder, shape.name))
    _succeed(
        lab, holder, f"systemd-run -G -p Type=exec -p WorkingDirectory={shape.mount} sleep 600"
    )
    del lab.situation.stays[shape.name]
    lab.type(holder, f"systemctl kill --signal=KILL {shape.service}")
    _expect_move(lab, shape, holder)


def _expect_move(lab: Lab, shape: Shape, holder: str) -> None:
    began = time.monotonic()
    if not wait_for_servers(lab, [shape], set(lab.hosts) - {holder}, MOVE_S):
        raise Violation(f"{shape.unit} has not left {holder} within {MOVE_S} s")
    lab.note(f"{shape.unit} responds on another host after {time.monotonic() - began:.1f} s")


def _succeed(lab: Lab, node: str, script: str) -> None:
    if not lab.type(node, script):
        raise Violation(f"the command on {node} has failed: {script}")


def _be_refused(lab: Lab, node: str, command: str) -> None:
    _succeed(lab, node, f"status=0; {command} || status=$?; test $status = 6")
