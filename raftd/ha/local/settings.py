"""Reads the settings of an elected unit from /etc/raftd/units/NAME.toml on this host.

`TOP` and `CHECK` declare each setting once, for the parser, the options of `raftctl units add` and
the files that it writes. A test compares them with docs/reference/unit-file.md.

A running agent stores the errors of `load` in its report, and any user can read its status text.
A check may contain a password, so no error quotes the check or a line of the file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple
from urllib.parse import SplitResult, urlsplit

from raftd import setting_table, toml_file
from raftd.client.leases import MAX_TTL_S, MIN_TTL_S, SESSION_TTL_S
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import ADDRESS_TTL_S, Margins
from raftd.ha.systemd.unit import ip_of
from raftd.setting_table import InvalidSetting, Option, Setting, Table, count, flag, seconds, show

DIRECTORY = "/etc/raftd/units"
GRACE_S = 30.0
KINDS = ("command", "tcp", "http")
"""The kinds of health checks. Each is also the name of the setting that has the check's target."""
_FENCED_TTL_S = 30.0
_MIN_FENCED_TTL_S = 25.0
_DAY_S = 86_400
_QUOTABLE = r"[\w.,+-]*|[\d.,]+ \w+"
"""A single word or number, or a number with a unit such as "5 min"."""
_INVALID = "the value is invalid"


def _command(value: object) -> str:
    """Check for a shell command."""
    command = _stripped(value)
    if not command:
        raise InvalidSetting(_INVALID, "use a shell command in quotes, or omit the setting")
    return command


def _tcp(value: object) -> str:
    """Check for HOST:PORT. A bare port means localhost."""
    if isinstance(value, int | str) and str(value).isdecimal():
        value = f"localhost:{value}"
    address = _stripped(value)
    url = _split_url(f"//{address}")
    if url is None or not url.port or url.path:
        raise _invalid_address(address, "localhost:80")
    return address


def _http(value: object) -> str:
    """Check for an HTTP or HTTPS URL."""
    address = _stripped(value)
    url = _split_url(address)
    if url is None or url.scheme not in {"http", "https"}:
        raise _invalid_address(address, "http://localhost/")
    return address


def _stripped(value: object) -> str:
    """Return a string without surrounding whitespace, or nothing if no program could receive it."""
    return value.strip() if isinstance(value, str) and "\0" not in value else ""


def _split_url(text: str) -> SplitResult | None:
    """Parse a URL. It must have a host, no user name, and only visible ASCII characters."""
    try:
        url = urlsplit(text)
        _ = url.port  # This raises ValueError for an invalid port.
    except ValueError:
        return None
    is_visible_ascii = all("!" <= character <= "~" for character in text)
    return url if url.hostname and not url.username and is_visible_ascii else None


def _invalid_address(address: str, example: str) -> InvalidSetting:
    advice = f'use a value such as "{example}"'
    if "@" in address:
        advice += ", without credentials: use a command to send them"
    return InvalidSetting(_INVALID, advice)


TOP: Table = {
    "ttl": Setting(
        seconds(MIN_TTL_S, MAX_TTL_S),
        option=Option(
            "--ttl",
            "TIME",
            "Set the TTL, and thus the failover time (default: 15s, or 2.4s for addresses).",
        ),
    ),
    "stop_time": Setting(
        seconds(0, MAX_TTL_S),
        option=Option("--stop-time", "TIME", "Allow an emergency stop this long (default: 4s)."),
    ),
    "fence": Setting(
        flag,
        default=False,
        option=Option(
            "--fence", None, "Let a watchdog reset the host if the set cannot stop in time."
        ),
    ),
    "max_crashes": Setting(count(0, 100), default=3),
    "crash_window": Setting(seconds(5, _DAY_S), default=300.0),
    "notify": Setting(
        _command,
        default="",
        option=Option(
            "--notify", "COMMAND", "Run a shell command after the set has started or stopped."
        ),
    ),
    "notify_timeout": Setting(seconds(0.1, 300), default=30.0),
    "preflight": Setting(
        _command,
        default="",
        option=Option(
            "--preflight",
            "COMMAND",
            "Test each standby with a shell command, which must work without the set's disks and"
            " addresses. A failure is only a warning.",
        ),
    ),
}
"""The settings above the line [check], in the order in which raftctl writes them."""
CHECK: Table = {
    "http": Setting(
        _http, option=Option("--check", "URL", "Check the health with an HTTP request.")
    ),
    "tcp": Setting(
        _tcp, option=Option("--check-tcp", "[HOST:]PORT", "Check that a TCP port is open.")
    ),
    "command": Setting(
        _command, option=Option("--check-command", "COMMAND", "Check with a shell command.")
    ),
    "interval": Setting(seconds(0.1, _DAY_S), default=2.0),
    "timeout": Setting(seconds(0.1, _DAY_S), default=2.0),
    "failures": Setting(count(1), default=3),
    "successes": Setting(count(1), default=1),
    "grace": Setting(
        seconds(0, _DAY_S),
        default=GRACE_S,
        option=Option("--check-grace", "TIME", "Allow a start this long to pass the check."),
    ),
    "standby": Setting(flag),
    "verify": Setting(flag, default=True),
    "exclusive": Setting(
        flag,
        default=False,
        option=Option(
            "--exclusive",
            None,
            "Use only the one host on which the check passes, such as a database primary.",
        ),
    ),
    "required": Setting(flag, default=True),
}
"""The settings below the line [check]."""
ALL: Table = {**TOP, **CHECK}
OPTIONS = {name: setting.option for name, setting in ALL.items() if setting.option}


