"""Reads the host's boot ID, a random UUID that the kernel generates at each boot."""

# ruff: noqa: PTH123 - pathlib would cost each agent 0.6 MB

from __future__ import annotations

_PATH = "/proc/sys/kernel/random/boot_id"


def read_boot_id() -> str:
    """Return the boot ID as the kernel formats it, with hyphens. Raises OSError."""
    with open(_PATH, errors="replace") as file:
        return file.read().strip()


def compact_boot_id() -> str:
    """Return the boot ID as systemd formats it, without hyphens.

    Return an empty string if a sandbox hides /proc/sys.
    """
    try:
        return read_boot_id().replace("-", "")
    except OSError:
        return ""
