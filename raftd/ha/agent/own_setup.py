"""`OwnSetup`: collects what the agent knows about its set, for the comparison with the record."""

from __future__ import annotations

from raftd.ha.agent.inspection import Inspection
from raftd.ha.agent.start_blockers import StartBlockers
from raftd.ha.local.runner import Runner
from raftd.ha.local.settings import Settings
from raftd.ha.local.setup import hazards_of, setup_of
from raftd.ha.local.uuids import Uuids
from raftd.ha.systemd.mounts import Mounts
from raftd.ha.systemd.unit_set import disks_in
from raftd.workloads.set_records import Setup


class OwnSetup:
    def __init__(
        self,
        settings: Settings,
        runner: Runner,
        blockers: StartBlockers,
        inspection: Inspection,
        uuids: Uuids,
    ) -> None:
        self._settings = settings
        self._runner = runner
        self._blockers = blockers
        self._inspection = inspection
        self._uuids = uuids

    @property
    def replicated_disks(self) -> dict[str, str]:
        return disks_in(self._runner.members)

    @property
    def hazards(self) -> tuple[str, ...]:
        """What could stay in use after the lease has expired, unless the set is fenced."""
        runner = self._runner
        return hazards_of(runner.mounts, self._blockers.foreign_disks, runner.external.problems)

    @property
    def sees_data(self) -> bool:
        return self._inspection.sees_data

    @property
    def starts_fenced(self) -> bool:
        """Whether the set starts only when the fence is armed."""
        return self._settings.margins.fences

    def for_start(self) -> Setup:
        """Return the setup with which the set would start."""
        return self.for_claim(is_fenced=self.starts_fenced)

    def for_claim(self, *, is_fenced: bool) -> Setup:
        """Return the setup of a set that is about to start, or to complete its start."""
        return self._setup(self._runner.mounts, is_fenced=is_fenced)

    def while_running(self, *, is_fenced: bool) -> Setup:
        """Return the setup of the running set. A mount counts only while it is mounted."""
        inactive = {name for name, unit in self._runner.units.items() if not unit.is_active}
        mounts = self._runner.mounts
        required = [mount for mount in mounts.required if mount not in inactive]
        moving = [mount for mount in mounts.moving if mount not in inactive]
        return self._setup(mounts._replace(required=required, moving=moving), is_fenced=is_fenced)

    def _setup(self, mounts: Mounts, *, is_fenced: bool) -> Setup:
        return setup_of(
            self._runner.members,
            mounts,
            self._settings,
            self._uuids.known,
            hazards=() if is_fenced else self.hazards,
            local_data=self._inspection.confirmed_data,
        )
