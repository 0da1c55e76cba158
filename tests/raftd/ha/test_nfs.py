"""The release of a disk that the kernel's NFS server exports, and the review of its setup."""

import os
import subprocess

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.base.mount_table import Mount
from raftd.ha.disk import nfs, release
from raftd.ha.disk.copy import write_file
from raftd.ha.disk.nfs_review import review
from raftd.ha.local import settings
from tests.raftd.ha.disk_host import FROZEN, IN_SYNC, host  # noqa: F401

# ruff: noqa: F811 - the fixture

PRIMARY = IN_SYNC._replace(primary=True)
UNITS = ("nfs-server.service", "nfsdcld.service", "srv-shop.mount", "raftd-disk@shop.service")
UNITS += ("raftd-address@192.0.2.10-24.service", "raftd-address@2001:db8::10-64.service")
FILES = {
    "usr/sbin/exportfs": "",
    "proc/net/rpc/nfsd": "io 0 0\nth 8 0 0.000",
    "proc/sys/fs/leases-enable": "\t0",
    "etc/exports": "/srv/shop/share -rw,sync,fsid=1 192.0.2.0/24",
    "run/raftd-elect/nfs-server.service.agent": "",
    "etc/raftd/elected/nfs-server.service.set": "\n".join(f"{each} part 1 /" for each in UNITS),
    "nfs-server.toml": "check.command = 'true'",
}
OUTPUTS = {
    "nfsconf": "[nfsd]\n host = 192.0.2.10, 2001:db8::10\n scope = one\n vers3 = n\n\n"
    "[nfsdcld]\n storagedir = /srv/shop/state\n",
    "portlist": "tcp 2049\ntcp 2049\n",
    "listening sport": "0  64  192.0.2.10:2049  0.0.0.0:*\n0  64  [2001:db8::10]:2049  [::]:*\n",
    "Requires": "Requires=system.slice srv-shop.mount",
    "ExecStart": "ExecStart={ path=unshare }",
}


@pytest.fixture(autouse=True)
def _server(host, monkeypatch):
    monkeypatch.setattr(settings, "DIRECTORY", str(host.top))
    monkeypatch.setattr(os, "geteuid", os.getuid)  # the owner of the settings file
    mounts = [
        Mount("1", "147:100", "/", "/export/bound", is_writable=True, kind="ext4", source=""),
        Mount("2", "8:1", "/", "/home", is_writable=True, kind="ext4", source=""),
    ]
    monkeypatch.setattr(nfs, "read_mounts", lambda: mounts)
    host.arrange(FROZEN)
    configure(host)


def configure(host, old="", new=""):
    for path, text in FILES.items():
        write_file(f"{host.top}/{path}", text.replace(old, new))
    host.outputs = {word: text.replace(old, new) for word, text in OUTPUTS.items()}


def fail(host, word, when=lambda: True):
    def start(words, **options):
        if word in words and when():
            raise OSError
        return host.start(words, **options)

    subprocess.Popen = start  # The host fixture restores it.


def abandon(host):
    release.abandon(host.copy, lambda: None)


def test_listeners_and_then_connections_are_closed_before_io_resumes(host):
    abandon(host)
    steps = ("kill state listening", "kill state connected", "resume-io")
    assert tuple(step for each in host.commands for step in steps if step in each) == steps


@pytest.mark.parametrize(
    ("file", "text", "is_affected"),
    [
        ("etc/exports", "/srv/shopping *(rw)\n/home *(crossmnt)\n# /srv/shop *(rw)", False),
        ("etc/exports", "/srv *(rw) # a(crossmnt)", False),
        ("etc/exports", "/ a(rw) \\\n b(rw,crossmnt)", True),
        ("etc/exports.d/a.exports", ' "/srv/shop/a b"', True),
        ("etc/exports.d/a.disabled", "/srv/shop", False),
        ("var/lib/nfs/etab", "/export/b\\157und\t*(rw)", True),
        ("proc/net/rpc/nfsd.export/content", "/srv/shop\t*(rw)", True),
        ("proc/net/rpc/nfsd.export/content", "/\t*(ro,crossmnt,v4root)", False),
    ],
)
def test_only_a_server_that_exports_the_disk_is_affected(host, file, text, is_affected):
    (host.top / "etc/exports").unlink()
    write_file(f"{host.top}/{file}", text)
    nfs.watch(host.copy)
    nfs.silence(host.copy)
    nfs.evict(host.copy, 9)
    nfs.finish(host.copy)
    assert bool(review(host.copy)[0]) == host.ran("--kill") == bool(host.commands) == is_affected


