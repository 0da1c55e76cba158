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
"""The kinds of health checks. Each is also the name of the setting that has the check's target."""
NAMES = (
    "ttl",
    "stop_time",
    "fence",
    "max_crashes",
    "crash_window",
    "notify",
    "notify_timeout",
    "preflight",
)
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
    "preflight": "nginx -t",
}
_FENCED_TTL_S = 30.0
_MIN_FENCED_TTL_S = 25.0
_DAY_S = 86_400
_MAX_CRASHES = 100
_QUOTABLE = r"[\w.,+-]*|[\d.,]+ \w+"
"""A single word or number, or a number with a unit such as "5 min"."""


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
        for unit in units:
            ip = ip_of(unit)
            if ip and re.search(rf"\b{re.escape(ip)}\b", self.target):
                return False
        return are_addresses(units)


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
    preflight: str = ""
    """The shell command with which a standby tests whether it could start the set."""

    def margins_for(self, units: Collection[str]) -> Margins:
        """Return the lease's times for the set of these units, provided that the lease can be
        direct (renewed by the voters without the leader).

        A set of only addresses gets the short ADDRESS_TTL_S, unless the file sets the TTL, the stop
        time or fencing, or has an exclusive check."""
        margins = self.margins._replace(only_addresses=are_addresses(units))
        has_own_times = self.pins_ttl or self.margins != Margins()
        is_exclusive = self.check is not None and self.check.exclusive
        if margins.only_addresses and not has_own_times and not is_exclusive:
            return margins._replace(ttl_s=ADDRESS_TTL_S)
        return margins


def preflight_check(command: str) -> CheckSettings:
    """Return the settings with which a preflight command runs. Each run decides the result."""
    return CheckSettings("command", command, interval_s=30, timeout_s=20, failures=1, grace_s=0)


def are_addresses(units: Collection[str]) -> bool:
    """Return whether a set has floating addresses, and otherwise only targets that group them."""
    without_targets = [unit for unit in units if not unit.endswith(".target")]
    if not without_targets:
        return False
    return all(ip_of(unit) for unit in without_targets)


def path_of(name: str) -> str:
    """Return the path of a unit's settings file. That is app.toml for app.service, unless only
    app.service.toml exists."""
    short_path = f"{DIRECTORY}/{name.removesuffix('.service')}.toml"
    full_path = f"{DIRECTORY}/{name}.toml"
    if os.path.lexists(full_path) and not os.path.lexists(short_path):
        return full_path
    return short_path


def load(name: str) -> Settings:
    """Read a unit's settings, or return the defaults if it has no file. Raises Failure."""
    return from_table(read(name))


def read(name: str) -> dict[str, Any]:
    """Return the validated contents of a unit's settings file, or an empty table if it has no file.
    Raises Failure."""
    path = path_of(name)
    try:
        status = os.stat(path)  # noqa: PTH116
        # The agent runs the file's commands, so no other user may be able to change the file.
        has_other_owner = status.st_uid not in {0, os.geteuid()}
        is_writable_by_others = bool(status.st_mode & 0o022)
        if has_other_owner or is_writable_by_others:
            message = f"{path} is writable by non-root users: run `chown root` and `chmod 600`"
            raise Failure(message, ExitCode.USAGE)
        table = toml_file.decode(toml_file.read(path), quotes=False)
        from_table(table)  # This only validates the table.
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise Failure(f"cannot read {path}: {error.strerror}", ExitCode.NOT_PERMITTED) from None
    except (ValueError, RecursionError) as error:
        raise Failure(f"{path}: {error}", ExitCode.USAGE) from None
    return table


def from_table(table: Mapping[str, Any]) -> Settings:
    """Validate the decoded contents of a settings file, and return them. Raises ValueError."""
    _reject_unknown_names(table, (*NAMES, "check"), "")
    default = Settings()
    margins = _margins(table)
    max_crashes = _count(table, "max_crashes", default.crashes.max_crashes, 0, _MAX_CRASHES)
    crash_window_s = _seconds(table, "crash_window", default.crashes.window_s, 5, _DAY_S)
    check = None
    pins_grace = False
    if "check" in table:
        check = _check_section(table["check"])
        pins_grace = "grace" in table["check"] and check.grace_s == GRACE_S
    notify = _target("notify", table["notify"]) if "notify" in table else ""
    notify_timeout_s = _seconds(table, "notify_timeout", default.notify_timeout_s, 0.1, 300)
    preflight = _target("preflight", table["preflight"]) if "preflight" in table else ""
    return Settings(
        margins=margins,
        check=check,
        crashes=CrashLimit(max_crashes, crash_window_s),
        pins_ttl="ttl" in table and margins == default.margins,
        pins_grace=pins_grace,
        notify=notify,
        notify_timeout_s=notify_timeout_s,
        preflight=preflight,
    )


def _margins(table: Mapping[str, Any]) -> Margins:
    """Validate and return the settings `fence`, `ttl` and `stop_time`. Raises ValueError."""
    fences = _flag(table, "fence", default=False)
    default_ttl_s = _FENCED_TTL_S if fences else SESSION_TTL_S
    ttl_s = _seconds(table, "ttl", default_ttl_s, MIN_TTL_S, MAX_TTL_S)
    if fences and ttl_s < _MIN_FENCED_TTL_S:
        raise ValueError(f"with fence = true, ttl must be at least 25 seconds, not {ttl_s:g}")
    stop_s = None
    if "stop_time" in table:
        stop_s = _seconds(table, "stop_time", 0, 0, MAX_TTL_S)
    margins = Margins(ttl_s, stop_s, fences)
    # A stop must begin `term_s` before the lease expires, so the lease must last longer than that.
    if margins.term_s >= margins.ttl_s:
        raise ValueError(f"stop_time must be well below ttl, which is {margins.ttl_s:g} s")
    return margins


