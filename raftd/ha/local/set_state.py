"""`SetState`: the members of a set, and their states as systemd has last reported them.

A set is the elected unit (`root`) and the units that fail over with it. Each member has a role,
such as "part", "address" or "mount", and `starts` if it starts with the set. A storage helper is
not a member: it is a service that checks, unlocks or activates the storage below the set's mounts.

Only `update` and the graphs query systemd. They call `wait` repeatedly instead of blocking, so that
the agent keeps its lease's deadline.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress

from raftd.ha.base.strict_files import Unreadable
from raftd.ha.base.wait import Wait
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.systemctl import Systemctl
from raftd.ha.systemd.storage import Storage
from raftd.ha.systemd.unit import Unit, ip_of
from raftd.ha.systemd.unit_set import Graph, SetUnit, lock_names


class SetState:
    """Tells what must run, and what is running. Its subclass `Runner` discovers the members."""

    def __init__(
        self, name: str, host: Host, files: Files, systemctl: Systemctl, members: list[SetUnit]
    ) -> None:
        self._name = name
        """The name of the elected unit."""
        self._host = host
        self._files = files
        self.systemctl = systemctl
        self.members = members
        self.units: dict[str, Unit] = {}
        """The state of each member as systemd last reported it. Empty until the first query."""
        self.storage = Storage()
        with suppress(Unreadable):  # The discovery finds the storage, and replaces the file.
            self.storage = Storage(files.storage_units())
        self.helper_units: dict[str, Unit] = {}
        """Like `units`, for the storage helpers."""
        self._short_lived: set[str] = set()
        """The parts that exited cleanly right after the set's start, and therefore need not run."""

    # ---- what must run

    @property
    def root(self) -> Unit:
        """The state of the elected unit. Its properties are empty until the first query."""
        return self.units.get(self._name, Unit())

    @property
    def needed(self) -> list[Unit]:
        """The states of the units that must run."""
        return [self.units[name] for name in self._needed_names()]

    def _needed_names(self) -> list[str]:
        return [member.name for member in self.members if self._must_run(member)]

    def _must_run(self, member: SetUnit) -> bool:
        """Return whether the set is up only while this member is active. That applies to the
        elected unit, and to each member that starts with the set and is not expected to stop."""
        unit = self.units[member.name]
        if member.name == self._name:
            return True
        may_stop = (
            unit.may_exit  # It is a one-shot service.
            or unit.was_skipped  # A condition of its start was not met.
            or bool(unit.triggered_by)  # A socket, timer or path starts it on demand.
            or member.name in self._short_lived
        )
        return member.starts and not may_stop

    def is_job(self, member: SetUnit) -> bool:
        """Return whether the member is a side job: a one-shot service, such as a backup, that does
        not start with the set. Its failure does not fail the set."""
        if member.starts or member.role not in {"part", "triggered"}:
            return False
        return self.units[member.name].is_oneshot

    @property
    def is_up(self) -> bool:
        """Whether the elected unit and all other units that must run are active."""
        return self.root.is_active and all(unit.is_active for unit in self.needed)

    @property
    def is_changing(self) -> bool:
        """Whether a unit that must run is starting, stopping or waiting for its restart."""
        return any(not unit.is_active and not unit.has_ended for unit in self.needed)

    @property
    def active_at(self) -> float:
        """The time by `Host.now` since which the set is up, or the current time if it is not."""
        if not self.is_up:
            return self._host.now()
        last_start_s = max(unit.since_s for unit in (self.root, *self.needed))
        # systemd reports that time on the monotonic clock, which differs from `Host.now`.
        now = self._host.now()
        age_s = max(0.0, self._host.monotonic() - last_start_s)
        return now - age_s

    # ---- what is still running

    def state_of(self, name: str) -> Unit:
        """Return the last known properties of a member or storage helper."""
        if name in self.helper_units:
            return self.helper_units[name]
        return self.units[name]

    def remaining(self) -> list[str]:
        """Return the members and storage helpers that have not stopped, or have left processes."""
        units = [*self.members, *self.storage.helpers]
        return [unit.name for unit in units if self.is_remaining(unit)]

    def is_remaining(self, member: SetUnit) -> bool:
        """Return whether a member or storage helper has not stopped, or has left processes."""
        has_ended = self.state_of(member.name).has_ended
        return not has_ended or self.has_processes(member.name, member.group)

    def has_processes(self, name: str, group: str) -> bool:
        """Return whether a unit has processes in its control group, or any that have left it."""
        return bool(self._host.processes(group) or self._host.escaped(name, group))

    def is_empty(self, name: str) -> bool:
        """Return True only if the member has no processes, and False if that cannot be determined.

        Call this for a unit that systemd has reported as active. Only then is its control group
        known, instead of derived from its slice."""
        return self._host.is_empty(name, self.units[name].group)

    def was_started(self) -> bool:
        """Return whether any member or storage helper is running. This only reads files."""
        # A slice runs no command of its own, so only its processes show that it is in use.
        slices = [member for member in self.members if member.name.endswith(".slice")]
        if any(self._host.processes(member.group) for member in slices):
            return True
        units = [*self.members, *self.storage.helpers]
        return any(self._files.invocation(unit.name) for unit in units)

    def is_used_by_other(self, address: str) -> bool:
        """Return whether another running unit has the same IP address as the unit `address`."""
        ip = ip_of(address)
        other_units = self._files.started() - {address}
        return any(ip_of(unit) == ip for unit in other_units)

    def locks_in_use(self) -> set[str]:
        """Return the lock names of all units that are running on this host, whether or not they are
        in the set. This only reads files."""
        locks: set[str] = set()
        for unit in self._files.started():
            locks |= lock_names(unit)
        return locks

    # ---- querying systemd

    def graph(self, wait: Wait, hints: Mapping[str, Collection[str]] | None = None) -> Graph:
        """Return an empty dependency graph, which asks systemd about each unit on first use.
        `hints` maps a unit to the units whose files mention it."""
        return Graph(lambda names: self.systemctl.show(names, wait), hints or {})

    def known_graph(self, wait: Wait) -> Graph:
        """Return a graph that has the last known states of the members and storage helpers, and
        asks systemd only about other units."""
        graph = self.graph(wait)
        graph.units.update(self.units | self.helper_units)
        return graph

    def update(self, wait: Wait) -> None:
        """Query the states of all members and storage helpers with one call of systemctl. If the
        set has no members, the elected unit is queried instead."""
        member_names = [member.name for member in self.members] or [self._name]
        helper_names = [helper.name for helper in self.storage.helpers]
        states = self.systemctl.show([*member_names, *helper_names], wait)
        member_states = states[: len(member_names)]
        helper_states = states[len(member_names) :]
        self.helper_units = dict(zip(helper_names, helper_states, strict=True))
        self._set_units(dict(zip(member_names, member_states, strict=True)))

    def _set_units(self, units: dict[str, Unit]) -> None:
        """Adopt these states, update the members' control groups, and track their processes."""
        self.units = units
        members = []
        for member in self.members:
            unit = units[member.name]
            # systemd reports the control group only of a running unit. For any other unit,
            # `unit.group` is a guess, which must not replace the group that is already known.
            is_running = bool(unit.pids) or unit.is_active
            members.append(member._replace(group=unit.group) if is_running else member)
        self.members = members
        for member in members:
            self._host.escaped(member.name, member.group, units[member.name].pids)
