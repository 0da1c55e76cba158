"""The script of `raftctl setup` keeps text as text, and does nothing unless it is complete."""

from __future__ import annotations

import os
import random
import shlex
import subprocess

import pytest

from raftd.ha.provision.script import needs, writing
from raftd.ha.provision.script.identity import Identity
from raftd.ha.provision.script.model import File, HostSetup

_PIECES = [*b"""' " \\ \\c \\0 1 %s $(exit) `exit` $node END ) # -n""".split(), b"\n", b" ", b"\t"]


def _text(dice):
    pieces = [*_PIECES, "é\u202e".encode(), b"\x1b", bytes([dice.randrange(1, 256)])]
    return b"".join(dice.choices(pieces, k=dice.randrange(8)))


def _sh(script):
    return subprocess.run(["sh"], input=script.encode(), capture_output=True, check=False)


def test_a_quote_in_a_file_does_not_end_the_quoting():
    line = "'; reboot; '"
    script = writing.script(HostSetup(files=(File("/f", f"{line}\n".encode()),)))
    (step,) = [text for text in script.splitlines() if "reboot;" in text]
    assert list(shlex.shlex(step, posix=True, punctuation_chars=True)) == [line]


@pytest.mark.system
def test_words_and_files_reach_the_shell_unchanged():
    dice = random.Random(1)
    texts = [_text(dice) for _ in range(300)]
    words = " ".join(writing.quoted(os.fsdecode(text)) for text in texts)
    expected = b"".join(text + b"\0" for text in texts)
    assert _sh(f"newline='\n'; printf '%s\\0' {words}").stdout == expected

    script = writing.script(HostSetup(files=tuple(File("/f", text) for text in texts)))
    assert script.replace("\n", "").isprintable()
    show = r"""put_file() { shift 3; printf '%b\n' "$@"; printf '\0'; }; steps)"""
    assert _sh(script.removesuffix("main\n)") + show).stdout == expected


@pytest.mark.system
@pytest.mark.parametrize("step", [97, pytest.param(1, marks=pytest.mark.long)])
def test_a_truncated_script_does_nothing(step):
    script = writing.script(HostSetup(files=(File("/f", b")\n'\n)"),)))
    script = script.replace("\nmain\n", "\necho ran\n")
    assert _sh(script).stdout == b"ran\n"
    for length in {*range(0, len(script), step), *range(len(script) - 15, len(script))}:
        assert _sh(script[:length]).stdout == b"", length


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("http://192.0.2.1:8008/primary", ["192.0.2.1"]),
        ("http://[2001:DB8:0::1]:8008/", ["2001:db8::1"]),
        ("psql -h Node1.example.com", ["node1"]),
        ("192.0.2.10 2001:db8::10 node10 mynode1 localhost", []),
    ],
    ids=["ipv4", "ipv6", "name", "others"],
)
def test_the_hosts_own_names_are_found(text, expected):
    assert Identity({"node1"}, {"192.0.2.1", "2001:db8::1"}).found_in(text) == expected


def test_the_programs_of_a_command_are_found():
    command = """A=1 /opt/a >/opt/log && if timeout 5 sh -c '/opt/b | cat'; then echo /opt/c; fi"""
    names = {need.name for need in needs.of_shell_command(command)}
    assert names == {"/opt/a", "timeout", "sh", "/opt/b", "cat"}
