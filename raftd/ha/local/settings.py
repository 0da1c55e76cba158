"""Reads the settings of an elected unit from /etc/raftd/units/NAME.toml on this host.

A running agent stores the errors of `load` in its report, and any user can read its status text.
A check may contain a password, so no error quotes the check or a line of the file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from raftd import quantities, toml_file
from raftd.client.leases import MAX_TTL_S, MIN_TTL_S, SESSION_TTL_S
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import ADDRESS_TTL_S, Margins
from raftd.ha.systemd.unit import ip_of

DIRECTORY = "/etc/raftd/units"
GRACE_S = 30.0
KINDS = ("command", "tcp", "http")
NAMES = ("ttl", "stop_time", "fence", "max_crashes", "crash_window", "notify", "notify_timeout")
CHECK_NAMES = (
    *KINDS,
    "interval",
    "timeout",
    "failures",
    "successes",
    "grace",
    "standby",
    "verify",
    "exclusive",
    "required",
)
_EXAMPLES = {
    "command": "pg_isready -q",
    "tcp": "localhost:80",
    "http": "http://localhost/",
    "notify": "/usr/local/bin/on-failover",
}
_FENCED_TTL_S, _MIN_FENCED_TTL_S = 30.0, 25.0
_DAY_S = 86_400
_MAX_CRASHES = 100


class CheckSettings(NamedTuple):
    """The [check] section. `kind` is command, tcp or http. `standby` is None if it is not set."""

    kind: str
    target: str
    interval_s: float = 2.0
    timeout_s: float = 2.0
    failures: int = 3
    grace_s: float = GRACE_S
    standby: bool | None = None
    verify: bool = True
    exclusive: bool = False
    """The check passes on only one host, so its failure on a standby is not a fault."""
    successes: int = 1
    required: bool = True
    """If false, a host on which the check fails runs the set when no other host can."""

    def runs_on_standbys(self, units: Collection[str]) -> bool:
        """Return whether the check of the set with these `units` also runs on standbys.

        By default it does if the set has only addresses, because the server then runs on all hosts.
        The exception is a check of a floating address itself, which cannot test a standby."""
        if self.standby is not None:
            return self.standby
        ips = filter(None, map(ip_of, units))
        names_one = any(re.search(rf"\b{re.escape(ip)}\b", self.target) for ip in ips)
        return are_addresses(units) and not names_one


class CrashLimit(NamedTuple):
    """The set fails over after `max_crashes` within `window_s`. A limit of 0 means never."""

    max_crashes: int = 3
    window_s: float = 300.0


class Settings(NamedTuple):
    """The contents of a unit's settings file."""

    margins: Margins = Margins()
    check: CheckSettings | None = None
    crashes: CrashLimit = CrashLimit()
    pins_ttl: bool = False
    """The file explicitly sets the default TTL of services, so it also applies to addresses."""
    notify: str = ""
    """The shell command to run after this host has started or stopped the set."""
    notify_timeout_s: float = 30.0
    pins_grace: bool = False
    """The file explicitly sets the default `grace`, so it is never extended."""

    def margins_for(self, units: Collection[str]) -> Margins:
        """Return the times for the set of these units, provided that its lease can be direct."""
        margins = self.margins._replace(only_addresses=are_addresses(units))
        is_exclusive = self.check is not None and self.check.exclusive
        is_default = self.margins == Margins() and not (self.pins_ttl or is_exclusive)
        if margins.only_addresses and is_default:
            return margins._replace(ttl_s=ADDRESS_TTL_S)
        return margins


def are_addresses(units: Collection[str]) -> bool:
    """Return whether a set consists of floating addresses, and of targets that group them."""
    ips = [ip_of(each) for each in units if not each.endswith(".target")]
    return bool(ips) and all(ips)


def path_of(name: str) -> str:
    """Return the path of a unit's settings file, whose name may omit the suffix .service."""
    short, full = (f"{DIRECTORY}/{each}.toml" for each in (name.removesuffix(".service"), name))
    return full if os.path.lexists(full) and not os.path.lexists(short) else short


def load(name: str) -> Settings:
    """Read a unit's settings, or return the defaults if it has no file. Raises Failure."""
    return from_table(read(name))


def read(name: str) -> dict[str, Any]:
    """Return the validated contents of a unit's settings file, if it has one. Raises Failure."""
    path = path_of(name)
    try:
        status = os.stat(path)  # noqa: PTH116
        if status.st_uid not in {0, os.geteuid()} or status.st_mode & 0o022:
            message = f"{path} is writable by non-root users: run `chown root` and `chmod 644`"
            raise Failure(message, ExitCode.USAGE)
        from_table(table := toml_file.decode(toml_file.read(path), quotes=False))
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise Failure(f"cannot read {path}: {error.strerror}", ExitCode.NOT_PERMITTED) from None
    except (ValueError, RecursionError) as error:
        raise Failure(f"{path}: {error}", ExitCode.USAGE) from None
    return table


