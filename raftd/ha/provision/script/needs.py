"""Finds the programs and files that a command needs, and the packages that provide them.

The search knows the common forms of shell commands. It cannot see what a script calls.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from raftd.ha.base.programs import ProgramFailed, run
from raftd.ha.provision.script.model import Need

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_KEYWORDS = {"!", "{", "if", "then", "elif", "else", "while", "until", "do", "exec", "command"}
_BUILT_IN = {"[", "test", "echo", "printf", "true", "false", "kill", "pwd"}
_CHANGE_FILES = {"touch", "rm", "tee", "cp", "mv", "ln"}
_SHELLS = {"sh", "bash", "dash", "su", "runuser", "flock"}
_WRAPPERS = {"env", "timeout", "nice", "ionice", "nohup", "sudo", "runuser", "setpriv", "flock"}
_INTERPRETER = re.compile(r"\.|(ba|da)?sh|python[\d.]*|perl|ruby|php[\d.]*|node")
_NOT_DATA = ("/etc/", "/usr/")
"""Files elsewhere may be a command's output, or may exist only while a service runs."""
_MAX_DEPTH = 4


def of_shell_command(command: str, depth: int = 0) -> Iterator[Need]:
    """Yield what a shell command needs."""
    if depth > _MAX_DEPTH:
        return
    for words in _simple_commands(command):
        while words and (words[0] in _KEYWORDS or re.match(r"\w+=", words[0])):
            del words[0]
        yield from of_arguments(words, depth)
    for inner in re.findall(r"\$\(([^()]*)\)|`([^`]*)`", command):  # These may be within quotes.
        yield from of_shell_command("".join(inner), depth + 1)


def _simple_commands(command: str) -> list[list[str]]:
    """Split a shell command at its operators, and omit the files that it redirects to."""
    lexer = shlex.shlex(command.replace("\\\n", ""), posix=True, punctuation_chars="();|&<>\n")
    lexer.whitespace = " \t"
    lexer.whitespace_split = True
    lexer.commenters = ""
    try:
        tokens = list(lexer)
    except ValueError:  # A comment or a here-document has an unmatched quote.
        tokens = re.findall(r"[();|&<>\n]+|[^\s();|&<>]+", command)
    commands: list[list[str]] = [[]]
    is_redirected = False
    for token in tokens:
        if is_redirected:
            is_redirected = False
        elif re.fullmatch(r"[<>][<>&|]*", token):
            is_redirected = True
        elif re.fullmatch(r"[();|&<>\n]+", token):
            commands.append([])
        else:
            commands[-1].append(token)
    return commands


def of_arguments(words: Sequence[str], depth: int = 0) -> Iterator[Need]:
    """Yield what a program with its arguments needs."""
    if not words or words[0] in _BUILT_IN or words[0].startswith("#"):
        return
    program, *arguments = words
    if _is_program(program):
        yield Need("program", program)
    name = program.rpartition("/")[2]
    if name in _CHANGE_FILES:
        return
    for index, word in enumerate(arguments):
        previous = words[index]
        if name in _SHELLS and re.fullmatch(r"-[a-z]*c", previous):
            yield from of_shell_command(word, depth + 1)
            return
        if name in _WRAPPERS and previous not in {"-u", "-g"} and _installed(word):
            yield from of_arguments(arguments[index:], depth)
            return
        path = word.rpartition("=")[2]
        if _is_plain_path(path) and os.path.isfile(path):  # noqa: PTH113 - it never raises
            is_first = all(option.startswith("-") for option in arguments[:index])
            is_script = is_first and _INTERPRETER.fullmatch(name)
            if is_script or path.startswith(_NOT_DATA) or os.access(path, os.X_OK):
                yield Need("file", path)


def _is_plain_path(word: str) -> bool:
    """Return whether a word is an absolute path without variables, specifiers or patterns."""
    return re.fullmatch(r"/[^$%*?`\0]+", word) is not None


def _is_program(word: str) -> bool:
    """A word without a path may be a function or a pattern, unless such a program is installed."""
    return _is_plain_path(word) or bool(_installed(word))


def _installed(program: str) -> str:
    """Return the path of a program on this host, or an empty string."""
    if "\0" in program or ("/" in program[1:] and not program.startswith("/")):
        return ""
    return shutil.which(program, path=PATH) or ""


def with_packages(needs: Collection[Need]) -> list[Need]:
    """Return the needs in order, each with the package that provides it here. The `source` of a
    unit may be the path of its file, which this replaces. Raises Failure."""
    paths = {need: _spellings(_path_of(need)) for need in needs}
    owners = _owners({path for spellings in paths.values() for path in spellings})
    resolved = set()
    for need, spellings in paths.items():
        packages = [owners[path] for path in spellings if path in owners]
        if packages:
            resolved.add(need._replace(source=f"package {packages[0]}"))
        else:
            resolved.add(need)
    return sorted(resolved)


def _path_of(need: Need) -> str:
    if need.kind == "program":
        return _installed(need.name)
    if need.kind == "file":
        return need.name
    return need.source if need.source.startswith("/") else ""


def _spellings(path: str) -> list[str]:
    """Return the names under which dpkg may know a file, because /bin and /lib are links."""
    if not path:
        return []
    spellings = []
    for name in (path, str(Path(path).resolve())):
        short = name.removeprefix("/usr")
        spellings += [name, short, f"/usr{short}"]
    return spellings


def _owners(paths: Collection[str]) -> dict[str, str]:
    """Return the package of each path that belongs to one."""
    if not paths or not shutil.which("dpkg-query"):
        return {}
    patterns = [re.sub(r"[][*?\\]", r"\\\g<0>", path) for path in sorted(paths)]
    try:
        output = run("dpkg-query", "--search", "--", *patterns)
    except ProgramFailed as error:
        if error.status != 1:  # Status 1 means that some of the paths belong to no package.
            raise
        output = error.output
    lines = re.findall(r"(?m)^([a-z0-9][a-z0-9+.-]*)(?::\w+)?(?:, \S+)*: (/.*)$", output)
    return {path: package for package, path in lines}
