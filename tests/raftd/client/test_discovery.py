"""The client looks for a socket where the daemon puts it. tests/raftctl has the other rules."""

from __future__ import annotations

import pickle
from pathlib import Path

import pytest

from raftd.client import Client, NoDaemon, SeveralDaemons, discovery
from raftd.config import places


@pytest.mark.parametrize("mode", [0o700, 0o755, None])
def test_the_client_and_the_daemon_agree_on_a_users_socket_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: int | None
) -> None:
    """The runtime directory counts only if nobody else can write there."""
    monkeypatch.delenv("RUNTIME_DIRECTORY", raising=False)
    monkeypatch.delenv("XDG_RUNTIME_DIR", raising=False)
    if mode is not None:
        directory = tmp_path / "run"
        directory.mkdir(mode=mode)
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(directory))
        assert (discovery.user_directory() == f"{directory}/raftd") == (mode == 0o700)
    socket = places.socket("node1", system=False)
    assert str(socket) == f"{discovery.user_directory()}/node1/raftd.sock"


def test_discovery_errors_say_how_to_select_a_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("RAFTD_SOCKET", raising=False)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(discovery, "SYSTEM_DIRECTORY", str(tmp_path / "system"))
    with pytest.raises(
        NoDaemon, match="this host runs no node; if its socket is elsewhere, set RAFTD_SOCKET"
    ):
        Client().get("k")
    for name in ("node1", "node2"):
        (tmp_path / "system" / name).mkdir(parents=True)
        (tmp_path / "system" / name / "raftd.sock").touch()
    with pytest.raises(SeveralDaemons, match="select one with node='node1' or node='node2'"):
        Client().get("k")
    with pytest.raises(NoDaemon, match="this host runs node1, node2"):
        Client(node="node3").get("k")
    with pytest.raises(ValueError, match="a node name must be"):
        Client(node="../node1").get("k")


def test_an_unconnected_client_can_be_passed_to_another_process() -> None:
    client = pickle.loads(pickle.dumps(Client(node="no-such-node")))
    with pytest.raises(NoDaemon, match="no-such-node"):
        client.get("k")
