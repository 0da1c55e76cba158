"""`Replica`: the replica daemon, raftd-replica@NAME, which runs on both hosts of a disk.

It keeps DRBD attached and connected, maintains the list of current copies, ends freezes, and
reports to the cluster and to the agent. It can be restarted at any time without disturbing DRBD.
"""

from __future__ import annotations

import grp
import math
import pwd
import unicodedata  # noqa: F401 - base.text imports it late, when an upgrade may have removed it
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from raftd.client import calls
from raftd.ha.base.failure import Failure
from raftd.ha.disk import directory, nfs, nfs_review, release, users
from raftd.ha.disk.copy import Copy, find, locked
from raftd.ha.disk.device_names import is_same, stable_name
from raftd.ha.disk.drbd import Drbd, run
from raftd.ha.disk.monitor import Monitor
from raftd.ha.disk.store import Store
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.runner import Runner
from raftd.ha.local.stopper import Stopper
from raftd.ha.systemd import properties
from raftd.ha.systemd.unit import ADDRESS
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from raftd.workloads.disk_rules import Listing, Repair, View
from raftd.workloads.disks import Disk, Report

POLL_S, IDLE_S = 0.5, 4.0
"""DRBD's state is polled every POLL_S. With two current copies, other work runs every IDLE_S."""
GRACE_S = 5.0
"""A stop waits this long for a freeze to end normally."""
FENCE_AGAIN_S = 10.0
"""How long a freeze lasts before fencing is retried. The previous handler has timed out by then."""
RETRY_S, MAX_RETRY_S = 5.0, 600.0
CHECK_S = 30.0
"""How often DRBD's options and the user ids are checked."""
TTL_S = 20.0
"""The TTL of the lease for this host's report."""
_RELIST = "read or update the list of current copies"


