"""`Safety`: finds out whether a planned set could corrupt or lose data. Methods raise Failure.

The agents enforce the set's record anyway, but a refusal comes before the first outage.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from shlex import join, quote

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.programs import run
from raftd.ha.local import service_commands
from raftd.ha.local.command import execute_blkid
from raftd.ha.local.dependencies import required
from raftd.ha.local.external_workloads import problems_in
from raftd.ha.local.files import Files
from raftd.ha.local.settings import Settings
from raftd.ha.local.setup import hazards_of, setup_of
from raftd.ha.provision.conflicts import in_child
from raftd.ha.systemd.local_data import directories
from raftd.ha.systemd.mounts import find_mounts, foreign_disks
from raftd.ha.systemd.processes import Groups
from raftd.ha.systemd.unit_set import Graph, SetUnit
from raftd.workloads import vetoes
from raftd.workloads.set_records import Risk, SetRecord, staying

_INSPECTIONS = 3
_INSPECTION_PAUSE_S = 0.3


class Safety:
    """Examines the set of the elected unit `name`, with the dependencies in `graph`."""

    def __init__(
        self, name: str, members: Sequence[SetUnit], settings: Settings, graph: Graph
    ) -> None:
        self._name = name
        self._members = members
        self._mounts = find_mounts(graph, members)
        self._fences = settings.margins.fences
        hazards = () if self._fences else self._hazards(graph)
        uuids = {mount: _uuid(graph[mount].what) for mount in self._mounts.identifiable}
        self.setup = setup_of(
            members, self._mounts, settings, uuids, hazards=hazards, local_data=()
        )

    def _hazards(self, graph: Graph) -> tuple[str, ...]:
        started = [member.name for member in self._members if member.starts]
        services = [member.name for member in self._members if member.name.endswith(".service")]
        texts = {service: _command_texts(service) for service in services}
        drbd_users = foreign_disks(graph, required(graph, started))
        return hazards_of(self._mounts, drbd_users, problems_in(self._members, texts))

    def inspect(self) -> list[str]:
        """Return the directories in which the set's running processes keep data on this host. Only
        those that several searches show count, and none if a search fails."""
        confirmed = set(self._search())
        for _ in range(_INSPECTIONS - 1):
            if confirmed:
                time.sleep(_INSPECTION_PAUSE_S)
                confirmed.intersection_update(self._search())
        return sorted(confirmed)

    def _search(self) -> list[str]:
        """Search for local data once, in a child process, because reading /proc can hang."""

        def print_directories() -> None:
            pids = [Groups().processes(member.group) for member in self._members if member.starts]
            os.write(2, "\n".join(directories(pids, self._mounts.moving)).encode())

        status, output = in_child(print_directories, IO_TIMEOUT_S)
        return output.splitlines() if status == 0 else []

    def pinned_data(self, record: SetRecord, seen: Collection[str]) -> list[str]:
        """Return the recorded or `seen` directories that would keep the set on one host."""
        if Risk.LOCAL_DATA in record.needs.accepted:
            return []
        return staying(sorted({*record.needs.local_data, *seen}), self.setup.moving)

    # ---- each of these yields the reasons for a refusal

    def lacking(self, record: SetRecord) -> Iterator[str]:
        """Describe what this host lacks of the set's recorded needs."""
        messages = vetoes.lacking_mounts(record, self.setup)
        messages += vetoes.lacking_safeguards(record, self.setup)
        messages += vetoes.wrong_disks(record, self.setup)
        for message in messages:
            yield f"{self._name} could not start on this host: {message}"

    def contested_disks(self, record: SetRecord, others: Collection[SetRecord]) -> Iterator[str]:
        """Describe the shared disks that another set of this host or of the cluster needs too."""
        if {Risk.LOCAL_DATA, Risk.UNFENCED_DISK}.issubset(record.needs.accepted):
            return
        rivals = dict.fromkeys(self._mounts.contested, "another set")
        for root, members in Files(self._name).other_sets().items():
            names = {member.name for member in members}
            rivals |= dict.fromkeys(names.intersection(self._mounts.disks), root)
        for other in others:
            for mount, uuid in self.setup.mounts.items():
                if uuid and uuid in other.needs.mounts.values():
                    rivals[mount] = other.unit
        for mount, rival in rivals.items():
            yield (
                f"{self._name} and {rival} both need {mount}, so two hosts could mount it. Give"
                " each its own disk, or group the services in one target (see reference/sets.md"
                " in raftd's manual). Only if each host has its own disk and its own data, add"
                f" --accept {Risk.LOCAL_DATA} --accept {Risk.UNFENCED_DISK}"
            )

    def unprotected(self, record: SetRecord) -> Iterator[str]:
        """Describe what raftd could not be sure to stop before a standby takes over."""
        hazards = record.needs.unaccepted(self.setup.hazards)
        if hazards and Risk.NO_FAILOVER not in record.needs.accepted:
            yield (
                f"{self._name} could not fail over safely, because raftd cannot be sure to stop the"
                f" use of {vetoes.describe(hazards)} on a failed host. To fix that,"
                f" {vetoes.hazard_advice(hazards)}. To confirm each failover manually instead, add"
                f" --accept {Risk.NO_FAILOVER}. To risk corrupt data, add"
                f" {join(vetoes.accept_options(hazards))}"
            )

    def local_data(self, record: SetRecord, seen: Collection[str]) -> Iterator[str]:
        """Describe the local data, whether it is recorded or has been `seen`."""
        pinned = self.pinned_data(record, seen)
        if pinned and Risk.NO_FAILOVER not in record.needs.accepted:
            yield (
                f"{self._name} could not fail over, because its data in {', '.join(pinned)} is on a"
                f" local disk. {vetoes.LOCAL_DATA_ADVICE}. If each host should have its own data,"
                f" as for a cache, add --accept {Risk.LOCAL_DATA}. To keep {quote(self._name)} on"
                f" one host, add --accept {Risk.NO_FAILOVER}"
            )


def _uuid(device: str) -> str:
    status, output = in_child(partial(execute_blkid, device), IO_TIMEOUT_S)
    return output.strip() if status == 0 else ""


def _command_texts(service: str) -> list[str]:
    """Return the start commands of a service, and the text of their local scripts."""
    commands = service_commands.parse(run("systemctl", *service_commands.show(service)))
    texts = [command.line for command in commands]
    with suppress(OSError):
        texts += map(service_commands.script, service_commands.local_programs(commands))
    return texts