def _check_section(table: object) -> CheckSettings:
    """Validate and return the section [check]. Raises ValueError."""
    if not isinstance(table, dict):
        raise ValueError("check must be a section: [check]")  # noqa: TRY004
    misplaced = table.keys() & set(NAMES)
    if misplaced:
        raise ValueError(f"{min(misplaced)} must come before the line [check]")
    _reject_unknown_names(table, CHECK_NAMES, " in [check]")
    kinds = [kind for kind in KINDS if kind in table]
    if len(kinds) != 1:
        raise ValueError("[check] needs exactly one of command, tcp and http")
    kind = kinds[0]
    default = CheckSettings(kind, _target(kind, table[kind]))
    check = default._replace(
        interval_s=_seconds(table, "interval", default.interval_s, 0.1, _DAY_S),
        timeout_s=_seconds(table, "timeout", default.timeout_s, 0.1, _DAY_S),
        failures=_count(table, "failures", default.failures, 1),
        grace_s=_seconds(table, "grace", default.grace_s, 0, _DAY_S),
        standby=_flag(table, "standby", default=False) if "standby" in table else None,
        verify=_flag(table, "verify", default=default.verify),
        exclusive=_flag(table, "exclusive", default=default.exclusive),
        successes=_count(table, "successes", default.successes, 1),
        required=_flag(table, "required", default=default.required),
    )
    if check.exclusive and not check.required:
        raise ValueError(
            "required = false would run the set on a host that exclusive = true rules out:"
            " remove one of them"
        )
    return check


def _count(
    table: Mapping[str, Any], key: str, default: int, low: int, high: int | None = None
) -> int:
    """Return a setting that is an integer from `low` to `high`, if given. Raises ValueError."""
    value = table.get(key, default)
    # isinstance would also accept true and false.
    if type(value) is int and value >= low and (high is None or value <= high):
        return value
    limits = f"from {low}" if high is None else f"from {low} to {high}"
    raise ValueError(f"{key} must be a whole number {limits}, not {_quoted(value)}")


def _flag(table: Mapping[str, Any], key: str, *, default: bool) -> bool:
    """Return a setting that is true or false. Raises ValueError."""
    value = table.get(key, default)
    if not isinstance(value, bool):
        raise ValueError(f"{key} must be true or false, not {_quoted(value)}")  # noqa: TRY004
    return value


def _target(kind: str, value: object) -> str:
    """Return the command, address or URL in the setting `kind`, which is "notify", "preflight" or
    one of KINDS. For "tcp", a bare port means localhost. Raises ValueError."""
    if kind == "tcp" and str(value).isdecimal():
        value = f"localhost:{value}"
    text = ""
    if isinstance(value, str) and "\0" not in value:
        text = value.strip()
    is_command = kind in {"command", "notify", "preflight"}
    if text and (is_command or _is_address(kind, text)):
        return text
    advice = ", without credentials: use a command to send them" if "@" in text else ""
    raise ValueError(f'{kind} must look like "{_EXAMPLES[kind]}"{advice}')


def _is_address(kind: str, text: str) -> bool:
    """Return whether `text` is HOST:PORT if `kind` is "tcp", and otherwise an HTTP or HTTPS URL. It
    must have no user name, and only printable ASCII characters other than the space."""
    try:
        url = urlsplit(f"//{text}" if kind == "tcp" else text)
        port = url.port  # This raises ValueError for an invalid port.
    except ValueError:
        return False
    is_visible_ascii = all("!" <= character <= "~" for character in text)
    if not url.hostname or url.username or not is_visible_ascii:
        return False
    if kind == "tcp":
        return bool(port) and not url.path
    return url.scheme in {"http", "https"}


def _reject_unknown_names(table: Mapping[str, Any], names: Collection[str], where: str) -> None:
    """Raise ValueError if the table has a key that is not in `names`. `where` identifies the
    section in the message."""
    unknown = table.keys() - set(names)
    if unknown:
        known = ", ".join(names)
        raise ValueError(f"unknown setting {_quoted(min(unknown))}{where}: use one of {known}")


def _quoted(value: object) -> str:
    """Quote a name or a value for an error message, or return '...' if it could be a misplaced URL
    or command, which may contain a password."""
    return repr(value) if re.fullmatch(_QUOTABLE, str(value)) else "'...'"


def _seconds(table: Mapping[str, Any], key: str, default: float, low: float, high: float) -> float:
    """Return a duration from `low` to `high` seconds, rounded to milliseconds. The setting is a
    number of seconds, or a text such as "90s". Raises ValueError."""
    value = table.get(key, default)
    try:
        seconds = value if type(value) in {int, float} else quantities.duration_s(str(value))
    except ValueError as error:
        # The parser's message quotes the value, so it is used only if the value may be shown.
        may_be_shown = _quoted(value) == repr(value)
        reason = error if may_be_shown else "use a duration such as 90s or 1h30min"
        raise ValueError(f"{key}: {reason}") from None
    if not low <= seconds <= high:
        raise ValueError(f"{key} must be from {low:g} to {high:g} seconds, not {value!r}")
    return round(float(seconds), 3)
