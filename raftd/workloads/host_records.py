"""Which hosts should have each set and job, and the `Inventory` of what a host really has.

    raftd/sets/UNIT/hosts/NODE   empty; the agent writes it
    raftd/job-hosts/JOB/NODE     `JobHost`, as a JSON object

The keys have no lease, and refer to a node only by its name, so they outlast its membership. A key
is deleted when the workload is removed from its host, or from the last host.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol

import msgspec

from raftd.workloads import keys, stored_json
from raftd.workloads.preferences import Stored

DROP_IN = "raftd-once.conf"
"""The name of the file that `raftctl once --install` writes."""
MARKS = "var/lib/raftd-jobs"
"""The node cannot read crontabs. A job without a drop-in therefore leaves an empty file here."""
MARK_SUFFIX = ".job"


class Created(Protocol):
    @property
    def created(self) -> int: ...


class JobHost(NamedTuple):
    """How a job is set up on one host. Without either field, its node cannot look for the job."""

    service: str = ""
    """The service that has the job's drop-in. It is empty for any other job, such as cron's."""
    is_marked: bool = False
    """Whether the job has left its file in MARKS."""

    def encode(self) -> str:
        return json.dumps(self._asdict())


class Inventory(msgspec.Struct, frozen=True, omit_defaults=True):
    """The sets and jobs that a node has found in the files of its host."""

    sets: tuple[str, ...] = ()
    """The elected units whose agents are enabled."""
    services: dict[str, str] = {}
    """The job of each service that has a drop-in, or an empty string if that is unreadable."""
    timed: tuple[str, ...] = ()
    """Those of `services` that have an enabled timer of the same name."""
    marks: tuple[str, ...] = ()
    """The jobs that have left a file in MARKS."""

    def services_of(self, job: str) -> set[str]:
        return {service for service, named in self.services.items() if named == job}

    def has_timer(self, job: str) -> bool:
        return not self.services_of(job).isdisjoint(self.timed)

    def lacks(self, job: str, recorded: JobHost) -> bool:
        """Return whether the job is certainly missing."""
        if self.services_of(job) or job in self.marks:
            return False
        if recorded.service:
            return self.services.get(recorded.service) != ""
        return recorded.is_marked


def job_in(drop_in: str) -> str | None:
    """Return the job that the text of a drop-in names."""
    job = re.search(r" once ([\w:.@-]+) --every ", drop_in)
    return job[1] if job else None


def set_hosts(names: Iterable[str]) -> dict[str, set[str]]:
    """Return the nodes of each unit. `names` are the keys below SETS, without that prefix."""
    hosts: dict[str, set[str]] = {}
    for name in names:
        unit, _, rest = name.partition("/")
        kind, _, node = rest.partition("/")
        if kind == "hosts" and node:
            hosts.setdefault(unit, set()).add(node)
    return hosts


def job_hosts(
    items: Mapping[str, Stored], runs: Mapping[str, Created]
) -> dict[str, dict[str, JobHost]]:
    """Return the nodes of each job. The arguments have the keys below JOB_HOSTS and JOBS, without
    those prefixes.

    A job without a drop-in is retired by deleting the record of its last run. Its hosts therefore
    count only if they have registered since that record was created."""
    hosts: dict[str, dict[str, JobHost]] = {}
    for name, item in items.items():
        job, _, node = name.partition("/")
        host = stored_json.decode(JobHost(), item.value)
        is_current = job in runs and runs[job].created < item.modified
        if job and node and (host.service or is_current):
            hosts.setdefault(job, {})[node] = host
    return hosts


def job_key(job: str, node: str) -> str:
    return f"{keys.JOB_HOSTS}{job}/{node}"
