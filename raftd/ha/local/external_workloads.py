"""`ExternalWorkloads`: tracks workloads, such as containers, that run outside the set's services.

A container belongs to its engine, not to the service that runs `docker run`. It is protected if it
runs in a slice of the set, which the agent kills like a service. Otherwise, only the service's
stop command can end it: the agent spares that command, and reports the risk. The same holds for a
service without processes, such as a tunnel, but that is not reported.

A `Client` is a command such as `docker run` in a service. An inspection is a child process that
lists Docker's containers while the set runs on this host.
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
"""The longest interval while there is no problem."""
_FIELDS = (
    ".Name",
    ".State.Running",
    ".HostConfig.CgroupParent",
    ".HostConfig.RestartPolicy.Name",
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
        self._poll_at = 0.0
        """When the next inspection is due, or when the current one was due."""
        self._interval_s = 0.0
        self._inspection: Command | None = None

    def read(self, members: Sequence[SetUnit], commands: Mapping[str, Sequence[str]]) -> None:
        """Find the set's clients and slices, and update `spared`. `commands` has the start commands
        and scripts of each service."""
        self._clients = _clients_by_service(members, commands)
        self._slices = {member.name: member.group for member in external_slices(members)}
        self._spare(self._without_processes())

    # ---- reporting

    @property
    def problems(self) -> tuple[str, ...]:
        """Why a workload could outlive the lock, with a sentence for each reason. The results of
        the last inspection are reported only if the command lines reveal no problem."""
        sentences = _problems(self._clients or {}, self._slices) or self._observed
        distinct_sentences = dict.fromkeys(sentences)
        return tuple(clean(sentence) for sentence in distinct_sentences)

    def poll(self, since: str) -> None:
        """Examine the running workload, if that is due. This never waits. `since` is the start
        time of the elected unit, or empty unless the set runs here."""
        if not self._clients or not self._slices:
            since = ""  # There is nothing to examine, just as if the set were not running.
        now = self._host.now()
        if since != self._since:
            # The set has started or stopped, so earlier observations no longer apply.
            self._end_inspection()
            self._since = since
            self._observed = []
            self._poll_at = now + FIRST_POLL_S
            self._interval_s = FIRST_POLL_S
        if not since or now < self._poll_at:
            return

        clients: list[Client] = []
        for service_clients in (self._clients or {}).values():
            clients += service_clients
        uses_docker = any(client.program.startswith("docker") for client in clients)
        if uses_docker and self._inspection is None:
            self._inspection = self._host.fork(_inspect)
        is_inspecting = self._inspection is not None and not self._inspection.has_exited()
        if is_inspecting and now < self._poll_at + RECHECK_S:
            return

        self._observe(clients)
        longest_interval_s = RECHECK_S if self._observed else RARE_POLL_S
        self._interval_s = min(2 * self._interval_s, longest_interval_s)
        self._poll_at = now + self._interval_s
        self._spare(self._without_processes())

    def _observe(self, clients: Collection[Client]) -> None:
        """End the inspection, if any. Update `_observed` from its output and from the slices."""
        slices_are_empty = f"nothing runs in {' or '.join(self._slices)}"
        has_failed = self._inspection is not None and self._inspection.status != 0
        listing = self._end_inspection()
        problems = list(containers(listing, self._slices))
        if has_failed and not problems:
            # A failed inspection does not show that the containers were repaired, so their known
            # problems are kept. The slices can be examined without Docker.
            problems = [problem for problem in self._observed if problem != slices_are_empty]
        self._observed = problems
        if self._is_missing_from_slices(clients):
            self._observed.append(slices_are_empty)

    def _end_inspection(self) -> str:
        """Kill the inspection, if there is one, and return its output."""
        inspection = self._inspection
        if inspection is None:
            return ""
        self._inspection = None
        return inspection.close()

    def _is_missing_from_slices(self, clients: Collection[Client]) -> bool:
        """Return whether one of the clients should have put a workload into a slice of the set,
        although none of the slices has a process."""
        if all(client.stays_in_service for client in clients):
            return False
        return not any(self._host.processes(group) for group in self._slices.values())

    # ---- sparing stop commands

    def prepare_stop(self, units: Mapping[str, Unit], empty: Collection[str]) -> None:
        """Decide whose stop commands are spared. `empty` are the active units without processes.

        A service that had no processes when an earlier stop began counts as empty until that stop
        has finished."""
        self._spare({*empty, *self._still_stopping(units)}, is_stopping=True)

    def prepare_start(self, units: Mapping[str, Unit]) -> None:
        """Forget which services had no processes, because they may have some after the start. Only
        those that are still stopping are remembered."""
        self._spare(self._still_stopping(units))

    def _without_processes(self) -> list[str]:
        """Return the spared services that had no processes when their stop began."""
        return [name for name, was_empty in self.spared.items() if was_empty]

    def _still_stopping(self, units: Mapping[str, Unit]) -> list[str]:
        """Return those services of `_without_processes` that are neither active nor stopped."""
        stopping = []
        for name in self._without_processes():
            unit = units.get(name)
            if unit is not None and not unit.is_active and not unit.has_ended:
                stopping.append(name)
        return stopping

    def _spare(self, empty: Collection[str], *, is_stopping: bool = False) -> None:
        """Update `spared`, and save it for the next agent process. `empty` are the services that
        had no processes when their stop began.

        A stop command is spared only if nothing else can stop the workload. Any other is killed,
        because it may wait for an engine that hangs. The stop would then not be confirmed, and
        fencing would reset the host."""
        if self._clients is None:
            # The units have not been read yet, so the previous process's decisions still apply to
            # the services that had processes.
            spared = {name: False for name, was_empty in self.spared.items() if not was_empty}
            for name in empty:
                spared[name] = True
        else:
            # A service without processes or clients, such as a tunnel, needs its stop command.
            spared = {name: True for name in empty if name not in self._clients}
            for name, clients in self._clients.items():
                if self._may_survive_kill(clients, is_stopping=is_stopping):
                    spared[name] = name in empty
        if spared != self.spared:
            self.spared = spared
            self._host.save_spared(self._name, spared)

    def _may_survive_kill(self, clients: Sequence[Client], *, is_stopping: bool) -> bool:
        """Return whether a workload of these clients may be outside the set's control groups."""
        if self._observed or any(_placement_problem(client, self._slices) for client in clients):
            return True
        if not is_stopping:
            return False
        # If the command line does not reveal the slice, only processes in a slice can prove it.
        with_unknown_slice = [client for client in clients if client.slice is None]
        return self._is_missing_from_slices(with_unknown_slice)


