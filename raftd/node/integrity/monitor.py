"""`Integrity` tracks the corruption in this node's log and snapshot, and starts its repair.

Damage becomes known through a verification, or through any read of the files. It is reported as
`next-start-fails` until a complete verification that began later has not found it again.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

import trio

from raftd.errors import Refused
from raftd.findings import Fact
from raftd.journal import events
from raftd.node.core import Core
from raftd.node.events.recorder import Recorder
from raftd.node.health import Health
from raftd.node.integrity.repair import NotRepaired, Repair
from raftd.reports import DamageReport, VerificationReport
from raftd.storage.damage import Damage
from raftd.storage.verification import Verification

log = logging.getLogger("raftd.storage")

INTERVAL_S = 86_400.0
"""The time between two routine verifications. A start has just verified everything."""
ROUTINE_PAUSE_S = 0.1
"""The pause after each step of a routine verification, which limits it to 10 MiB/s."""
FIRST_RETRY_S = 2.0
LAST_RETRY_S = 600.0
"""The time between two attempts at a repair doubles from FIRST_RETRY_S to LAST_RETRY_S."""

OnProgress = Callable[[int, int], Awaitable[None]]
"""Receives the number of bytes that were checked, and the total."""


class Integrity:
    """Only `run` repairs, so a client that disconnects cannot interrupt a repair."""

    def __init__(self, core: Core, repair: Repair, recorder: Recorder) -> None:
        self._core = core
        self._health = core.health
        self._damage = core.health.damage
        self._in_thread = core.scheduler.in_thread
        self._repair = repair
        self._recorder = recorder
        self._requests = trio.Lock()
        """Lets only one client verify at a time."""
        self._may_be_more = False
        """Whether damage was found without checking all files."""
        self._repair_wanted = trio.Event()
        self._next_attempt = trio.Event()
        """Set at the end of the next attempt at a repair that begins."""
        self._kept_in: str | None = None
        """The directory in which the last repair has kept the files that it replaces."""
        core.disk.on_damage = self._found_in_thread

    def facts(self) -> Iterator[Fact]:
        if self._health.disputed_by and self._health.wrong_state is None:
            yield Fact("state-diverged", _dispute(self._health), "raftctl status")
        if not self._damage:
            return
        faults = _summary(list(self._damage.values()))
        cause = f"the node would not come back after a restart: its data is corrupt ({faults}). "
        if self._health.unrepaired is None:
            cause += "The node is repairing the data, so do not stop it"
        else:
            cause += f"Do not stop the node. It cannot repair the data: {self._health.unrepaired}"
        yield Fact("next-start-fails", cause, "raftctl log verify", never_muted=True)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._verify_routinely)
            await self._repair_when_needed()

    # ---- verifications

    async def verify(self, on_progress: OnProgress) -> VerificationReport:
        """Verify the files for a client, and wait for an attempt to repair any damage. Raises
        Refused."""
        async with self._requests:
            try:
                checked = await self._verify(on_progress)
            except OSError as error:
                raise Refused(f"cannot verify the files: {error}; run `raftctl doctor`") from error
        why_not_repaired = kept_in = None
        if checked.damage:
            self._repair_wanted.set()
            await self._next_attempt.wait()
            why_not_repaired = self._health.unrepaired
            kept_in = self._kept_in
        return VerificationReport(
            segments=checked.segment_count,
            snapshot_index=checked.snapshot_index,
            size_bytes=checked.total_bytes,
            damage=tuple(map(_report, checked.damage)),
            repaired=bool(checked.damage) and why_not_repaired is None,
            why_not_repaired=why_not_repaired,
            kept_in=kept_in,
        )

    async def _verify_routinely(self) -> None:
        # Members that have started together verify at different times.
        await trio.sleep(INTERVAL_S * (1 - self._core.phase / 2))
        while True:
            next_time = trio.current_time() + INTERVAL_S
            try:
                checked = await self._verify(pause_s=ROUTINE_PAUSE_S)
            except OSError as error:
                log.warning("cannot verify the log and the snapshot: %s", error)
            else:
                if checked.damage:
                    self._repair_wanted.set()
            await trio.sleep_until(next_time)

    async def _verify(
        self, on_progress: OnProgress | None = None, pause_s: float = 0.0
    ) -> Verification:
        """Check all files, and update the known damage with the result. Raises OSError."""
        known_before = dict(self._damage)
        verification = self._core.disk.verification()
        try:
            while await self._step(verification, pause_s):
                if on_progress is not None:
                    await on_progress(verification.done_bytes, verification.total_bytes)
        except BaseException:
            if verification.damage:
                self._want_complete_repair()
            raise
        finally:
            await self._in_thread(verification.close)
        for file, damage in known_before.items():
            # `_note` stores a new object, so this is false if the damage was found again.
            if self._damage.get(file) is damage:
                del self._damage[file]
        if not self._damage:
            self._health.set_unrepaired(None)
        return verification

    async def _step(self, verification: Verification, pause_s: float) -> bool:
        """Run one step. Then leave the disk and the processor to the node for at least as long."""
        began = trio.current_time()
        noted = len(verification.damage)
        has_more = await self._in_thread(verification.step)
        for damage in verification.damage[noted:]:
            self._note(damage)
        if verification.damage:
            pause_s = 0.0  # the repair waits for the end of this verification
        if has_more:
            await trio.sleep(max(pause_s, trio.current_time() - began))
        return has_more

    # ---- damage

    def _found_in_thread(self, damage: Damage) -> None:
        self._core.scheduler.next(partial(self._found_by_read, damage))

    def _found_by_read(self, damage: Damage) -> None:
        if damage.file not in self._damage:
            self._want_complete_repair()
        self._note(damage)

    def _want_complete_repair(self) -> None:
        self._may_be_more = True
        self._repair_wanted.set()

    def _note(self, damage: Damage) -> None:
        if damage.file not in self._damage:
            log.error("found corrupt data: %s", damage, extra=events.fields("damage-found"))
        self._damage[damage.file] = damage

    # ---- repairs

    def retry_repair(self) -> None:
        """Forget why the last attempt has failed, and try again now."""
        self._health.set_unrepaired(None)
        self._repair_wanted.set()

    @property
    def _has_work(self) -> bool:
        return bool(self._damage) or self._health.is_unconfirmed

    async def _repair_when_needed(self) -> None:
        retry_s = FIRST_RETRY_S
        while True:
            with trio.move_on_after(retry_s if self._has_work else math.inf):
                await self._repair_wanted.wait()
            self._repair_wanted = trio.Event()
            attempt, self._next_attempt = self._next_attempt, trio.Event()
            try:
                await self._attempt_repair()
            except NotRepaired as error:
                self._report_failure(str(error))
            except OSError as error:
                self._report_failure(f"its files cannot be verified ({error})")
            retry_s = min(2 * retry_s, LAST_RETRY_S) if self._has_work else FIRST_RETRY_S
            attempt.set()

    async def _attempt_repair(self) -> None:
        """Replace the corrupt files, and verify the result. Raises NotRepaired, OSError."""
        if self._may_be_more:
            self._may_be_more = False
            await self._verify()
        await self._repair.rewrite_small_files(list(self._damage.values()))
        damage = list(self._damage.values())
        try:
            await self._repair.replace(damage)
        finally:
            if damage:  # A client may still be waiting for the result of the previous attempt.
                self._note_kept_files()
        self._repair.aside = None
        if not damage:
            return
        checked = await self._verify()
        if checked.damage:
            raise NotRepaired("its files are corrupt again after a repair; check the disk")
        self._health.set_unrepaired(None)
        faults = _summary(damage)
        if self._kept_in is not None:
            faults = f"replaced files kept in {self._kept_in}; {faults}"
        self._recorder.repaired(faults)
        log.warning("repaired corrupt data (%s); check the disk", faults)

    def _note_kept_files(self) -> None:
        aside = self._repair.aside
        if aside is not None and str(aside.path) != self._kept_in:
            log.warning(
                "no other member could confirm this node's state; keeping the previous log and"
                " snapshot in %s",
                aside.path,
            )
        self._kept_in = None if aside is None else str(aside.path)

    def _report_failure(self, reason: str) -> None:
        if not self._damage:
            return  # a client's verification has just found the files intact
        if reason != self._health.unrepaired:
            log.error("this node cannot repair its corrupt data: %s", reason)
        self._health.set_unrepaired(reason)


def _dispute(health: Health) -> str:
    copies = ""
    if health.copied_to:
        names = " and ".join(sorted(health.copied_to))
        copies = f" It has sent a copy of its own to {names}, which therefore cannot decide."
    return (
        f"the node has found corrupt files, and its keys or values differ from those of"
        f" {' and '.join(health.disputed_by)}.{copies} No majority has decided which are right, so"
        " the node keeps its log, takes and sends no snapshot, and avoids leadership. Its clients"
        " may read a wrong value. Start any stopped voters, which decide. Otherwise, follow"
        ' "A node has diverged" in troubleshooting/runbooks.md in the manual'
    )


def _summary(damage: list[Damage]) -> str:
    if len(damage) == 1:
        return str(damage[0])
    return f"{damage[0]}, and {len(damage) - 1} more"


def _report(damage: Damage) -> DamageReport:
    return DamageReport(str(damage.file), damage.reason, damage.offset)