class Replica:
    def __init__(self, copy: Copy, store: Store, host: Host) -> None:
        self._copy = copy
        self._store = store
        self._host = host
        self._clock = store.clock
        self._unit = disks.unit_of(copy.name)
        self._disk = Disk(copy.record, {}, "")
        """The record as it was last read. `cluster` is empty until then."""
        self._report = Report()
        self._published: Report | None = None
        self._lease = 0
        self._frozen_at = math.inf
        self._due: dict[object, float] = {}
        """The earliest time for the next run of each periodic task and each repair."""
        self._backoff_s = RETRY_S
        self._errors: dict[str, str] = {}
        self._monitor = Monitor(self._clock)

    def run(self) -> None:
        while not self._host.must_exit:
            self.step()
            self._pause()
        # A clean disconnect spares the primary the timeout.
        if "shutdown.target" in _jobs("start") and not self._copy.read_view().primary:
            Drbd(self._copy).down()

    def _pause(self) -> None:
        host, view = self._host, self._report.view
        is_idle = view.is_good and view.is_peer_good and len(self._disk.record.current) == 2
        end = self._clock.now() + (IDLE_S if is_idle else 2 * POLL_S)
        while not host.must_exit and self._clock.now() < end:
            if not host.pause(POLL_S) and self._copy.read_view() != view:
                return

    def step(self) -> None:
        copy = self._copy = find(self._copy.name) or self._copy
        listing, was_primary = None, copy.read_view().primary
        with self._trying(_RELIST):
            record = self._store.decide(copy, rules.relist)[1]
            self._disk = Disk(record, {}, self._store.cluster)
            listing = self._disk.listing(copy.node)
            if self._errors.pop(_RELIST, ""):
                self._host.log("<5>calls to the node work again")
        view, is_stalled = copy.read_view(), False
        with self._trying("watch the backing device"):
            is_stalled = self._monitor.poll_device(copy, view)
            self._monitor.guard_resync(copy, view)
        self._host.debug(f"DRBD: {view}; store: {listing}; device hangs: {is_stalled}", "state")
        with self._trying("change DRBD's state"):
            # A list from before a promotion must not stop the new primary. On a device that hangs,
            # a repair would block this daemon, and a forced detach could crash the kernel.
            if view.primary == was_primary and not is_stalled:
                self._repair(listing, view)
                if not copy.stable_device and view.disk != rules.DISKLESS and not view.frozen:
                    self._upgrade()
        with self._trying("clear the mount point"):
            if not view.primary and (view.has_data or view.is_peer_good):
                directory.clear(copy)
        with self._trying("examine the NFS server"):
            self._examine_nfs()
        with self._trying("report the state"):
            self._examine()
            self._report_to_agent()
            if listing is not None:
                self._publish()
        with self._trying("record the services that use the disk"):
            for unit in users.record(self._store) if listing is not None else ():
                self._host.log(f"recorded that {unit} uses this disk")

    @contextmanager
    def _trying(self, what: str) -> Iterator[None]:
        """Log a failure, but the same one at most once a minute, or once in all for _RELIST."""
        try:
            yield
        except (Failure, OSError) as error:
            if what == _RELIST and self._errors.get(what) == str(error):
                self._host.debug(f"cannot {what}: {error}")
            elif self._take_turn(what, 60) or self._errors.get(what) != str(error):
                self._host.log(f"<4>cannot {what}: {error}")
            self._errors[what] = str(error)

    def _take_turn(self, task: object, interval_s: float) -> bool:
        """Return whether a task is due, and if so, schedule its next run."""
        if is_due := self._clock.now() >= self._due.get(task, 0.0):
            self._due[task] = self._clock.now() + interval_s
        return is_due

    # ---- DRBD

    def _repair(self, listing: Listing | None, view: View) -> None:
        copy, now = self._copy, self._clock.now()
        self._frozen_at = min(self._frozen_at, now) if view.frozen else math.inf
        if view.is_connected:
            copy.unmark("diverged", "abandoned", "intact")
        must_stop = now >= self._frozen_at + GRACE_S and self._must_stop()
        repair = rules.repair(listing, view, must_stop=must_stop)
        self._host.debug(f"repair for this state: {repair.name if repair else 'none'}", "repair")
        if repair is Repair.ABANDON:
            self._host.log("<3>I/O is frozen and cannot continue: killing the users of the disk")
            release.abandon(copy, self._kill_sets)
        has_no_data = not view.is_good and not view.is_connected
        if view.primary and not view.frozen and self._is_stopped():
            with locked(copy.name, self._clock, 0):  # systemd tries the demotion only once.
                if self._is_stopped():
                    release.demote(copy, self._clock)
        elif repair in {Repair.ABANDON, Repair.STOP} or (view.primary and has_no_data):
            run("systemctl", "stop", "--no-block", self._unit)
        elif repair is not None:
            with locked(copy.name, self._clock, 0):
                if copy.read_view() == view:
                    self._reconfigure(repair, listing, view)

    def _reconfigure(self, repair: Repair, listing: Listing | None, view: View) -> None:
        copy, drbd, now = self._copy, Drbd(self._copy), self._clock.now()
        if repair is Repair.TAKE_DOWN:
            drbd.down()
            # Each failure of an unreliable disk stalls the primary, so retries back off.
            is_repeated = now < self._due.get(Repair.ATTACH, -math.inf) + 60
            self._backoff_s = min(2 * self._backoff_s, MAX_RETRY_S) if is_repeated else RETRY_S
            self._due[Repair.ATTACH] = now + self._backoff_s
        elif repair is Repair.ATTACH and self._take_turn(repair, RETRY_S):
            drbd.up()
        elif repair is Repair.CONNECT and self._take_turn(repair, RETRY_S):
            is_listed = listing is not None and listing.me
            if not (copy.is_resync_paused() if is_listed else copy.is_marked("diverged")):
                drbd.adm("connect")
        elif now >= self._frozen_at + FENCE_AGAIN_S and self._take_turn(repair, FENCE_AGAIN_S):
            if view.link == rules.STANDALONE:
                drbd.adm("connect")
            drbd.disconnect()
            drbd.adm("connect")

    def _upgrade(self) -> None:
        """Update the files of a disk that raftd 0.4 has added, without detaching it."""
        with locked(self._copy.name, self._clock, 0):
            if (copy := find(self._copy.name)) and (name := copy.kernel_name()):
                Drbd(copy).limit_stalls()
                device = copy.device if is_same(copy.device, f"/dev/{name}") else f"/dev/{name}"
                copy._replace(stable_device=stable_name(device)).save()

    def _is_stopped(self) -> bool:
        """Return whether raftd-disk@ is not running. systemd is asked only to confirm that."""
        if Files("").invocation(self._unit):
            return False
        return properties.value(self._unit, "ActiveState") in {"inactive", "failed"}

    def _must_stop(self) -> bool:
        """Return whether the agent, an administrator or a shutdown is waiting for the disk."""
        sets = [Files(name) for name in Files("").sets_with(self._copy.mount)]
        if not all(each.permits() for each in sets) or self._is_stopped():
            return True
        units = {member.name for each in sets for member in each.members()}
        return not _jobs("stop", "restart").isdisjoint({*units, self._unit, self._copy.mount})

    def _kill_sets(self) -> None:
        host = self._host
        for name in Files("").sets_with(self._copy.mount):
            runner = Runner(name, host, Files(name), fences=False)
            Stopper(runner, host).kill()
            for unit, _, _, group in runner.members:
                if unit.startswith(ADDRESS) and not host.remove_address(unit, group):
                    raise Failure(f"the address of {unit} could not be removed")

    # ---- reports

    def _examine(self) -> None:
        copy, report, owners = self._copy, self._report, self._disk.record.owners
        view = copy.read_view()
        if self._take_turn("check", RETRY_S if report.problem else CHECK_S) and not view.frozen:
            # The handlers and this daemon's next start need the file.
            unusable = "" if find(copy.name) else f"{copy.saved('json')} is missing or invalid"
            report = report._replace(problem=unusable or Drbd(copy).problem(), ids=())
        if len(report.ids) != len(owners):
            report = report._replace(ids=tuple(map(_id_of, owners)))
        if self._take_turn("progress", RETRY_S) or view != report.view:
            report = report._replace(percent=copy.resync_percent(), size_bytes=copy.size_bytes())
        diverged = copy.is_marked("diverged")
        device = copy.device if is_same(copy.device, copy.path) else copy.path
        report = report._replace(
            view=view, device=device, stable_device=copy.path, diverged=diverged
        )
        is_blank = not (view.has_data or view.is_peer_good or view.primary)
        self._report = self._monitor.complete(report, copy, is_blank=is_blank)

    def _examine_nfs(self) -> None:
        nfs.watch(self._copy)
        interval_s = RETRY_S if self._report.nfs_problem else CHECK_S
        if self._take_turn("nfs", interval_s) and not self._copy.read_view().frozen:
            problem, identity = nfs_review.review(self._copy)
            self._report = self._report._replace(nfs_problem=problem, nfs_identity=identity)

    def _report_to_agent(self) -> None:
        copy, disk = self._copy, self._disk._replace(reports={self._copy.node: self._report})
        state, text = disk.state(copy.node), disk.describe(copy.node)
        if not disk.cluster:
            state, text = disks.UNKNOWN, "cannot be checked until the cluster responds"
        elif self._report.problem and state == disks.CURRENT:
            state, text = disks.UNKNOWN, f"is misconfigured: {self._report.problem}"
        copy.mark("state", f"{state} its copy of {copy.name} {text}")
        self._host.report_status(f"the copy of {copy.name} {text}")

    def _publish(self) -> None:
        store = self._store
        try:
            if not self._lease:
                self._lease = store.do(calls.grant(TTL_S)).id
            elif self._take_turn("renew", IDLE_S):
                store.do(calls.keep_alive(self._lease))
            if self._report != self._published:
                key = store.report_key(self._copy.node)
                store.do(calls.put(key, disks.encode(self._report), self._lease))
                self._published = self._report
        except Failure:
            self._lease, self._published = 0, None
            raise


def _jobs(*kinds: str) -> set[str]:
    """Return the units for which systemd has queued a job of one of these kinds."""
    rows = map(str.split, run("systemctl", "list-jobs", "--no-legend", "--full").splitlines())
    return {row[1] for row in rows if len(row) > 2 and row[2] in kinds}


def _id_of(owner: str) -> str:
    kind, _, name = owner.partition(" ")
    with suppress(KeyError, ValueError):
        return str(pwd.getpwnam(name).pw_uid if kind == "user" else grp.getgrnam(name).gr_gid)
    return "missing"
