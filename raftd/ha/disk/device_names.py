"""Stable names for backing devices. After a reboot, /dev/sda may be another drive."""

from __future__ import annotations

import os

from raftd.ha.base.plain_files import names_in

DEV = "/dev"
_PREFERRED = ("dm-uuid-", "md-uuid-", "wwn-", "nvme-eui.")


def stable_name(device: str) -> str:
    """Return a name that follows the device through reboots, or `device` if there is none. Links
    by UUID or label do not qualify, because they depend on content that a snapshot also has."""
    if os.path.islink(device) and not device.startswith((f"{DEV}/disk/", f"{DEV}/block/")):  # noqa: PTH114
        return device  # An administrator has chosen this name, as for a logical volume.
    stable_links = []
    for directory in (f"{DEV}/disk/by-id", f"{DEV}/disk/by-partuuid"):
        for name in sorted(names_in(directory), key=_preferred_first):
            link = f"{directory}/{name}"
            # A name with one of udev's backslash escapes would need quoting in DRBD's files.
            if "\\" not in name and is_same(link, device):
                stable_links.append(link)
    if not stable_links or device in stable_links:
        return device
    return stable_links[0]


def _preferred_first(name: str) -> tuple[int, str]:
    """Return a key that sorts the _PREFERRED names first, and otherwise sorts alphabetically."""
    rank = 0 if name.startswith(_PREFERRED) else 1
    return rank, name


def is_same(one: str, other: str) -> bool:
    return os.path.realpath(one) == os.path.realpath(other)
