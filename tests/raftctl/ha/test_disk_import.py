"""An import refuses wrong or changing data, and needs no flag otherwise."""

import mmap
import os
import random

import pytest

from raftd.ha.base.formats import size
from raftd.ha.disk import contents, directory
from raftd.ha.disk.copy import write_file
from raftd.ha.disk.main import main
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from tests.raftd.ha.disk_host import ME, RECORD, host

pytestmark = pytest.mark.long

__all__ = ["host"]
BLANK = rules.View(rules.CONNECTED, False, rules.INCONSISTENT, rules.INCONSISTENT)
USE = ("disks", "use", "shop", "--mkfs")


@pytest.fixture
def data(host, monkeypatch):
    """The directory of a blank disk, whose peer runs raftd 0.4."""
    monkeypatch.setattr(directory, "_NEEDED", ())  # The test's files may be in /dev/shm.
    monkeypatch.setattr(contents, "_NOT_DATA", {*contents._NOT_DATA} - {"/dev"})
    (path := host.top / "data").mkdir()
    (path / "file").write_text("text")
    host.copy = host.copy._replace(record=RECORD._replace(directory=str(path)))
    host.arrange(BLANK, (), BLANK)
    return path


@pytest.mark.parametrize(
    "own, theirs, status",
    [
        *((0, 0, 0), (0, -1, 0), (10, 500, 0), (1e9, 39e6, 0)),
        *((0, 1, 6), (10, 1e5, 6), (39e6, 70e6, 6), (10, disks.MEASURING, 6)),
        # Debian 12's MariaDB and PostgreSQL, against an empty server and against 100,000 integers.
        *((118171316, 119195115, 0), (119195115, 123391475, 6), (112 << 20, 136 << 20, 6)),
        *((40012921, 40382382, 0), (40382382, 44194360, 6)),
    ],
)
def test_an_import_needs_confirmation_if_the_peers_directory_is_larger(
    raftctl, host, data, own, theirs, status
):
    os.truncate(data / "file", int(own))
    report = disks.Report(BLANK, directory_bytes=int(theirs))
    host.put("raftd/replicas/shop/node2", disks.encode(report))
    result = raftctl(*USE)
    assert result.code == status
    sizes = f"{size(int(own))} on this host, and {size(int(theirs)) if theirs >= 0 else 'an'} "
    assert sizes in (result.err if status else result.out.decode())
    assert host.ran("mke2fs") == (status == 0)
    assert raftctl(*USE, "--yes").code == 0


@pytest.mark.parametrize(
    "target", ["file", ".", "link", "/none", "/etc/passwd", "/dev/null", "/usr"]
)
def test_a_harmless_link_is_imported(raftctl, host, data, target):
    (data / "link").symlink_to(target)
    assert (raftctl(*USE).code, host.current) == (0, ME)


@pytest.mark.parametrize("name", ["data-wal", "a\nb\x1b", "\udcff", "ä "])
@pytest.mark.parametrize("create", [os.mkdir, os.mknod])
def test_a_link_to_other_data_is_reported_until_it_is_accepted(raftctl, host, data, name, create):
    create(host.top / name)
    (data / "link").symlink_to(f"../{name}")
    result = raftctl(*USE)
    assert (result.code, host.commands) == (6, [])
    assert f"{data}/link -> " in result.err
    assert raftctl(*USE, "--yes").code == 0
    assert not [*contents.outside_links(host.copy, contents.walk(str(data)))]


def test_a_link_into_usr_local_is_reported_until_its_directory_is_accepted(raftctl, host, data):
    (data / "link").symlink_to("/usr/local/bin")
    assert f"{data}/link -> /usr/local/bin" in raftctl(*USE).err
    write_file(host.copy.saved("links"), "/usr/local")
    assert (raftctl(*USE).code, host.current) == (0, ME)


def test_the_links_of_an_existing_disk_are_found(host, data, capsys, monkeypatch):
    monkeypatch.setattr(os, "setpriority", lambda *_: None)
    (data / "link").symlink_to(host.top / "drbd")
    assert main(["links", "shop"]) == 0
    assert capsys.readouterr().out == f"{data}/link -> {host.top}/drbd\n"


def test_a_mapped_file_is_refused(raftctl, host, data):
    with (data / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0):
        assert "is mapped into" in " ".join(raftctl(*USE, "--yes").err.split())
    assert not host.commands


def _overwrite(file):
    before = file.stat()
    while file.stat().st_ctime_ns == before.st_ctime_ns:
        file.write_text("else")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


_CHANGES = (
    _overwrite,
    os.unlink,
    lambda file: file.write_text("longer"),
    lambda file: file.rename(f"{file}-new"),
    lambda file: file.with_name("new").mkdir(),
)


@pytest.mark.parametrize("seed", range(10))
def test_any_change_during_the_copy_leaves_the_disk_blank(raftctl, host, data, monkeypatch, seed):
    choose, parents = random.Random(seed), [data]
    for number in range(8):
        parents.append(choose.choice(parents) / str(number))
        parents[-1].mkdir()
        (parents[-1] / "file").write_text("text")
    change = _CHANGES[seed % len(_CHANGES)]
    with monkeypatch.context() as patch:
        patch.setattr(directory, "fill", lambda *_: change(choose.choice(parents) / "file"))
        assert raftctl(*USE, "--yes").code == 6
    assert (host.current, host.ran("primary")) == ((), False)
    assert (raftctl(*USE).code, host.current) == (0, ME)
