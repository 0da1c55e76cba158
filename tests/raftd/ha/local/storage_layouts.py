"""The units and dependencies of typical storage stacks, as facts for unit_graph.py."""

from itertools import pairwise

from tests.raftd.ha.unit_graph import APP

MOUNT = "a.mount"
OTHER = "other.service"
FSCK = "systemd-fsck@a.service"
UNLOCK = "systemd-cryptsetup@a.service"
ACTIVATE = "volume@a.service"
DISK = "dev-sdb.device"
MAPPED = "dev-mapper-a.device"
VOLUME = "dev-vg-a.device"
BY_UUID = r"dev-disk-by\x2duuid-1.device"


def chain(*names):
    """Return the facts with which each unit requires the next one, and starts after it."""
    facts = []
    for user, needed in pairwise(names):
        facts += [f"{user} pulls {needed}", f"{user} requires {needed}", f"{needed} before {user}"]
    return facts


def mounted_from(device):
    return chain(APP, MOUNT, FSCK, device) + chain(MOUNT, device)


PLAIN = mounted_from(DISK)
LUKS = mounted_from(MAPPED) + chain(MAPPED, UNLOCK, DISK)
LVM = mounted_from(VOLUME) + chain(MOUNT, ACTIVATE, DISK)
LUKS_ON_LVM = mounted_from(MAPPED) + chain(MAPPED, UNLOCK, VOLUME) + chain(MOUNT, ACTIVATE, DISK)
LAYOUTS = {
    "plain": (PLAIN, {FSCK}),
    "luks": (LUKS, {FSCK, MAPPED, UNLOCK}),
    "lvm": (LVM, {FSCK, VOLUME, ACTIVATE}),
    "luks-on-lvm": (LUKS_ON_LVM, {FSCK, MAPPED, UNLOCK, VOLUME, ACTIVATE}),
    "lvm-on-luks": (
        mounted_from(BY_UUID) + chain(MOUNT, ACTIVATE, MAPPED, UNLOCK, DISK),
        {FSCK, BY_UUID, ACTIVATE, MAPPED, UNLOCK},
    ),
    "service-unlocks": (mounted_from(BY_UUID) + chain(APP, UNLOCK, DISK), {FSCK, BY_UUID, UNLOCK}),
    "service-activates": (
        [*mounted_from(VOLUME), *chain(APP, ACTIVATE, DISK), f"{ACTIVATE} before {MOUNT}"],
        {FSCK, VOLUME, ACTIVATE},
    ),
    "part-activates": ([*LVM, f"{ACTIVATE} part_of {APP}"], {FSCK, VOLUME}),
    "own-target": (
        mounted_from(VOLUME) + chain(MOUNT, "san.target", ACTIVATE, DISK),
        {FSCK, VOLUME, ACTIVATE},
    ),
    "raw-device": (chain(APP, MAPPED, UNLOCK, DISK), {MAPPED, UNLOCK}),
    "wanted-afterwards": (
        [*PLAIN, f"{MOUNT} pulls grow.service", f"{MOUNT} before grow.service"],
        {FSCK, "grow.service"},
    ),
}