def from_table(table: Mapping[str, Any]) -> Settings:
    """Validate the decoded contents of a settings file. Raises ValueError."""
    _check_names(table, (*NAMES, "check"), "")
    fences = _flag(table, "fence", usual=False)
    ttl_s = _seconds(table, "ttl", _FENCED_TTL_S if fences else SESSION_TTL_S, MIN_TTL_S, MAX_TTL_S)
    if fences and ttl_s < _MIN_FENCED_TTL_S:
        raise ValueError(f"with fence = true, ttl must be at least 25 seconds, not {ttl_s:g}")
    margins = Margins(ttl_s, fences=fences)
    if "stop_time" in table:
        margins = margins._replace(stop_s=_seconds(table, "stop_time", 0, 0, MAX_TTL_S))
    if margins.term_s >= margins.ttl_s:
        raise ValueError(f"stop_time must be well below ttl, which is {margins.ttl_s:g} s")
    crashes = CrashLimit(
        _count(table, "max_crashes", CrashLimit().max_crashes, 0, _MAX_CRASHES),
        _seconds(table, "crash_window", CrashLimit().window_s, 5, _DAY_S),
    )
    check = _check(table["check"]) if "check" in table else None
    return Settings(
        margins,
        check,
        crashes,
        pins_ttl="ttl" in table and margins == Margins(),
        pins_grace=check is not None and "grace" in table["check"] and check.grace_s == GRACE_S,
        notify=_target("notify", table["notify"]) if "notify" in table else "",
        notify_timeout_s=_seconds(table, "notify_timeout", Settings().notify_timeout_s, 0.1, 300),
    )


def _check(table: object) -> CheckSettings:
    if not isinstance(table, dict):
        raise ValueError("check must be a section: [check]")  # noqa: TRY004
    if misplaced := sorted(table.keys() & set(NAMES)):
        raise ValueError(f"{misplaced[0]} must come before the line [check]")
    _check_names(table, CHECK_NAMES, " in [check]")
    kinds = [each for each in KINDS if each in table]
    if len(kinds) != 1:
        raise ValueError("[check] needs exactly one of command, tcp and http")
    usual = CheckSettings(kinds[0], _target(kinds[0], table[kinds[0]]))
    check = usual._replace(
        interval_s=_seconds(table, "interval", usual.interval_s, 0.1, _DAY_S),
        timeout_s=_seconds(table, "timeout", usual.timeout_s, 0.1, _DAY_S),
        failures=_count(table, "failures", usual.failures, 1),
        grace_s=_seconds(table, "grace", usual.grace_s, 0, _DAY_S),
        standby=_flag(table, "standby", usual=False) if "standby" in table else None,
        verify=_flag(table, "verify", usual=usual.verify),
        exclusive=_flag(table, "exclusive", usual=usual.exclusive),
        successes=_count(table, "successes", usual.successes, 1),
        required=_flag(table, "required", usual=usual.required),
    )
    if check.exclusive and not check.required:
        raise ValueError(
            "required = false would run the set on a host that exclusive = true rules out:"
            " remove one of them"
        )
    return check


def _count(table: Mapping[str, Any], key: str, usual: int, low: int, high: int = 0) -> int:
    value = table.get(key, usual)
    if type(value) is not int or value < low or 0 < high < value:
        limits = f"from {low} to {high}" if high else f"from {low}"
        raise ValueError(f"{key} must be a whole number {limits}, not {_quoted(value)}")
    return value


def _flag(table: Mapping[str, Any], key: str, *, usual: bool) -> bool:
    if not isinstance(value := table.get(key, usual), bool):
        raise ValueError(f"{key} must be true or false, not {_quoted(value)}")  # noqa: TRY004
    return value


def _target(kind: str, value: object) -> str:
    if kind == "tcp" and str(value).isdecimal():
        value = f"localhost:{value}"
    text = value.strip() if isinstance(value, str) and "\0" not in value else ""
    if text and (kind in {"command", "notify"} or _is_address(kind, text)):
        return text
    advice = ", without credentials: use a command to send them" if "@" in text else ""
    raise ValueError(f'{kind} must look like "{_EXAMPLES[kind]}"{advice}')


def _is_address(kind: str, text: str) -> bool:
    try:
        url = urlsplit(f"//{text}" if kind == "tcp" else text)
        port = url.port
    except ValueError:
        return False
    if not url.hostname or url.username or not all("!" <= each <= "~" for each in text):
        return False
    return bool(port) and not url.path if kind == "tcp" else url.scheme in {"http", "https"}


def _check_names(table: Mapping[str, Any], names: Collection[str], where: str) -> None:
    if unknown := sorted(table.keys() - set(names)):
        known = ", ".join(names)
        raise ValueError(f"unknown setting {_quoted(unknown[0])}{where}: use one of {known}")


def _quoted(value: object) -> str:
    """Quote a name or a value, unless it could be a misplaced URL or command."""
    return repr(value) if re.fullmatch(r"[\w.,+-]*|[\d.,]+ \w+", str(value)) else "'...'"


def _seconds(table: Mapping[str, Any], key: str, usual: float, low: float, high: float) -> float:
    value = table.get(key, usual)
    try:
        seconds = value if type(value) in {int, float} else quantities.duration_s(str(value))
    except ValueError as error:
        reason = error if _quoted(value) == repr(value) else "use a duration such as 90s or 1h30min"
        raise ValueError(f"{key}: {reason}") from None
    if not low <= seconds <= high:
        raise ValueError(f"{key} must be from {low:g} to {high:g} seconds, not {value!r}")
    return round(float(seconds), 3)
