"""Finds settings that are valid, but probably do not do what the administrator has intended.

The results are published in the agent's report, so none of them quotes a check or a command.
"""

from __future__ import annotations

import os
import re
from binascii import crc_hqx
from collections.abc import Collection, Mapping
from urllib.parse import urlsplit

from raftd.ha.base.plain_files import names_in
from raftd.ha.base.text import clean
from raftd.ha.local import settings
from raftd.ha.local.settings import CheckSettings, Settings
from raftd.ha.systemd.unit import Unit, ip_of

_MAX_FILES = 20
_ARGUMENTS = r"""(?:'[^']*'|"[^"]*"|\\.|[^'"\\;|&\n])*?"""
"""Matches a part of one shell command, so it ends at the first separator that is not quoted."""
_FULL_PGREP = re.compile(rf"\bpgrep\b{_ARGUMENTS}\s(?:-[acilnovwxA]*f|--full)", re.DOTALL)


def in_effect(chosen: Settings, units: Collection[str]) -> tuple[str, ...]:
    """Return the values that should be equal on all hosts, each as "name = value". They include the
    defaults for the set of these `units`, and omit settings that have no effect."""
    margins = chosen.margins_for(units)
    values: dict[str, object] = {
        "ttl": f"{margins.ttl_s:g}s",
        "stop_time": f"{margins.term_s - margins.kill_s:g}s",
        "max_crashes": chosen.crashes.max_crashes,
        "notify": "command" if chosen.notify else "none",
        "preflight": "command" if chosen.preflight else "none",
        "check": chosen.check.kind if chosen.check else "none",
    }
    if chosen.crashes.max_crashes:
        values["crash_window"] = f"{chosen.crashes.window_s:g}s"
    if chosen.notify:
        values["notify_timeout"] = f"{chosen.notify_timeout_s:g}s"
    if chosen.check is not None:
        values |= _check_values(chosen.check, units)
    return tuple(f"{name} = {value}".lower() for name, value in values.items())


def _check_values(check: CheckSettings, units: Collection[str]) -> dict[str, object]:
    """Return the effective options of a check, by their names in the settings file."""
    fields = check._asdict()
    fields["standby"] = check.runs_on_standbys(units)
    del fields["kind"], fields["target"]
    if not check.target.startswith("https:"):
        del fields["verify"]
    values: dict[str, object] = {}
    for name, value in fields.items():
        if name.endswith("_s"):
            values[name.removesuffix("_s")] = f"{value:g}s"
        else:
            values[name] = value
    return values


def check_digest(check: CheckSettings | None) -> str:
    """Return a checksum of a check's scheme, port and path, so that hosts can compare their checks.

    Return an empty string for a command or a URL with a query, which could contain a secret."""
    if check is None or check.kind == "command" or "?" in check.target:
        return ""
    url = urlsplit(check.target if check.kind == "http" else f"//{check.target}")
    compared = f"{url.scheme} {url.port} {url.path or '/'}"
    return str(crc_hqx(compared.encode(), 0))


def unused_files(elected: Collection[str]) -> tuple[str, ...]:
    """Return the names of up to _MAX_FILES settings files that belong to none of these units."""
    used = set()
    for unit in elected:
        used.add(f"{unit}.toml")
        used.add(f"{unit.removesuffix('.service')}.toml")
    unused = []
    for name in sorted(names_in(settings.DIRECTORY)):
        is_settings_file = name.lower().endswith(".toml") and not name.startswith(".")
        if is_settings_file and name not in used:
            unused.append(clean(name))
    return tuple(unused[:_MAX_FILES])


def ignored_file(unit: str) -> str:
    """Return a warning if a file is named after the unit but is not read, or an empty string."""
    path = settings.path_of(unit)
    if os.path.exists(path):  # noqa: PTH110 - pathlib would raise an I/O error
        # app.toml takes precedence over app.service.toml, unless both are the same file.
        full_path = f"{settings.DIRECTORY}/{unit}.toml"
        if os.path.realpath(path) == os.path.realpath(full_path):
            return ""
        candidates = [full_path]
    elif os.path.lexists(path):
        return f"{path} is a broken link, so the default settings apply"
    else:
        stem = path.removesuffix(".toml")
        candidates = [stem, f"{stem}.conf", f"{stem}.tml", f"{stem}.toml.txt"]
    for candidate in candidates:
        if os.path.isfile(candidate):  # noqa: PTH113
            return f"{candidate} is ignored, because the settings file is {path}"
    return ""


def deleted_file(units: Collection[Unit]) -> str:
    """Return a warning if systemd still uses a file in /etc that the next boot would lack."""
    for unit in units:
        drop_ins = [path for path in unit.drop_ins if path.endswith(".conf")]
        for path in (unit.path, *drop_ins):
            if path.startswith("/etc/") and not os.path.lexists(path):
                return (
                    f"{clean(path)} was deleted, which changes the set at the next boot: restore"
                    " the file, or confirm the change with `systemctl daemon-reload`"
                )
    return ""


def skipped_standbys(check: CheckSettings, root: str, units: Mapping[str, Unit]) -> str:
    """Return a warning if further units keep the check of an address from running on standbys.

    By default, a check runs on standbys only if the set has nothing but addresses and targets.
    `root` is the elected unit, and `units` are all members of the set."""
    if check.standby is not None:
        return ""  # The administrator has decided.
    others = sorted(name for name in units if not ip_of(name) and not name.endswith(".target"))
    if not others or root in others:
        return ""
    if not check.runs_on_standbys(units.keys() - others):
        return ""  # It would not run there without the other units either.
    # An elected target with a daemon is usually a service, and the ordinary check of a service is
    # meant only for the holder.
    has_daemon = any(name.endswith(".service") and not units[name].is_oneshot for name in others)
    is_ordinary_check = check.required and not check.exclusive
    if has_daemon and is_ordinary_check and not ip_of(root):
        return ""
    return (
        f"its check does not run on standbys, because the set also has {', '.join(others)}."
        " Set standby = true or standby = false in [check]"
    )


def full_pgrep(check: CheckSettings) -> str:
    """Return a warning if the check runs `pgrep -f`, or an empty string."""
    if check.kind != "command" or not has_full_pgrep(check.target):
        return ""
    return (
        "its check uses `pgrep -f`, which searches the command lines of all processes, including"
        " raftd's agents. If another process matches, the check passes although the service has"
        " failed. Use `pgrep -x NAME` or `systemctl is-active UNIT`"
    )


def has_full_pgrep(script: str) -> bool:
    """Return whether a shell script runs pgrep with the option to match full command lines."""
    return _FULL_PGREP.search(script) is not None
