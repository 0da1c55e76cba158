"""`Unit`: a unit's systemd properties. `show` builds the query, and `read` parses the output."""

from __future__ import annotations

import codecs
from collections.abc import Sequence
from typing import NamedTuple

from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.workloads.services import agent_of

ADDRESS = "raftd-address@"
AGENT = "raftd-elect@"
DISK = "raftd-disk@"
TRIGGERS = (".socket", ".timer", ".path")
_PULLS = ("Requires", "BindsTo", "Wants", "Upholds")
_PULLED_BY = ("RequiredBy", "BoundBy", "WantedBy", "UpheldBy")
_STOPS_WITH = ("PartOf", "StopPropagatedFrom")
_STOPS = ("ConsistsOf", "PropagatesStopTo")
_NAMES = (
    *("ActiveState", "Job", "Result", "ActiveEnterTimestamp", "Id", "LoadState", "UnitFileState"),
    *("ControlGroup", "Slice", "Type", "RemainAfterExit", "FragmentPath", "Triggers"),
    *("TriggeredBy", "ConditionResult", "ConditionTimestamp", "Before", "MainPID", "ControlPID"),
    *("ActiveEnterTimestampMonotonic", "DropInPaths", *_PULLS, *_PULLED_BY, *_STOPS_WITH, *_STOPS),
    *("After", "DefaultDependencies", "What", "InactiveExitTimestampMonotonic"),
)


class Unit(NamedTuple):
    """The properties of a unit, as `systemctl show` reports them."""

    state: str = ""
    """ActiveState, but always "activating" while the unit has a job. Empty if it is unknown."""
    result: str = ""
    since: str = ""
    """When the unit last became active, as systemd formats it."""
    id: str = ""
    """The unit's real name, which differs from the requested name for an alias."""
    load: str = ""
    is_enabled: bool = False
    path: str = ""
    """The unit file."""
    group: str = ""
    """The control group. While the unit is stopped, it lacks systemd's escaping underscores."""
    may_exit: bool = False
    """Type=oneshot without RemainAfterExit=."""
    remains: bool = False
    """The unit stays active without processes."""
    forks: bool = False
    """The unit is expected to start a daemon."""
    was_skipped: bool = False
    """A condition of its last start was not met."""
    pulls: tuple[str, ...] = ()
    """The units that start when this one starts."""
    pulled_by: tuple[str, ...] = ()
    binds_to: tuple[str, ...] = ()
    part_of: tuple[str, ...] = ()
    parts: tuple[str, ...] = ()
    triggers: tuple[str, ...] = ()
    triggered_by: tuple[str, ...] = ()
    requires: tuple[str, ...] = ()
    """The units without which this one cannot start."""
    before: tuple[str, ...] = ()
    """The units that start after this one, and therefore stop before it."""
    pids: tuple[int, ...] = ()
    """The main process and the control process, if they exist."""
    state_with_job: str = ""
    """The real ActiveState while the unit has a job, and otherwise empty."""
    since_s: float = 0.0
    """`since` on the monotonic clock."""
    is_oneshot: bool = False
    drop_ins: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    is_early: bool = False
    """DefaultDependencies=no: the unit is designed to start before file systems are mounted."""
    what: str = ""
    """The source of a mount. While the mount is active, this is the kernel's name for it."""
    began_s: float = 0.0
    """When the unit's last start began, on the monotonic clock."""

    @property
    def is_active(self) -> bool:
        return self.state in {"active", "reloading", "refreshing"}

    @property
    def has_ended(self) -> bool:
        """Whether the unit is inactive or failed, and systemd is not about to restart it."""
        return self.state in {"inactive", "failed"}

    @property
    def has_completed_start(self) -> bool:
        """Whether the unit is active, or is stopping after it has been active."""
        state = self.state_with_job or self.state
        if state == "deactivating":
            return self.since_s >= self.began_s
        return self._replace(state=state).is_active

    def how_stopped(self, *, was_active: bool) -> str:
        if self.result not in {"", "success"}:
            return f"has failed ({self.result})"
        return "has ended" if was_active else "could not start"  # perhaps because of another unit


def elected_name(name: str) -> str:
    """Return the full name of a service or target that can be elected. Raises Failure."""
    if not name or name[0] == "-" or not all(c.isalnum() or c in ":-_.@\\" for c in name):
        raise Failure(f"{name!r} is not a valid unit name", ExitCode.USAGE)
    return name if name.endswith(".target") else full_name(name)


def full_name(name: str) -> str:
    """Return a service's name with the suffix .service, which users may omit. Raises Failure."""
    bare = name.removesuffix(".service")
    if bare.endswith("@"):
        message = f"{bare}.service is a template: specify an instance, such as {bare}NAME"
        raise Failure(message, ExitCode.USAGE)
    if bare.endswith(".timer"):
        message = f"{bare} is not a service: specify the service that the timer starts"
        raise Failure(message, ExitCode.USAGE)
    return f"{bare}.service"