def test_a_blocked_server_without_exports_is_found_by_its_recorded_port(host):
    configure(host, "2049", "3000")
    host.show(PRIMARY)
    nfs.watch(host.copy)
    host.show(FROZEN)
    (host.top / "etc/exports").unlink()
    fail(host, "flock")
    nfs.watch(host.copy)
    abandon(host)
    assert host.ran("--kill state connected sport = :3000")


@pytest.mark.parametrize(
    ("outputs", "failing"),
    [
        ({"portlist": "tcp 2049\nrdma 20049\n"}, ""),
        ({"nfsconf": "[nfsd]\n UDP = Yes\n"}, "flock"),
        ({"established": "ESTAB 0 0 192.0.2.1:2049 192.0.2.9:700\n"}, ""),
        ({}, "ss"),
    ],
)
def test_io_stays_frozen_while_the_server_could_reply(host, outputs, failing):
    host.outputs |= outputs
    fail(host, failing)
    with pytest.raises(Failure):
        abandon(host)
    assert not host.ran("drbdsetup")


@pytest.mark.parametrize("remedy", ["exportfs -f", "rpc.nfsd 0"])
def test_a_demotion_restarts_the_server_only_if_a_flush_is_not_enough(host, remedy):
    host.show(PRIMARY)
    fail(host, "secondary", lambda: not host.ran(remedy))
    release.demote(host.copy, host.clock)
    assert host.ran("rpc.nfsd 0") == host.ran("try-restart") == (remedy == "rpc.nfsd 0")


def test_a_demotion_stops_the_threads_of_a_server_whose_unit_has_failed(host):
    host.show(PRIMARY)
    host.outputs["ActiveState"] = "ActiveState=failed\n"
    release.demote(host.copy, host.clock)
    assert host.commands[-1] == "rpc.nfsd 0"


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [
        ("sync", "async", "with async"),
        (",fsid=1", "", "nonzero fsid"),
        ("fsid=1", "fsid=0", "nonzero fsid"),
        ("/shop/share -", " -crossmnt,", "must be a subdirectory"),
        ("/state", "/share/state", "without the server's state"),
        ("nfs-server.service", "other.service", "not elected"),
        (" host =", " other =", "listens on *"),
        ("192.0.2.10:", "192.0.2.1:", "listens on 192.0.2.1,"),
        ("tcp", "udp", "uses udp"),
        ("vers3 = n", "vers3 = y", "NFSv3"),
        ("/srv/shop/state", "/var/state", "not on a replicated disk"),
        ("nfsdcld.service", "other.service", "PartOf="),
        ("slice srv-shop.mount", "slice", "RequiresMountsFor="),
        (" scope =", " other =", "no shared scope"),
        ("\t0", "1", "fs.leases-enable"),
        ("unshare", "rpc.nfsd", "no shared scope"),
        ("check.command", "notify", "no health check"),
    ],
)
def test_each_deviation_from_the_recipe_is_reported(host, old, new, text):
    assert not review(host.copy)[0]
    configure(host, old, new)
    assert text in review(host.copy)[0]


@pytest.mark.parametrize(
    ("old", "new", "differs"),
    [
        ("fsid=1", "fsid=2", True),
        ("= one", "= two", True),
        ("th 8", "th 0", False),
        (" -rw,sync,fsid=1 192.0.2.0/24", "/\t192.0.2.0/24(fsid=1,rw,sync)", False),
    ],
)
def test_the_checksums_of_the_setup_change_only_with_what_clients_notice(host, old, new, differs):
    before = review(host.copy)
    configure(host, old, new)
    assert (review(host.copy) != before) == differs
