"""Root runs the commands for stopped nodes on a data directory of a user who is not trusted."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.raftd.offline.node import configuration, fill, plan_hash
from tests.support.daemons.commands import (
    raftd,  # a separate process, because it gives up root's rights
)

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can change to another user"),
]

SERVICE = 65_534
"""The owner of the data. This is the user nobody, which every system has."""
STRANGER = 64_999
"""A user id without a name, as in a directory that was copied from another host."""
SECRET = b"root:secret:20000:0:99999:7:::\nand more\n"


@pytest.fixture
def place() -> Iterator[Path]:
    """A temporary directory that all users can enter. Those of pytest are private."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture
def directory(place: Path) -> Path:
    """The data directory of a node, which belongs to SERVICE."""
    path = place / "n1"
    fill(path)
    give(path)
    return path


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    """A file that only root can read and write."""
    file = tmp_path / "shadow"
    file.write_bytes(SECRET)
    file.chmod(0o600)
    return file


def give(path: Path, owner: int = SERVICE) -> None:
    """Change the owner of a directory and of everything in it."""
    for each in (path, *path.rglob("*")):
        os.chown(each, owner, owner, follow_symlinks=False)


def owners(path: Path) -> set[int]:
    """The owners of a directory and of everything in it."""
    return {each.lstat().st_uid for each in (path, *path.rglob("*"))}


@pytest.mark.parametrize("command", ["inspect", "repair", "recover"])
def test_links_to_files_of_root_are_not_followed(
    directory: Path, secret: Path, command: str
) -> None:
    (directory / "lock").unlink()
    (directory / "lock").symlink_to(secret)
    assert "links are not followed" in raftd(command, directory, status=74)
    assert secret.read_bytes() == SECRET


def test_a_recovery_moves_nothing_into_a_directory_of_root(
    directory: Path, place: Path, secret: Path
) -> None:
    """The owner has prepared an interrupted recovery, with a link as the directory for the old
    data."""
    prepared = place / "prepared"
    fill(prepared)
    prepared.rename(directory / "recovered")
    (directory / "node-id").unlink()
    (directory / "before-recover-z").symlink_to(secret.parent)
    give(directory)
    raftd("recover", directory, status=74)
    assert secret.stat().st_uid == 0
    assert [path.name for path in secret.parent.iterdir()] == [secret.name]


@pytest.mark.parametrize("owner", [SERVICE, STRANGER])
def test_new_files_belong_to_the_owner_of_the_directory(directory: Path, owner: int) -> None:
    give(directory, owner)
    raftd("inspect", directory)
    plan = plan_hash(raftd("recover", directory, status=64))
    raftd("recover", directory, "--yes", plan)
    assert owners(directory) == {owner}


def test_backups_can_be_where_only_root_has_access(
    directory: Path, place: Path, tmp_path: Path
) -> None:
    raftd("recover", directory, "--to", tmp_path / "backup")
    assert (tmp_path / "backup").stat().st_uid == 0
    new = place / "new" / "n1"
    new.mkdir(parents=True)
    give(new)
    config = configuration(tmp_path, "n1", data=new)
    raftd("restore", tmp_path / "backup", "--config", config)
    assert owners(new) == {SERVICE}
    assert "No corruption found" in raftd("inspect", new)


def test_a_directory_that_its_owner_cannot_enter_is_refused_with_advice(
    directory: Path, tmp_path: Path
) -> None:
    directory.rename(tmp_path / "copy")
    assert raftd("inspect", tmp_path / "copy", status=64) == (
        f"error: {tmp_path}/copy: permission denied: user nobody owns this directory or a parent,"
        " so raftd opens it as nobody instead of root; move it elsewhere, for example to /var/tmp\n"
    )


def test_roots_directory_in_a_users_home_is_opened_as_that_user(place: Path) -> None:
    """That user could replace the directory by a link."""
    fill(place / "home" / "n1")
    os.chown(place / "home", SERVICE, SERVICE)
    assert "user nobody owns" in raftd("inspect", place / "home" / "n1", status=64)
