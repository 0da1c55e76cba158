"""Which open files and working directories count as local data, in a fake /proc."""

import os
import random
from pathlib import Path

import pytest

from raftd.ha.systemd import local_data

HOST = r"""1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
2 1 0:20 / /mnt/ram rw - tmpfs tmpfs rw
3 1 0:21 / /var/lib/remote rw - nfs4 server:/ rw
4 1 147:0 / /srv/drbd rw - ext4 /dev/drbd0 rw
5 1 8:16 / /srv/own rw - xfs /dev/sdb rw
6 1 0:22 /@data /srv/a\040b rw - btrfs /dev/sdc rw
7 1 8:48 / /var/lib/frozen ro - ext4 /dev/sdd ro
8 1 0:30 / /srv/merged rw - overlay overlay rw
"""
CONTAINER = """20 0 0:30 / / rw - overlay overlay rw
21 20 8:1 /var/lib/docker/volumes/db/_data /data rw - ext4 /dev/sda1 rw
22 20 8:16 /db /moving rw - xfs /dev/sdb rw
23 20 0:22 /@data/db /bound rw - btrfs /dev/sdc rw
24 20 8:1 /var/log/app /out rw - ext4 /dev/sda1 rw
"""
IMAGE = "30 0 8:1 /srv/image / rw - ext4 /dev/sda1 rw\n"
WRITE, APPEND, CWD = os.O_RDWR, os.O_WRONLY | os.O_APPEND, None
NOT_DATA = (
    *("/var/log/app/main", "/srv/app/error.log.1", "/srv/logs/a", "/var/cache/app/db", "/tmp/a"),
    *("/var/tmp/a", "/run/app/db", "/srv/app.pid", "/srv/db/LOCK", "/srv/db/a (deleted)"),
    *("socket:[7]", "/var/lib/nginx/proxy/1/00/0000000001", "/var/lib/containers/storage/db.sql"),
    *("/var/lib/postfix/prng_exch", "/var/lib/postfix/smtp_scache.db", "/var/lib/app/random-seed"),
    *("/srv/nginx-cache/index", "/home/app/.tmp/a", "/srv/access_log", "/srv/tmp.Xa81"),
)


@pytest.fixture
def scan(tmp_path, monkeypatch):
    def scan(mounts, mount_id, flags, *paths, user=100, owner=100, size=1, root="/"):
        links = {"self/ns/mnt": HOST, "7/ns/mnt": mounts, "7/root": root}
        links["7/cwd"] = paths[0] if flags is CWD else root
        texts = {"self/mountinfo": HOST, "7/mountinfo": mounts}
        for number, path in enumerate(paths, 3):
            links[f"7/fd/{number}"] = path
            texts[f"7/fdinfo/{number}"] = f"pos:\t0\nflags:\t0{flags or 0:o}\nmnt_id:\t{mount_id}\n"
        for name, value in (links | texts).items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (Path.symlink_to if name in links else Path.write_text)(tmp_path / name, value)

        def stat(path):
            assert mount_id not in {3, 4, 5, 22}, "this file system may hang"
            mode, uid = 0o100600 if "/fd/" in path else 0o40700, user if path[-1] == "7" else owner
            return os.stat_result((mode, 1, 1, 1, uid, 0, size, 0, 0, 0))

        with monkeypatch.context() as patch:
            patch.setattr(os, "stat", stat)
            return local_data.directories([[6, 7]], ["a.service", "srv-own.mount"], str(tmp_path))

    return scan


@pytest.mark.parametrize(
    ("mounts", "mount_id", "flags", "path", "expected"),
    [
        (HOST, 1, WRITE, "/srv/blog/catalog.db", "/srv/blog"),
        (HOST, 1, WRITE, "/srv/owner/db", "/srv/owner"),
        (HOST, 1, WRITE, "/srv/entropy/geocache.db", "/srv/entropy"),
        (HOST, 1, WRITE, "/srv/kafka-logs/t-0/0.index", "/srv/kafka-logs/t-0"),
        (HOST, 1, WRITE, "/srv/\x1b\n\udcff/db", r"/srv/\x1b\x0a\xff"),
        (HOST, 1, os.O_RDONLY, "/var/lib/app/db", None),
        (HOST, 1, APPEND, "/var/lib/app/journal", "/var/lib/app"),
        (HOST, 1, APPEND, "/srv/www/access", None),
        (HOST, 1, CWD, "/var/lib/redis", "/var/lib/redis"),
        (HOST, 1, CWD, "/opt/app", None),
        (HOST, 1, CWD, "/", None),
        (HOST, 2, WRITE, "/mnt/ram/db", None),
        (HOST, 3, WRITE, "/var/lib/remote/db", None),
        (HOST, 3, CWD, "/var/lib/remote", None),
        (HOST, 4, WRITE, "/srv/drbd/db", None),
        (HOST, 5, WRITE, "/srv/own/db", None),
        (HOST, 6, WRITE, "/srv/a b/db", "/srv/a b"),
        (HOST, 7, CWD, "/var/lib/frozen", None),
        (HOST, 99, WRITE, "/unmounted/db", None),
        (CONTAINER, 20, WRITE, "/var/lib/app/db", None),
        (CONTAINER, 21, CWD, "/data", "/var/lib/docker/volumes/db/_data"),
        (CONTAINER, 22, WRITE, "/moving/rows", None),
        (CONTAINER, 23, WRITE, "/bound/rows", "/srv/a b/db"),
        (CONTAINER, 24, WRITE, "/out/main", None),
        (IMAGE, 30, WRITE, "/var/lib/app/db", None),
        *((HOST, 1, WRITE, each, None) for each in NOT_DATA),
    ],
    ids=lambda value: ascii(value)[:30],
)
def test_a_path_is_local_data_only_if_a_failover_would_leave_its_data_behind(
    scan, mounts, mount_id, flags, path, expected
):
    assert scan(mounts, mount_id, flags, path) == ([expected] if expected else [])


@pytest.mark.parametrize("how", [{"owner": 0}, {"owner": 0, "user": 0}, {"root": "/var/lib/app"}])
def test_a_working_directory_is_not_data_if_root_owns_it_or_it_is_a_chroot(scan, how):
    assert scan(HOST, 1, CWD, "/var/lib/app", **how) == []


@pytest.mark.parametrize("seed", range(10))
def test_a_directory_that_is_only_named_after_logs_or_locks_can_contain_data(scan, seed):
    rng = random.Random(seed)
    directory = "/srv"
    for _ in range(rng.randint(1, 3)):
        words = [rng.choice(["log", "logs", "tmp", "temp", "pid", "lock"]), "audit"]
        rng.shuffle(words)
        directory += "/" + rng.choice("._-").join(words)
    assert scan(HOST, 1, WRITE, f"{directory}/db.sqlite") == [directory]


def test_an_empty_file_is_not_data(scan):
    assert scan(HOST, 1, WRITE, "/var/lib/app/mutex", size=0) == []


def test_only_the_topmost_directories_are_listed(scan):
    assert scan(HOST, 1, WRITE, "/db/wal/1", "/db/main", "/db2/main") == ["/db", "/db2"]
