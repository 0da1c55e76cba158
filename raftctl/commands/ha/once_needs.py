"""Finds out whether a job's service can do its work only on the holder of an elected service.

Any host may run a job. On a standby, systemd skips the elected service instead of failing the job,
and a mount point is an ordinary directory, so the job could succeed with stale or missing data.
"""

from __future__ import annotations

import re
from shlex import quote

from raftd.ha.base.programs import run
from raftd.ha.local.files import Files
from raftd.ha.systemd import properties
from raftd.ha.systemd import unit as units
from raftd.ha.systemd.unit_set import SetUnit

_USES_PATHS = (
    *("ExecStartPre", "ExecStart", "ExecStartPost", "WorkingDirectory", "Environment"),
    *("RequiresMountsFor", "ReadWritePaths", "ReadOnlyPaths"),
)
_OWN_CONDITION = re.compile(
    r"^ *(ExecCondition *=(?!.*raftctl\b.* once )|(Condition|Assert)PathIsMountPoint *=).*\S",
    re.MULTILINE,
)


def why_only_on_holder(service: str) -> str | None:
    """Return why the service needs a set that it is not part of, with the remedy, or None.

    A service with a condition of its own decides for itself where it runs. Raises Failure."""
    sets = Files("").other_sets()
    if not sets:
        return None
    (job,) = units.query([service])
    related = {service, *job.part_of}
    if any(member.name in related for members in sets.values() for member in members):
        return None
    if _OWN_CONDITION.search(run("systemctl", "cat", "--", service)):
        return None
    settings = "\n".join(properties.show(service, _USES_PATHS).values())
    for elected, members in sets.items():
        if need := _need(job, settings, members):
            return (
                f"{service} {need}, which is available only on the holder of {elected}, but any"
                " host may run a job. To run it on the holder, run"
                f" `systemctl edit {quote(service)}` on each host, and add PartOf={elected} to the"
                " section [Unit]. To choose the hosts yourself, add an ExecCondition= instead"
            )
    return None


def _need(job: units.Unit, settings: str, members: list[SetUnit]) -> str | None:
    """Return what the job needs of a set, as a phrase that follows the job's name, or None."""
    for member in members:
        if member.name in {*job.pulls, *job.after}:
            return f"depends on {member.name}"
        if member.name.endswith(".mount"):
            directory = f"/{units.unescaped(member.name)}"
            if re.search(rf"(?<![\w.]){re.escape(directory)}(?![\w.-])", settings):
                return f"uses {directory}"
    return None
