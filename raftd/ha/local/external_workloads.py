"""`ExternalWorkloads`: tracks workloads, such as containers, that run outside the set's services.

A container belongs to its engine, not to the service that runs `docker run`. It is protected if it
runs in a slice of the set, which the agent kills like a service. Otherwise, only the service's
stop command can end it: the agent spares that command, and reports the risk. The same holds for a
service without processes, such as a tunnel, but that is not reported.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence

from raftd.ha.base.text import clean
from raftd.ha.local.clients import Client, clients_in
from raftd.ha.local.command import Command
from raftd.ha.local.host import Host
from raftd.ha.systemd.unit import Unit
from raftd.ha.systemd.unit_set import SetUnit, external_slices

FIRST_POLL_S = 10.0
"""The holder inspects the containers this long after a start, and then at growing intervals."""
RECHECK_S = 30.0
"""The longest interval while a problem persists. It is also the timeout of an inspection."""
RARE_POLL_S = 600.0
_FIELDS = (
    *(".Name", ".State.Running", ".HostConfig.CgroupParent", ".HostConfig.RestartPolicy.Name"),
    'index .Config.Labels "com.docker.compose.project"',
)
_INSPECT = 'ids=$(docker ps --all --quiet) && echo $ids | xargs -r docker inspect --format "$0" >&2'
_NO_RESTART = {"", "no", "never"}


class ExternalWorkloads:
    """Reports unprotected workloads, and decides which stop commands survive a kill."""

    def __init__(self, name: str, host: Host) -> None:
        self._name = name
        self._host = host
        self.spared = host.load_spared(name)
        """The services whose stop commands survive the kill. The value is True if the service had
        no processes when its stop began. The next agent process inherits this."""
        self._clients: dict[str, list[Client]] | None = None
        """The clients of each service that runs any. None until the units have been read."""
        self._slices: dict[str, str] = {}
        """The control groups of the slices that can protect a workload, by their names."""
        self._observed: list[str] = []
        """The problems that the last inspection found in the running workload."""
        self._since = ""
        """When the elected unit was started. Empty unless the set runs here."""
        self._poll_at = self._interval_s = 0.0
        self._inspection: Command | None = None

    def read(self, members: Sequence[SetUnit], commands: Mapping[str, Sequence[str]]) -> None:
        """Find the clients. `commands` has the start commands and scripts of each service."""
        found = {
            each.name: [c for text in commands.get(each.name, ()) for c in clients_in(text)]
            for each in members
        }
        self._clients = {name: clients for name, clients in found.items() if clients}
        self._slices = {each.name: each.group for each in external_slices(members)}
        self._spare(self._without_processes())

    # ---- reporting

    @property
    def problems(self) -> tuple[str, ...]:
        """Why a workload could outlive the lock, with a sentence for each reason."""
        found = [
            f"{service} runs `{client}` {problem}"
            for service, clients in (self._clients or {}).items()
            for client in clients
            if (problem := self._placement(client) or _restart_policy(client))
        ]
        return tuple(map(clean, dict.fromkeys(found or self._observed)))

    def _placement(self, client: Client) -> str:
        """Return why the client's workload is certainly not in the set, or an empty string."""
        if client.stays_in_service:
            return ""
        if not self._slices:
            return "and its set has no separate slice for what that starts"
        if client.slice is not None and client.slice not in self._slices:
            return f"without --cgroup-parent={min(self._slices)}"
        return ""

    def poll(self, since: str) -> None:
        """Examine the running workload, if that is due. This never waits. `since` is the start
        time of the elected unit, or empty unless the set runs here."""
        if not (self._clients and self._slices):
            since = ""
        now = self._host.now()
        if since != self._since:
            self._end_inspection()
            self._since, self._observed = since, []
            self._poll_at, self._interval_s = now + FIRST_POLL_S, FIRST_POLL_S
        if not since or now < self._poll_at:
            return
        clients = [each for some in (self._clients or {}).values() for each in some]
        if self._inspection is None and any(each.program.startswith("docker") for each in clients):
            self._inspection = self._host.fork(_inspect)
        inspection = self._inspection
        if inspection is None or inspection.has_exited() or now >= self._poll_at + RECHECK_S:
            empty = f"nothing runs in {' or '.join(self._slices)}"
            has_failed = inspection is not None and inspection.status != 0
            known = [each for each in self._observed if each != empty] if has_failed else []
            self._observed = [*containers(self._end_inspection(), self._slices)] or known
            if self._lacks_evidence(clients):
                self._observed.append(empty)
            self._interval_s = min(
                2 * self._interval_s, RECHECK_S if self._observed else RARE_POLL_S
            )
            self._poll_at = now + self._interval_s
            self._spare(self._without_processes())

    def _end_inspection(self) -> str:
        inspection, self._inspection = self._inspection, None
        return "" if inspection is None else inspection.close()

    def _lacks_evidence(self, clients: Collection[Client]) -> bool:
        """Whether a workload should be in a slice, although all slices are empty."""
        is_expected = any(not each.stays_in_service for each in clients)
        return is_expected and not any(map(self._host.processes, self._slices.values()))

    # ---- sparing stop commands

    def prepare_stop(self, units: Mapping[str, Unit], empty: Collection[str]) -> None:
        """Decide whose stop commands are spared. `empty` are the active units without processes."""
        self._spare({*empty, *self._still_stopping(units)}, is_stopping=True)

    def prepare_start(self, units: Mapping[str, Unit]) -> None:
        """Forget which services had no processes, because they may have some from now on."""
        self._spare(self._still_stopping(units))

    def _without_processes(self) -> list[str]:
        return [name for name, was_empty in self.spared.items() if was_empty]

    def _still_stopping(self, units: Mapping[str, Unit]) -> list[str]:
        known = [name for name in self._without_processes() if name in units]
        return [name for name in known if not units[name].is_active and not units[name].has_ended]

    def _spare(self, empty: Collection[str], *, is_stopping: bool = False) -> None:
        """Update `spared` and save it for the next agent process.

        A stop command is spared only if nothing else can stop the workload. Any other is killed,
        because it may wait for an engine that hangs. The stop would then not be confirmed, and
        fencing would reset the host."""
        if self._clients is None:
            spared = {name: False for name, was_empty in self.spared.items() if not was_empty}
            spared |= dict.fromkeys(empty, True)
        else:
            spared = {name: True for name in empty if name not in self._clients}
            for name, clients in self._clients.items():
                unproven = [each for each in clients if each.slice is None]
                is_unprotected = bool(self._observed) or any(map(self._placement, clients))
                if is_unprotected or (is_stopping and self._lacks_evidence(unproven)):
                    spared[name] = name in empty
        if spared != self.spared:
            self.spared = spared
            self._host.save_spared(self._name, spared)


def _restart_policy(client: Client) -> str:
    policy = client.option("--restart")
    return "" if policy in _NO_RESTART else f"with the restart policy {policy}"


def _inspect() -> None:
    """List Docker's containers on standard error. This runs in a child process."""
    layout = "|".join(f"{{{{{each}}}}}" for each in _FIELDS)
    os.execvp("sh", ["sh", "-c", _INSPECT, layout])  # noqa: S606, S607


def containers(listed: str, slices: Collection[str]) -> Iterator[str]:
    """Yield what is wrong with the set's containers, given the output of `_inspect`. They are the
    containers in one of the `slices`, and all others of the same Compose project."""
    rows = [line.split("|") for line in sorted(listed.splitlines()) if line.count("|") == 4]
    projects = {row[4] for row in rows if row[2] in slices} - {"", "<no value>"}
    for path, is_running, parent, policy, project in rows:
        name = path.removeprefix("/")
        if parent in slices and policy not in _NO_RESTART:
            yield f"the container {name} has the restart policy {policy}"
        elif parent not in slices and project in projects and is_running == "true":
            yield f"the container {name} lacks cgroup_parent: {min(slices)}"
