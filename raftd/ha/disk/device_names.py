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
    links = [
        path
        for parent in (f"{DEV}/disk/by-id", f"{DEV}/disk/by-partuuid")
        for name in sorted(names_in(parent), key=lambda n: (not n.startswith(_PREFERRED), n))
        if "\\" not in name and is_same(path := f"{parent}/{name}", device)
    ]
    return links[0] if links and device not in links else device


def is_same(one: str, other: str) -> bool:
    return os.path.realpath(one) == os.path.realpath(other)
