"""Reads CPU time, memory and open files of a process from /proc (proc(5))."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

MIB = 1 << 20
_TICKS = os.sysconf("SC_CLK_TCK")


class Memory(msgspec.Struct, frozen=True):
    """In bytes."""

    peak: int
    """VmHWM: the maximum that was ever resident"""
    anonymous: int
    """RssAnon: resident now, without pages of mapped files"""


def memory(pid: int) -> Memory:
    """Raises OSError if there is no such process."""
    fields: dict[str, int] = {}
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        name, _, rest = line.partition(":")
        if name in {"VmHWM", "RssAnon"}:
            fields[name] = int(rest.split()[0]) * 1024
    return Memory(fields["VmHWM"], fields["RssAnon"])


def cpu_seconds(pid: int) -> float:
    """User and system time so far, with a resolution of 10 ms."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _TICKS


def open_files(pid: int) -> int:
    """The number of its open file descriptors."""
    return sum(1 for _ in Path(f"/proc/{pid}/fd").iterdir())


def machine_cpu_seconds() -> float:
    """CPU time of all processes on this machine so far, including those that have ended."""
    fields = Path("/proc/stat").read_text().split(None, 9)[1:9]
    return sum(int(each) for number, each in enumerate(fields) if number not in {3, 4}) / _TICKS


def locked_kib(pid: int) -> int:
    """The address space that a process has locked. Without privileges, that is only some code."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmLck:")[2].split()[0])
