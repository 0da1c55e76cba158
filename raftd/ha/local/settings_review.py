"""Finds settings that are valid, but probably do not do what the administrator has intended.

The results are published in the agent's report, so none of them quotes a check or a command.
"""

from __future__ import annotations

import os
import re
import shlex
from binascii import crc_hqx
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from itertools import groupby
from urllib.parse import urlsplit

from raftd.ha.base.plain_files import names_in
from raftd.ha.base.text import clean
from raftd.ha.local import settings
from raftd.ha.local.settings import CheckSettings, Settings
from raftd.ha.systemd.unit import Unit, ip_of

_MAX_FILES = 20
_PYTHON = "/usr/bin/python3"
_SHELL_WORDS = {"!", "{", "if", "elif", "then", "else", "do", "while", "until", "exec", "command"}
_SLOW_PATTERN = r"\)[*+{]|(?:[*+{?][^*+{?]*){4}"
"""Python could take very long to match such a pattern, and would block all threads meanwhile."""


def in_effect(chosen: Settings, units: Collection[str]) -> tuple[str, ...]:
    """Return the values that should be equal on all hosts, each as "name = value"."""
    margins, check, crashes = chosen.margins_for(units), chosen.check, chosen.crashes
    found: dict[str, object] = {
        "ttl": f"{margins.ttl_s:g}s",
        "stop_time": f"{margins.term_s - margins.kill_s:g}s",
        "max_crashes": crashes.max_crashes,
        "notify": "command" if chosen.notify else "none",
        "check": check.kind if check else "none",
    }
    if crashes.max_crashes:
        found["crash_window"] = f"{crashes.window_s:g}s"
    if chosen.notify:
        found["notify_timeout"] = f"{chosen.notify_timeout_s:g}s"
    if check is not None:
        ignored = {"kind", "target", "" if check.target.startswith("https:") else "verify"}
        for name, value in check._replace(standby=check.runs_on_standbys(units))._asdict().items():
            if name not in ignored:
                found[name.removesuffix("_s")] = f"{value:g}s" if name.endswith("_s") else value
    return tuple(f"{name} = {value}".lower() for name, value in found.items())


def check_digest(check: CheckSettings | None) -> str:
    """Return a checksum of a check's port and path, unless the check could contain a secret."""
    if check is None or check.kind == "command" or "?" in check.target:
        return ""
    url = urlsplit(check.target if check.kind == "http" else f"//{check.target}")
    return str(crc_hqx(f"{url.scheme} {url.port} {url.path or '/'}".encode(), 0))


def unused_files(elected: Collection[str]) -> tuple[str, ...]:
    """Return the names of the settings files that belong to none of these units."""
    used = {f"{name}.toml" for each in elected for name in (each, each.removesuffix(".service"))}
    names = set(names_in(settings.DIRECTORY)) - used
    found = sorted(each for each in names if each.lower().endswith(".toml") and each[0] != ".")
    return tuple(map(clean, found[:_MAX_FILES]))


def ignored_file(unit: str) -> str:
    """Return a warning if a file is named after the unit, but is not read."""
    path, full = settings.path_of(unit), f"{settings.DIRECTORY}/{unit}.toml"
    if os.path.exists(path):  # noqa: PTH110 - pathlib would cost each agent 0.6 MB
        others = [] if os.path.realpath(path) == os.path.realpath(full) else [full]
    elif os.path.lexists(path):
        return f"{path} is a broken link, so the default settings apply"
    else:
        others = [path.removesuffix(".toml") + each for each in ("", ".conf", ".tml", ".toml.txt")]
    found = next(filter(os.path.isfile, others), "")
    return found and f"{found} is ignored, because the settings file is {path}"


def deleted_file(units: Collection[Unit]) -> str:
    """Return a warning if systemd still uses a file in /etc that the next boot would lack."""
    for unit in units:
        for path in (unit.path, *(each for each in unit.drop_ins if each.endswith(".conf"))):
            if path.startswith("/etc/") and not os.path.lexists(path):
                return (
                    f"{clean(path)} was deleted, which changes the set at the next boot: restore"
                    " the file, or confirm the change with `systemctl daemon-reload`"
                )
    return ""


def skipped_standbys(check: CheckSettings, root: str, units: Mapping[str, Unit]) -> str:
    """Return a warning if further units keep the check of an address from running on standbys.

    A target with a daemon is usually a service, whose check is meant only for the holder."""
    others = sorted(name for name in units if not ip_of(name) and not name.endswith(".target"))
    if check.standby is not None or not others or not check.runs_on_standbys(units.keys() - others):
        return ""
    has_daemon = any(name.endswith(".service") and not units[name].is_oneshot for name in others)
    is_service = has_daemon and check.required and not check.exclusive
    if root in others or (is_service and not ip_of(root)):
        return ""
    return (
        f"its check does not run on standbys, because the set also has {', '.join(others)}."
        " Set standby = true or standby = false in [check]"
    )


def false_match(check: CheckSettings, elected: Collection[str], node: str) -> str:
    """Return a warning if `pgrep -f` would find a process that raftd itself has started."""
    if check.kind != "command" or "pgrep" not in check.target:
        return ""
    own = {f"{_PYTHON} /usr/sbin/raftd run --config /etc/raftd/{node}.toml": "raftd's node"}
    for unit in sorted(elected):
        name = unit.removesuffix(".service")
        own[f"{_PYTHON} /usr/bin/raftctl elect {name}"] = f"the agent of {unit}"
    with suppress(ValueError, OverflowError, RecursionError, re.error):
        for pattern, wrapper in _searches(check.target, ""):
            for line, what in {**own, wrapper: "the command that starts it"}.items():
                if line and pattern.search(line[:200]):
                    return (
                        f"the `pgrep -f` in its check also finds {what}, so the check cannot detect"
                        " a failure. Use `pgrep -x NAME` or `systemctl is-active UNIT`"
                    )
    return ""


def _searches(script: str, wrapper: str) -> Iterator[tuple[re.Pattern[str], str]]:
    """Yield the pattern of each `pgrep -f`, and the command line of a program that runs it."""
    script = re.sub(r"\d?>+&?\s*[\w/]+", " ", script).replace("\n", ";")
    lexer = shlex.shlex(script, posix=True, punctuation_chars="();|&`")
    lexer.whitespace_split = True
    for _, group in groupby(lexer, lambda word: not word.strip("();|&`")):
        words = [each for each in group if each not in _SHELL_WORDS]
        for index, word in enumerate(words):
            starts_it = index and "=" not in words[0] and "$(" not in word
            parent = " ".join(words) if starts_it else wrapper
            if word.rpartition("/")[2] == "pgrep":
                if pattern := _full_pattern(words[index + 1 :]):
                    yield pattern, parent
            elif "pgrep " in word:
                yield from _searches(word, parent)


def _full_pattern(arguments: list[str]) -> re.Pattern[str] | None:
    """Return what pgrep searches root's command lines for, or None if that is not known."""
    short = {"--full": "-f", "--exact": "-x", "--ignore-case": "-i", "--count": "-c"}
    words = [short.get(each, each) for each in arguments if each not in {"root", "0"}]
    options = {letter for each in words if each.startswith("-") for letter in each}
    patterns = [each for each in words if not each.startswith("-")]
    if "f" not in options or options - set("-acfilnouUx") or len(patterns) != 1:
        return None
    if "[[" in patterns[0] or re.search(_SLOW_PATTERN, patterns[0]):
        return None
    pattern = f"^(?:{patterns[0]})$" if "x" in options else patterns[0]
    return re.compile(pattern, re.IGNORECASE if "i" in options else 0)
