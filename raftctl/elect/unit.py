"""`Unit`: what systemd knows about a unit. `show` asks for it, and `read` reads the answer."""

from __future__ import annotations

from typing import NamedTuple

from raftctl.exit_codes import ExitCode
from raftctl.failure import Failure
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
    *(*_PULLS, *_PULLED_BY, *_STOPS_WITH, *_STOPS),
)


class Unit(NamedTuple):
    """`id` is its real name, `path` its unit file, and `group` its control group. Its start also
    starts the units in `pulls`. It `was_skipped` if a condition of its last start was not met.
    One that `remains` stays active without processes; one that `forks` should start a daemon.
    It cannot start without the units that it `requires`, and stops after those in `before`."""

    state: str = ""
    result: str = ""
    since: str = ""
    id: str = ""
    load: str = ""
    is_enabled: bool = False
    path: str = ""
    group: str = ""
    ends_by_itself: bool = False
    remains: bool = False
    forks: bool = False
    was_skipped: bool = False
    pulls: tuple[str, ...] = ()
    pulled_by: tuple[str, ...] = ()
    binds_to: tuple[str, ...] = ()
    part_of: tuple[str, ...] = ()
    parts: tuple[str, ...] = ()
    triggers: tuple[str, ...] = ()
    triggered_by: tuple[str, ...] = ()
    requires: tuple[str, ...] = ()
    before: tuple[str, ...] = ()
    pids: tuple[int, ...] = ()
    """Its main process, and the command that systemd runs for it, if there are such."""
    state_with_job: str = ""
    """Its true state while it has a job. `state` is "activating" then."""

    @property
    def is_active(self) -> bool:
        return self.state in {"active", "reloading", "refreshing"}

    @property
    def has_ended(self) -> bool:
        """False if systemd is about to start it again."""
        return self.state in {"inactive", "failed"}

    def how_ended(self, *, was_active: bool) -> str:
        if self.result not in {"", "success"}:
            return f"has failed ({self.result})"
        return "has ended" if was_active else "could not start"  # perhaps because of another unit


def elected_name(name: str) -> str:
    """The full name of a service or target that can be elected. Raises Failure."""
    if not name or name[0] == "-" or not all(c.isalnum() or c in ":-_.@\\" for c in name):
        raise Failure(f"{name!r} is not the name of a unit", ExitCode.USAGE)
    return name if name.endswith(".target") else full_name(name)


def full_name(name: str) -> str:
    """The name of a service with its suffix, which people may leave out. Raises Failure."""
    bare = name.removesuffix(".service")
    if bare.endswith("@"):
        sentence = f"{bare}.service is a template: say which service you mean, as in {bare}NAME"
        raise Failure(sentence, ExitCode.USAGE)
    if bare.endswith(".timer"):
        sentence = f"{bare} is not a service: name the one that it starts"
        raise Failure(sentence, ExitCode.USAGE)
    return f"{bare}.service"


def check_loaded(name: str, load: str) -> None:
    """Raises Failure if systemd cannot start the service `name`. `load` is its LoadState."""
    if load == "not-found":
        sentence = f"there is no {name} on this host: `systemctl list-unit-files` lists all units"
        raise Failure(sentence, ExitCode.NOT_FOUND)
    if load != "loaded":
        sentence = f"{name} cannot be started, because it is {load}: `systemctl status {name}`"
        raise Failure(sentence, ExitCode.REFUSED)


service_for = agent_of


def elected_by(agent: str) -> str:
    """The unit that the service `agent` runs."""
    name = agent.removeprefix(AGENT).removesuffix(".service")
    return name if name.endswith((".target", ".service")) else f"{name}.service"


def unescaped(name: str) -> str:
    """The path that the name of a mount or an instance stands for, without a first slash."""
    escaped = name.rpartition(".")[0].replace("-", "/").encode()
    return (
        escaped.decode("unicode_escape", "replace")
        .encode("latin-1", "replace")
        .decode(errors="replace")
    )


def address_of(unit: str) -> str:
    """Return the instance of a floating address without escapes, such as 192.0.2.10-24-eth1, or an
    empty string for any other unit."""
    if not unit.startswith(ADDRESS):
        return ""
    return unescaped(unit.removeprefix(ADDRESS)).replace("/", "-").replace("\0", "")


def ip_of(unit: str) -> str:
    """Of a floating address. Empty for other units."""
    return address_of(unit).partition("-")[0]


def show(*names: str) -> tuple[str, ...]:
    """The words for systemctl."""
    return ("show", f"--property={','.join(_NAMES)}", "--", *names)


def read(text: str) -> list[Unit]:
    """One for each name. If systemd has not answered, nothing is known about the unit."""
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
        ends_by_itself=found["Type"] == "oneshot" and found["RemainAfterExit"] != "yes",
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
    )


def _group(slice_name: str, name: str) -> str:
    """systemd names no control group for a stopped unit, even if processes are left in it. The
    slice a-b.slice lies in a.slice: systemd.slice(5)."""
    if not slice_name:
        return ""
    words = [word for word in slice_name.removesuffix(".slice").split("-") if word]
    slices = [f"/{'-'.join(words[: count + 1])}.slice" for count in range(len(words))]
    return f"{''.join(slices)}/{name}"