class CheckSettings(NamedTuple):
    """The [check] section. `kind` is command, tcp or http. `standby` is None if it is not set.

    An agent saves these fields as a JSON list, and compares them after a reload or an upgrade."""

    kind: str
    target: str
    interval_s: float = CHECK["interval"].default
    timeout_s: float = CHECK["timeout"].default
    failures: int = CHECK["failures"].default
    grace_s: float = CHECK["grace"].default
    standby: bool | None = None
    verify: bool = CHECK["verify"].default
    exclusive: bool = CHECK["exclusive"].default
    """The check passes on only one host, so its failure on a standby is not a fault."""
    successes: int = CHECK["successes"].default
    required: bool = CHECK["required"].default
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

    max_crashes: int = TOP["max_crashes"].default
    window_s: float = TOP["crash_window"].default


class Settings(NamedTuple):
    """The contents of a unit's settings file."""

    margins: Margins = Margins()
    check: CheckSettings | None = None
    crashes: CrashLimit = CrashLimit()
    pins_ttl: bool = False
    """The file explicitly sets the default TTL of services, so it also applies to addresses."""
    notify: str = ""
    """The shell command to run after this host has started or stopped the set."""
    notify_timeout_s: float = TOP["notify_timeout"].default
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


def from_table(table: Mapping[str, Any], *, has_options: bool = False) -> Settings:
    """Validate the decoded contents of a settings file, and return them. Raises ValueError.

    If the user `has_options` instead of a file, errors identify the settings by their options."""
    top = dict(table)
    section = top.pop("check", None)
    values = _parse("", top, has_options=has_options)
    margins = _margins(values, has_options=has_options)
    check = None
    pins_grace = False
    if "check" in table:
        check = _check_section(section, has_options=has_options)
        pins_grace = "grace" in section and check.grace_s == GRACE_S
    return Settings(
        margins=margins,
        check=check,
        crashes=CrashLimit(values["max_crashes"], values["crash_window"]),
        pins_ttl="ttl" in table and margins == Margins(),
        pins_grace=pins_grace,
        notify=values["notify"],
        notify_timeout_s=values["notify_timeout"],
        preflight=values["preflight"],
    )


def _margins(values: Mapping[str, Any], *, has_options: bool) -> Margins:
    """Combine the settings `fence`, `ttl` and `stop_time`. Raises ValueError."""
    ttl = _name("ttl", has_options=has_options)
    fences = values["fence"]
    ttl_s = values.get("ttl", _FENCED_TTL_S if fences else SESSION_TTL_S)
    if fences and ttl_s < _MIN_FENCED_TTL_S:
        raise ValueError(f"with fencing, {ttl} must be at least 25 seconds, not {ttl_s:g}")
    margins = Margins(ttl_s, values.get("stop_time"), fences)
    # A stop must begin `term_s` before the lease expires, so the lease must last longer than that.
    if margins.term_s >= margins.ttl_s:
        stop_time = _name("stop_time", has_options=has_options)
        raise ValueError(f"{stop_time} must be well below {ttl}, which is {margins.ttl_s:g} s")
    return margins


def _check_section(table: object, *, has_options: bool) -> CheckSettings:
    """Validate and return the section [check]. Raises ValueError."""
    if not isinstance(table, dict):
        raise ValueError("check must be a section: [check]")  # noqa: TRY004
    values = _parse("check", table, has_options=has_options)
    kinds = [kind for kind in KINDS if kind in values]
    if len(kinds) != 1:
        raise ValueError("[check] needs exactly one of command, tcp and http")
    if values["exclusive"] and not values["required"]:
        raise ValueError(
            "required = false would run the set on a host that exclusive = true rules out:"
            " remove one of them"
        )
    return CheckSettings(
        kind=kinds[0],
        target=values[kinds[0]],
        interval_s=values["interval"],
        timeout_s=values["timeout"],
        failures=values["failures"],
        grace_s=values["grace"],
        standby=values.get("standby"),
        verify=values["verify"],
        exclusive=values["exclusive"],
        successes=values["successes"],
        required=values["required"],
    )


def _parse(header: str, table: Mapping[str, object], *, has_options: bool) -> dict[str, Any]:
    """Return the values and defaults of one section. Raises ValueError for the first error, and
    quotes no name or value that could be a misplaced URL or command."""
    tables = {"": TOP, "check": CHECK}
    parsed = setting_table.parse(tables, header, table)
    if not parsed.errors:
        return parsed.values
    key, error = next(iter(parsed.errors.items()))
    if key not in tables[header]:
        shown_key = show(key if _is_quotable(key) else "...")
        raise ValueError(f"{shown_key}: {error}")
    problem = error.problem if _is_quotable(table[key]) else _INVALID
    raise ValueError(f"{_name(key, has_options=has_options)}: {problem}; {error.advice}")


def _name(key: str, *, has_options: bool) -> str:
    """Return what the user has typed for a setting."""
    return OPTIONS[key].name if has_options and key in OPTIONS else key


def _is_quotable(value: object) -> bool:
    text = value if isinstance(value, str) else show(value)
    return re.fullmatch(_QUOTABLE, text) is not None
