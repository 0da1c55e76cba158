"""`main`: the program /usr/lib/raftd/disk, which DRBD and systemd run as `disk ACTION NAME`.

Writes stall while a handler runs, so each action imports only what it needs. Importing the modules
of all actions would double a handler's startup time.
"""

# ruff: noqa: PLC0415

from __future__ import annotations

import os
import sys
import syslog
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from raftd.ha.base.failure import Failure
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy, load, locked
from raftd.ha.disk.store import Store
from raftd.workloads import disk_rules as rules

_FAILED, _PEER_IS_OUTDATED = 1, 4
"""Every failure must exit with 1. DRBD resumes I/O if fence-peer exits with 3, 4, 5 or 7."""
_FENCE_S, _RESYNC_S, _PROMOTE_S, _LINKS_S = 8.0, 3.0, 20.0, 5.0


def main(words: Sequence[str]) -> int:
    """Run one action, and return the exit status."""
    actions: dict[str, Callable[[Copy, Clock], None]] = {
        "fence-peer": _fence_peer,
        "before-resync-source": _before_resync_source,
        "split-brain": _split_brain,
        "promote": _promote,
        "demote": _demote,
        "replica": _replica,
        "links": _links,
    }
    if len(words) != 2 or words[0] not in actions:
        print(f"usage: disk {'|'.join(actions)} NAME", file=sys.stderr)
        return _FAILED
    action, name = words
    try:
        actions[action](load(name), Clock())
    except (Failure, OSError) as error:
        syslog.openlog("raftd-disk")  # The kernel discards a handler's output.
        syslog.syslog(syslog.LOG_WARNING, f"{action} failed for the disk {name}: {error}")
        return _FAILED
    return _PEER_IS_OUTDATED if action == "fence-peer" else 0


def _retry(clock: Clock, seconds: float, attempt: Callable[[], bool]) -> None:
    """Retry `attempt` while it raises Failure. Raise Failure unless it returns True in time."""
    end = clock.now() + seconds
    while True:
        try:
            if attempt():
                return
            break
        except Failure:
            if clock.now() >= end:
                raise
            clock.sleep(0.2)
    raise Failure("this copy is not known to be current: run `raftctl disks`")


def _fence_peer(copy: Copy, clock: Clock) -> None:
    """Decide whether this host may continue to write, because DRBD has lost the peer."""
    _handle(copy, clock, rules.fence_peer, _FENCE_S)


def _before_resync_source(copy: Copy, clock: Clock) -> None:
    """Decide whether DRBD may overwrite the peer's copy with this one."""
    _handle(copy, clock, rules.before_resync, _RESYNC_S)


def _split_brain(copy: Copy, _clock: Clock) -> None:
    """Record for the replica daemon that DRBD has found the copies to have diverged."""
    copy.mark("diverged")


def _handle(copy: Copy, clock: Clock, rule: rules.Rule, seconds: float) -> None:
    """Apply the rule for one of DRBD's handlers. Raise Failure unless it allows the action."""
    store = Store.of(copy, clock)

    def attempt() -> bool:
        if copy.is_marked("stalled"):
            raise Failure("a device that hangs must not have the only current copy")
        return store.decide(copy, rule)[0]

    _retry(clock, seconds, attempt)


def _promote(copy: Copy, clock: Clock) -> None:
    from raftd.ha.disk import users
    from raftd.ha.disk.drbd import Drbd

    store, drbd = Store.of(copy, clock), Drbd(copy)
    was_missing = False

    def become_primary() -> bool:
        nonlocal was_missing
        users.record(store, promotes=True)
        is_allowed, record = store.decide(copy, rules.before_promotion)
        was_missing = not record.listing(copy.node, store.cluster).exists
        if is_allowed:
            drbd.setup("primary")  # This fails while the peer is still primary.
        return is_allowed

    with locked(copy.name, clock):
        if problem := drbd.problem():
            raise Failure(f"{problem}: run `raftctl doctor`")
        _retry(clock, _PROMOTE_S, become_primary)
        rule = partial(rules.after_promotion, was_missing=was_missing)
        _retry(clock, _FENCE_S, lambda: store.decide(copy, rule)[0])


def _demote(copy: Copy, clock: Clock) -> None:
    from raftd.ha.disk.release import demote

    demote(copy, clock)


def _links(copy: Copy, clock: Clock) -> None:
    """Print a link to data outside the disk. The search is short, because it delays an unmount."""
    from raftd.ha.disk.contents import outside_links, walk

    os.setpriority(os.PRIO_PROCESS, 0, 0)
    end = clock.now() + _LINKS_S
    files = takewhile(lambda _: clock.now() < end, walk(copy.record.directory))
    print(" -> ".join(next(outside_links(copy, files), ())))


def _replica(copy: Copy, clock: Clock) -> None:
    from raftd.ha.disk.replica import Replica
    from raftd.ha.local.host import Host

    Replica(copy, Store.of(copy, clock), Host()).run()