def problems_in(members: Sequence[SetUnit], commands: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the problems that the command lines reveal. The arguments are as for `read`."""
    slices = [member.name for member in external_slices(members)]
    return _problems(_clients_by_service(members, commands), slices)


def _clients_by_service(
    members: Sequence[SetUnit], commands: Mapping[str, Sequence[str]]
) -> dict[str, list[Client]]:
    clients_by_service = {}
    for member in members:
        clients: list[Client] = []
        for text in commands.get(member.name, ()):
            clients += clients_in(text)
        if clients:
            clients_by_service[member.name] = clients
    return clients_by_service


def _problems(clients_by_service: Mapping[str, list[Client]], slices: Collection[str]) -> list[str]:
    sentences = []
    for service, clients in clients_by_service.items():
        for client in clients:
            problem = _placement_problem(client, slices) or _restart_problem(client)
            if problem:
                sentences.append(f"{service} runs `{client}` {problem}")
    return sentences


def _placement_problem(client: Client, slices: Collection[str]) -> str:
    """Return why the client's workload is certainly not in the set, or an empty string."""
    if client.stays_in_service:
        return ""
    if not slices:
        return "and its set has no separate slice for what that starts"
    if client.slice is not None and client.slice not in slices:
        return f"without --cgroup-parent={min(slices)}"
    return ""


def _restart_problem(client: Client) -> str:
    """Describe the client's restart policy if the engine would restart the container without the
    lock. Otherwise, return an empty string."""
    policy = client.option("--restart")
    if policy in _NO_RESTART:
        return ""
    return f"with the restart policy {policy}"


def _inspect() -> None:
    """List Docker's containers on standard error, each as a line with the `_FIELDS` separated by
    "|". This runs in a child process."""
    template = "|".join("{{" + field + "}}" for field in _FIELDS)
    os.execvp("sh", ["sh", "-c", _INSPECT, template])  # noqa: S606, S607


def containers(listed: str, slices: Collection[str]) -> Iterator[str]:
    """Yield what is wrong with the set's containers, given the output of `_inspect`. They are the
    containers in one of the `slices`, and all others of the same Compose project."""
    rows = [line.split("|") for line in sorted(listed.splitlines())]
    rows = [row for row in rows if len(row) == len(_FIELDS)]  # Other lines are error messages.

    own_projects = set()
    for _path, _running, parent, _policy, project in rows:
        if parent in slices and project not in {"", "<no value>"}:
            own_projects.add(project)

    for path, running, parent, policy, project in rows:
        name = path.removeprefix("/")
        if parent in slices:
            if policy not in _NO_RESTART:
                yield f"the container {name} has the restart policy {policy}"
        elif project in own_projects and running == "true":
            yield f"the container {name} lacks cgroup_parent: {min(slices)}"
