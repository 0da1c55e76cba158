"""`Unit`: a unit's systemd properties. `show` builds the query, and `read` parses the output."""

from __future__ import annotations

import codecs
from collections.abc import Sequence
from typing import NamedTuple

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.systemd import properties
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
    *("After", "DefaultDependencies", "What", "Options", "InactiveExitTimestampMonotonic"),
    *("NRestarts", "SubState"),
)


class Unit(NamedTuple):
    """The properties of a unit, as `systemctl show` reports them."""

    state: str = ""
    """ActiveState, but always "activating" while the unit has a job. Empty if it is unknown."""
    result: str = ""
    """How the last run ended, such as "success" or "exit-code"."""
    since: str = ""
    """When the unit last became active, as systemd formats it."""
    id: str = ""
    """The unit's real name, which differs from the requested name for an alias."""
    load: str = ""
    """LoadState, such as "loaded", "not-found" or "masked"."""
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
    """The units that start this one."""
    binds_to: tuple[str, ...] = ()
    part_of: tuple[str, ...] = ()
    """The units whose stop also stops this one."""
    parts: tuple[str, ...] = ()
    """The units that stop when this one stops."""
    triggers: tuple[str, ...] = ()
    """The units that this socket, timer, path or automount activates."""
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
    file_system: str = ""
    """The type of a mount's file system."""
    options: tuple[str, ...] = ()
    """A mount's options. While the mount is active, these are the kernel's."""
    began_s: float = 0.0
    """When the unit's last start began, on the monotonic clock."""
    is_generated: bool = False
    """A generator has created the unit, for example for an init script."""
    restarts: int = 0
    """How often Restart= has restarted the service since it was last started otherwise."""
    awaits_restart: bool = False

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
            # A unit that is stopped during its start was last active before that start began.
            return self.since_s >= self.began_s
        return self._replace(state=state).is_active

    def how_stopped(self, *, was_active: bool) -> str:
        """Describe why the unit is not running, in words that follow its name."""
        if self.result not in {"", "success"}:
            return f"has failed ({self.result})"
        if was_active:
            return "has ended"
        return "could not start"  # The unit has no result if one of its dependencies has failed.


def elected_name(name: str) -> str:
    """Return the full name of a service or target that can be elected. Raises Failure."""
    has_valid_characters = all(char.isalnum() or char in ":-_.@\\" for char in name)
    if not name or name.startswith("-") or not has_valid_characters:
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
    """Return the path that a mount's or an instance's name encodes, without a leading slash.
    For example, srv-shop.mount yields srv/shop."""
    # In a unit's name, a dash stands for a slash, and \xNN for one byte of UTF-8.
    stem = name.rpartition(".")[0]
    escaped = stem.replace("-", "/").encode()
    # This yields one character for each byte. `bytes.decode` would import the codec.
    characters, _ = codecs.unicode_escape_decode(escaped, "replace")
    path_bytes = characters.encode("latin-1", "replace")
    return path_bytes.decode(errors="replace")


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
    return properties.arguments(names, _NAMES)


def read(text: str) -> list[Unit]:
    """Parse the output of `show`. Empty output yields one `Unit` whose properties are unknown."""
    return [_unit(values) for values in properties.parse_each(text, _NAMES)]


def _unit(values: properties.Properties) -> Unit:
    def names(*dependencies: str) -> tuple[str, ...]:
        return unit_names(" ".join(values[name] for name in dependencies))

    # A unit with a job may be in the middle of a restart, so it must not look stopped.
    has_job = bool(values["Job"])
    is_oneshot = values["Type"] == "oneshot"
    remains = values["RemainAfterExit"] == "yes"
    # ConditionResult is also "no" for a unit whose conditions have never been tested.
    was_tested = values["ConditionTimestamp"] not in {"", "n/a"}
    is_unmet = was_tested and values["ConditionResult"] == "no"
    return Unit(
        state="activating" if has_job else values["ActiveState"],
        result=values["Result"],
        since=values["ActiveEnterTimestamp"],
        id=values["Id"],
        load=values["LoadState"],
        is_enabled=values["UnitFileState"] in {"enabled", "enabled-runtime"},
        path=values["FragmentPath"],
        group=values["ControlGroup"] or _group(values["Slice"], values["Id"]),
        may_exit=is_oneshot and not remains,
        remains=remains,
        forks=values["Type"] == "forking",
        was_skipped=is_unmet or values["Result"] == "exec-condition",
        pulls=names(*_PULLS),
        pulled_by=names(*_PULLED_BY),
        binds_to=names("BindsTo"),
        part_of=names(*_STOPS_WITH),
        parts=names(*_STOPS),
        triggers=names("Triggers"),
        triggered_by=names("TriggeredBy"),
        requires=names("Requires", "BindsTo"),
        before=names("Before"),
        pids=tuple(int(pid) for pid in names("MainPID", "ControlPID") if pid != "0"),
        state_with_job=values["ActiveState"] if has_job else "",
        since_s=_seconds(values["ActiveEnterTimestampMonotonic"]),
        is_oneshot=is_oneshot,
        drop_ins=names("DropInPaths"),
        after=names("After"),
        is_early=values["DefaultDependencies"] == "no",
        what=values["What"],
        file_system=values["Type"] if values["What"] else "",
        options=tuple(values["Options"].split(",")),
        began_s=_seconds(values["InactiveExitTimestampMonotonic"]),
        is_generated=values["UnitFileState"] == "generated",
        restarts=int(values["NRestarts"] or 0),
        awaits_restart="auto-restart" in values["SubState"],
    )


def unit_names(text: str) -> tuple[str, ...]:
    """Parse a list of units that `systemctl show` has printed."""
    # systemctl quotes a name with a backslash. No name has a space or a quotation mark.
    unquoted = {word.strip('"').replace("\\\\", "\\") for word in text.split()}
    return tuple(sorted(unquoted))


def _seconds(microseconds: str) -> float:
    return int(microseconds or 0) / 1e6


def _group(slice_name: str, name: str) -> str:
    """Derive a unit's control group from its slice.

    systemd reports no control group for a stopped unit, even if processes are left in it. The slice
    a-b.slice lies in a.slice: systemd.slice(5)."""
    if not slice_name:
        return ""
    words = [word for word in slice_name.removesuffix(".slice").split("-") if word]
    path = ""
    for depth in range(1, len(words) + 1):
        path += f"/{'-'.join(words[:depth])}.slice"
    return f"{path}/{name}"


def matching(patterns: Sequence[str]) -> list[Unit]:
    """Like `query`, but a pattern stands for the loaded units that match it."""
    return [_unit(values) for values in properties.show_each(patterns, _NAMES)]


def query(names: Sequence[str]) -> list[Unit]:
    """Query systemd about units, and block until it responds. Raises Failure.

    The agent has deadlines, so it uses `Systemctl.show` instead."""
    units = matching(names)
    if len(units) != len(names) or not units[-1].state:
        raise Failure("systemd does not respond")
    return units
