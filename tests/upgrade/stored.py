"""Unpacks fixtures, and reads the keys in a state."""

import json
import subprocess
from contextlib import closing

from raftd.state_machine import database
from tests.upgrade.make_fixtures import FIXTURES
from tests.upgrade.scenarios import row


def unpack(name, directory):
    """Returns what is expected of it."""
    archive = FIXTURES / f"{name}.tar.xz"
    subprocess.run(["tar", "--no-same-owner", "-xmf", archive, "-C", directory], check=True)
    return json.loads((directory / "expected.json").read_text())


def keys_in(file):
    """The keys in a state, a snapshot or a backup."""
    query = "SELECT items.key, value, id >> 16 FROM items JOIN events ON id = event ORDER BY 1"
    with closing(database.connect(file, mode="ro")) as connection:
        return [row(*each) for each in connection.execute(query)]


def content(directory):
    """All files but the lock, which has a process id, and SQLite's shared memory."""
    files = filter(lambda path: path.is_file(), directory.rglob("*"))
    return {file: file.read_bytes() for file in files if file.name not in {"lock", "kv.db-shm"}}