def check_loaded(name: str, load: str) -> None:
    """Raise Failure if systemd cannot start the service `name`. `load` is its LoadState."""
    if load == "not-found":
        message = f"there is no {name} on this host: `systemctl list-unit-files` lists all units"
        raise Failure(message, ExitCode.NOT_FOUND)
    if load != "loaded":
        message = f"{name} cannot be started, because it is {load}: `systemctl status {name}`"
        raise Failure(message, ExitCode.REFUSED)


service_for = agent_of


def elected_by(agent: str) -> str:
    """Return the elected unit that the service `agent` manages."""
    name = agent.removeprefix(AGENT).removesuffix(".service")
    return name if name.endswith((".target", ".service")) else f"{name}.service"


def unescaped(name: str) -> str:
    """Return the path that a mount's or an instance's name encodes, without a leading slash."""
    escaped = name.rpartition(".")[0].replace("-", "/").encode()
    text, _ = codecs.unicode_escape_decode(escaped, "replace")  # `decode` would import the codec
    return text.encode("latin-1", "replace").decode(errors="replace")


def address_of(unit: str) -> str:
    """Return the instance of a floating address without escapes, such as 192.0.2.10-24-eth1, or an
    empty string for any other unit."""
    if not unit.startswith(ADDRESS):
        return ""
    return unescaped(unit.removeprefix(ADDRESS)).replace("/", "-").replace("\0", "")


def ip_of(unit: str) -> str:
    """Return the IP address of a floating address unit, or an empty string for any other unit."""
    return address_of(unit).partition("-")[0]


def disk_of(unit: str) -> str:
    """Return the disk of a raftd-disk@ service, or an empty string for any other unit."""
    return unit.removeprefix(DISK).removesuffix(".service") if unit.startswith(DISK) else ""


def show(*names: str) -> tuple[str, ...]:
    """Return the systemctl arguments that query these units."""
    return ("show", f"--property={','.join(_NAMES)}", "--", *names)


def read(text: str) -> list[Unit]:
    """Parse the output of `show`. Empty output yields one `Unit` whose properties are unknown."""
    return [_unit(block) for block in text.strip().split("\n\n")]


def _unit(block: str) -> Unit:
    lines = (line.partition("=") for line in block.splitlines())
    found = dict.fromkeys(_NAMES, "") | {name: value for name, _, value in lines}

    def names(*properties: str) -> tuple[str, ...]:
        # systemctl quotes a name with a backslash. No name has a space or a quotation mark.
        words = " ".join(found[each] for each in properties).split()
        return tuple(sorted({word.strip('"').replace("\\\\", "\\") for word in words}))

    is_unmet = found["ConditionResult"] == "no" and found["ConditionTimestamp"] not in {"", "n/a"}
    return Unit(
        state="activating" if found["Job"] else found["ActiveState"],  # somebody restarts it
        result=found["Result"],
        since=found["ActiveEnterTimestamp"],
        id=found["Id"],
        load=found["LoadState"],
        is_enabled=found["UnitFileState"] in {"enabled", "enabled-runtime"},
        path=found["FragmentPath"],
        group=found["ControlGroup"] or _group(found["Slice"], found["Id"]),
        may_exit=found["Type"] == "oneshot" and found["RemainAfterExit"] != "yes",
        remains=found["RemainAfterExit"] == "yes",
        forks=found["Type"] == "forking",
        was_skipped=is_unmet or found["Result"] == "exec-condition",
        pulls=names(*_PULLS),
        pulled_by=names(*_PULLED_BY),
        binds_to=names("BindsTo"),
        part_of=names(*_STOPS_WITH),
        parts=names(*_STOPS),
        triggers=names("Triggers"),
        triggered_by=names("TriggeredBy"),
        requires=names("Requires", "BindsTo"),
        before=names("Before"),
        pids=tuple(int(each) for each in names("MainPID", "ControlPID") if each != "0"),
        state_with_job=found["ActiveState"] if found["Job"] else "",
        since_s=int(found["ActiveEnterTimestampMonotonic"] or 0) / 1e6,
        is_oneshot=found["Type"] == "oneshot",
        drop_ins=names("DropInPaths"),
        after=names("After"),
        is_early=found["DefaultDependencies"] == "no",
        what=found["What"],
        began_s=int(found["InactiveExitTimestampMonotonic"] or 0) / 1e6,
    )


def _group(slice_name: str, name: str) -> str:
    """Derive a unit's control group from its slice.

    systemd reports no control group for a stopped unit, even if processes are left in it. The slice
    a-b.slice lies in a.slice: systemd.slice(5)."""
    if not slice_name:
        return ""
    words = [word for word in slice_name.removesuffix(".slice").split("-") if word]
    slices = [f"/{'-'.join(words[: count + 1])}.slice" for count in range(len(words))]
    return f"{''.join(slices)}/{name}"


def query(names: Sequence[str]) -> list[Unit]:
    """Query systemd about units, and block until it responds. Raises Failure.

    The agent has deadlines, so it uses `Systemctl.show` instead."""
    found = read(programs.run("systemctl", *show(*names)))
    if len(found) != len(names) or not found[-1].state:
        raise Failure("systemd does not respond")
    return found
