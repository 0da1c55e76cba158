"""`script`: formats a setup as a POSIX shell script, in which every text stays text."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Iterator

from raftd.ha.provision.script.model import BACKUP, NODE_OPTION, File, HostSetup, Link
from raftd.ha.provision.script.runtime import RUNTIME

_HEADING = """\
#!/bin/sh
(
# The sets, jobs and timers of a raftd host, as printed by `raftctl setup`. It may have passwords.
# Run this script as root on a host that has joined the cluster. It checks the host first, adds
# what is missing, and overwrites nothing. If `raftctl units add` refuses a set, remove the cause or
# accept the risk with `raftctl units record`, and run the script again. The script does not copy
# software, data, the configuration of services, or the node's own configuration.
# The shell runs nothing before it has read the closing parenthesis in the last line.
"""


def script(setup: HostSetup) -> str:
    """Return the script. It has no final newline, so it is incomplete without its last byte."""
    requirements = [_call("need", *filter(None, need)) for need in setup.needs]
    requirements += [_call("own_name", *own_name) for own_name in setup.own_names]
    return (
        _HEADING
        + _function("requirements", requirements)
        + _function("steps", _steps(setup))
        + "# The rest is the same in every script.\n"
        + RUNTIME
        + "\nmain\n)"
    )


def _function(name: str, lines: Iterable[str]) -> str:
    body = "".join(f"    {line}\n" if line else "\n" for line in lines).strip("\n")
    return f"{name}() {{\n{body or '    :'}\n}}\n\n"


def _steps(setup: HostSetup) -> Iterator[str]:
    """Yield the steps in a safe order: a fenced set needs the watchdog, and a job needs its drop-in
    before a set or a timer starts it."""
    yield from _files(setup.files)
    for unit in setup.watchdogs:
        yield _call("enable_watchdog", unit)
    for job in setup.jobs:
        yield ""
        yield from _files(job.files)
        if job.command:
            words = ['--node="$node"' if w == NODE_OPTION else quoted(w) for w in job.command]
            yield " ".join([_call("add_job", job.unit), *words])
    for elected in setup.sets:
        yield ""
        yield _call("begin_set", elected.unit)
        yield from (_call("keep_disabled", unit) for unit in elected.disabled)
        yield from _files(elected.files)
        yield from (_call("start_with_set", unit) for unit in elected.triggers)
        yield _call("add_set", *elected.command)
    yield ""
    yield from (f"enable_unit {_with_node(unit)}" for unit in setup.enabled)
    yield from (_call("cron_line", *line) for line in setup.cron_lines)
    yield from (_call("note", note) for note in setup.notes)


def _files(entries: Iterable[File | Link]) -> Iterator[str]:
    """Yield the steps that create files. Each line of a file is a line of the script, for diff."""
    for entry in entries:
        if isinstance(entry, Link):
            yield f"put_link {_with_node(entry.path)} {quoted(entry.target)}"
            continue
        *lines, rest = map(_escaped, entry.content.split(b"\n"))
        if rest or not lines:
            lines.append(rest + r"\c")  # This keeps printf from adding a newline.
        words = [f"put_file {_with_node(entry.path)} {entry.mode:o} {quoted(entry.owner)}"]
        words += [f"    {_in_quotes(line)}" for line in lines]
        yield " \\\n    ".join(words)


def _call(function: str, *arguments: str) -> str:
    return " ".join([function, *map(quoted, arguments)])


def _with_node(name: str) -> str:
    """Quote the name of a unit or file, and let the shell insert the node into that of a backup."""
    before, backup, after = name.partition(BACKUP)
    if not backup:
        return quoted(name)
    return f'{quoted(before) if before else ""}"{BACKUP}"{quoted(after)}'


def quoted(word: str) -> str:
    """Quote a word on one line and without control characters."""
    if word.isprintable():
        return shlex.quote(word)
    stripped = word.rstrip("\n")  # A command substitution would drop these.
    newlines = "${newline}" * (len(word) - len(stripped))
    return f'"$(printf %b {_in_quotes(_escaped(os.fsencode(stripped)))}){newlines}"'


def _in_quotes(text: str) -> str:
    return "'" + text.replace("'", r"'\''") + "'"


def _escaped(data: bytes) -> str:
    """Return printable text from which `printf %b` restores the bytes."""
    text = ""
    for character in data.decode(errors="surrogateescape"):
        if character == "\\":
            text += "\\\\"
        elif character.isprintable():
            text += character
        else:
            encoded = character.encode(errors="surrogateescape")
            text += "".join(f"\\0{byte:03o}" for byte in encoded)
    return text
