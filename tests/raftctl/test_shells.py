"""Tab in real shells, on a terminal: a key arrives as one word, and no part of it runs."""

import os
import pty
import select
import shutil
import subprocess
import sys

import pytest

from tests.support import canned
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.system

SHELLS = {
    "bash": (["--norc"], 'eval "$(_RAFTCTL_COMPLETE=bash_source raftctl)"'),
    "zsh": (
        ["-f"],
        'autoload compinit; compinit -uD; eval "$(_RAFTCTL_COMPLETE=zsh_source raftctl)"',
    ),
    "fish": (["--no-config"], "_RAFTCTL_COMPLETE=fish_source raftctl | source"),
}
RAFTCTL = f"""#!/bin/sh
[ -z "$_RAFTCTL_COMPLETE" ] || exec {sys.executable} -m tests.raftctl.patient
printf '%s\\n' "$@" >words; echo the-command-ran
"""
ODD = "odd$(touch marker); a,b 'c' \"d\" * {e,f} !! (g) >marker & #\\x2d \u00e9"
KEYS = [ODD, "host:80=a@b c", "two words", "fork$1", "fork(2", "tick`touch marker`", "q$(id) x"]


class Shell:
    def __init__(self, name, directory, socket):
        self.directory = directory
        (directory / "bin/raftctl").write_text(RAFTCTL)
        (directory / "bin/raftctl").chmod(0o755)
        (directory / ".local/share/fish/generated_completions").mkdir(parents=True)
        self.terminal, other = pty.openpty()
        self.process = subprocess.Popen(
            ["setsid", "--ctty", name, *SHELLS[name][0], "-i"],
            stdin=other,
            stdout=other,
            stderr=other,
            cwd=directory,
            env={
                "PATH": os.environ["PATH"],
                "HOME": str(directory),
                "TERM": "dumb",
                "LANG": "C.UTF-8",
                "RAFTD_SOCKET": str(socket),
                "PYTHONPATH": str(REPOSITORY),
            },
        )
        os.close(other)

    def enter(self, line):
        """Type the line, and return the arguments that raftctl gets."""
        os.write(self.terminal, f"{line}\n".encode())
        seen = b""
        while b"the-command-ran" not in seen:
            assert select.select([self.terminal], [], [], 30)[0], seen
            seen += os.read(self.terminal, 4096)
        assert not (self.directory / "marker").exists()
        return (self.directory / "words").read_text().splitlines()


@pytest.fixture(params=SHELLS)
def shell(request, daemon, tmp_path):
    if not shutil.which(request.param):
        pytest.skip(f"needs {request.param}")
    _store(daemon, KEYS)
    shell = Shell(request.param, tmp_path, daemon.path)
    try:
        shell.enter(f"{SHELLS[request.param][1]}; raftctl")
        yield shell
    finally:
        shell.process.kill()
        shell.process.wait()
        os.close(shell.terminal)


def _store(daemon, keys):
    daemon.answers["Range"] = {
        "items": [canned.item(key.encode(), b"") for key in keys],
        "more": False,
        "revision": 42,
    }


def test_a_key_is_inserted_as_one_word(shell):
    assert shell.enter("raftctl kv get od\t") == ["kv", "get", ODD]


def test_a_key_is_completed_however_its_beginning_was_quoted(shell):
    for typed, key in {
        "host:8\t": "host:80=a@b c",
        "host:80=a@\t": "host:80=a@b c",
        "two\\ w\t": "two words",
        "'two w\t": "two words",
        '"tw\t': "two words",
        "'q\t": "q$(id) x",
        "fork\\(\t": "fork(2",
    }.items():
        assert shell.enter(f"raftctl kv get {typed}") == ["kv", "get", key], typed


def test_commands_options_and_files_are_completed(shell):
    (shell.directory / "a file").touch()
    words = shell.enter("raftctl --outp\tj\tkv pu\tk --file a\t")
    assert words == ["--output", "json", "kv", "put", "k", "--file", "a file"]


def test_what_quoting_cannot_protect_is_not_offered(shell, daemon):
    for key in ("--file=secret", "~root", "=ls", "a`touch marker`", "a\\;b", "a\nplain,b"):
        _store(daemon, [key, "good"])
        assert shell.enter("raftctl kv get \t") == ["kv", "get", "good"], key


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({"COMP_WORDS": "raftctl kv get a", "COMP_CWORD": "3"}, ["ab"]),  # the script of 0.1.0
        ({"_RAFTCTL_LINE": 'raftctl kv get "a', "_RAFTCTL_END": "a"}, ["ab", "a'b"]),
        ({"_RAFTCTL_LINE": "raftctl kv get 'a", "_RAFTCTL_END": "a"}, ["ab", "a$b"]),
        ({"_RAFTCTL_LINE": "raftctl kv get a\\", "_RAFTCTL_END": "a\\"}, ["ab", "a\\$b", "a\\'b"]),
        ({"_RAFTCTL_LINE": "raftctl --output=j", "_RAFTCTL_END": "j"}, ["json"]),
    ],
)
def test_bash_gets_only_what_is_safe_at_the_cursor(daemon, variables, expected):
    _store(daemon, ["ab", "a$b", "a'b"])
    variables |= {"_RAFTCTL_COMPLETE": "bash_complete", "RAFTD_SOCKET": str(daemon.path)}
    found = subprocess.check_output(
        [sys.executable, "-m", "tests.raftctl.patient"],
        env=os.environ | variables,
        cwd=REPOSITORY,
        text=True,
    )
    assert found.splitlines() == [f"plain,{word}" for word in expected]
