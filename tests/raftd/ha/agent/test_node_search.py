"""The agent finds a node that was started by hand, but never depends on /tmp."""

import os
import threading
import time

import pytest

from raftd.client import NoDaemon, discovery
from raftd.ha.agent import node_search
from raftd.ha.base.background import Background

pytestmark = pytest.mark.system


def socket_in(directory):
    directory.mkdir(parents=True)
    (directory / "raftd.sock").touch()
    return f"{directory}/raftd.sock"


@pytest.mark.parametrize("node", [None, "a"])
def test_a_node_in_the_users_own_directory_is_the_second_choice(tmp_path, monkeypatch, node):
    monkeypatch.setattr(node_search, "_SEARCH_S", 60)
    monkeypatch.setattr(discovery, "user_directory", lambda: f"{tmp_path}/own/raftd")
    background, stranger = Background(time.monotonic), os.geteuid() + 1
    (tmp_path / "system").mkdir()
    with pytest.raises(NoDaemon):
        node_search.locate(node, background)
    by_hand = socket_in(tmp_path / "own/raftd/a")
    assert node_search.locate(node, background) == by_hand
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: stranger)
        with pytest.raises(NoDaemon):
            node_search.locate(node, background)
    system = socket_in(tmp_path / "system/a")
    node_search.check_choice(node, None)
    assert node_search.locate(node, background) == system


def test_a_hung_directory_hides_no_system_node(tmp_path, monkeypatch):
    background, responds = Background(time.monotonic), threading.Event()
    monkeypatch.setattr(discovery, "user_directory", lambda: str(responds.wait(60)))
    for _ in range(3):
        with pytest.raises(NoDaemon):
            node_search.locate(None, background)
    system = socket_in(tmp_path / "system/a")
    assert (node_search.locate(None, background), background.worker.backlog) == (system, 1)
    responds.set()
