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
from raftd.workloads import dangers

_MAX_FILES = 20
_PYTHON = "/usr/bin/python3"
_SHELL_WORDS = {"!", "{", "if", "elif", "then", "else", "do", "while", "until", "exec", "command"}
"""The shell's keywords and builtins that can precede a command."""
_SEPARATORS = "();|&`"
_REDIRECTION = r"\d?>+&?\s*[\w/]+"
_SLOW_PATTERN = r"\)[*+{]|(?:[*+{?][^*+{?]*){4}"
"""Finds a repeated group, or four repetitions, in a regular expression. Python could take very long
to match such an expression, and would block all threads meanwhile."""
_SHORT_OPTIONS = {"--full": "-f", "--exact": "-x", "--ignore-case": "-i", "--count": "-c"}
_KNOWN_OPTIONS = "-acfilnouUx"
"""The characters of the pgrep options with which the result can be predicted."""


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
    if os.path.exists(path):  # noqa: PTH110 - pathlib would cost each agent 0.6 MB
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
                    f"{clean(path)} was deleted, which {dangers.DELETED_UNIT_FILE}: restore"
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


def false_match(check: CheckSettings, elected: Collection[str], node: str) -> str:
    """Return a warning if `pgrep -f` in the check would find a process that raftd itself has
    started, so that the check would always pass. Otherwise, return an empty string.

    `elected` are the elected units of this host, and `node` is the name of its node."""
    if check.kind != "command" or "pgrep" not in check.target:
        return ""
    # This maps the command line of each of raftd's processes to a description.
    own = {f"{_PYTHON} /usr/sbin/raftd run --config /etc/raftd/{node}.toml": "raftd's node"}
    for unit in sorted(elected):
        name = unit.removesuffix(".service")
        own[f"{_PYTHON} /usr/bin/raftctl elect {name}"] = f"the agent of {unit}"
    # A script or a pattern that cannot be parsed causes no warning.
    with suppress(ValueError, OverflowError, RecursionError, re.error):
        for pattern, wrapper in _searches(check.target, ""):
            processes = dict(own)
            if wrapper:
                processes[wrapper] = "the command that starts it"
            for command_line, process in processes.items():
                if pattern.search(command_line[:200]):
                    return (
                        f"the `pgrep -f` in its check also finds {process}, so the check cannot"
                        " detect a failure. Use `pgrep -x NAME` or `systemctl is-active UNIT`"
                    )
    return ""


def _searches(script: str, wrapper: str) -> Iterator[tuple[re.Pattern[str], str]]:
    """Yield the pattern of each `pgrep -f` in a shell script, with the command line of the program
    that runs this pgrep, such as `timeout 1 pgrep -f app`.

    `wrapper` is the command line of the program that runs the whole script, or an empty string. It
    is yielded for each pgrep that the script runs directly."""
    for words in _commands_in(script):
        for index, word in enumerate(words):
            # The first word runs a later word, unless the first word is an assignment such as
            # LANG=C, or the shell itself runs the later word as $(...).
            is_run_by_first_word = index > 0 and "=" not in words[0] and "$(" not in word
            parent = " ".join(words) if is_run_by_first_word else wrapper
            if word.rpartition("/")[2] == "pgrep":
                pattern = _full_pattern(words[index + 1 :])
                if pattern is not None:
                    yield pattern, parent
            elif "pgrep " in word:  # The word is a quoted script, as after `sh -c`.
                yield from _searches(word, parent)


def _commands_in(script: str) -> Iterator[list[str]]:
    """Split a shell script at its separators, and yield the words of each piece without keywords
    and output redirections. Raises ValueError at an unclosed quotation mark."""
    script = re.sub(_REDIRECTION, " ", script).replace("\n", ";")
    lexer = shlex.shlex(script, posix=True, punctuation_chars=_SEPARATORS)
    lexer.whitespace_split = True
    for is_separator, words in groupby(lexer, lambda word: not word.strip(_SEPARATORS)):
        if not is_separator:
            yield [word for word in words if word not in _SHELL_WORDS]


def _full_pattern(arguments: list[str]) -> re.Pattern[str] | None:
    """Return the pattern that pgrep with these arguments searches for in the full command lines of
    root's processes. Return None if it does not use -f, or if its result cannot be predicted."""
    options: set[str] = set()
    patterns = []
    for argument in arguments:
        if argument.startswith("-"):
            letters = _SHORT_OPTIONS.get(argument, argument)
            options.update(letters)
        elif argument not in {"root", "0"}:
            # `-u root` includes raftd's processes. Any other user counts as a second pattern.
            patterns.append(argument)
    if "f" not in options or not options.issubset(_KNOWN_OPTIONS) or len(patterns) != 1:
        return None

    pattern = patterns[0]
    has_posix_class = "[[" in pattern  # Python does not support classes such as [[:digit:]].
    if has_posix_class or re.search(_SLOW_PATTERN, pattern):
        return None
    if "x" in options:
        pattern = f"^(?:{pattern})$"
    return re.compile(pattern, re.IGNORECASE if "i" in options else 0)
