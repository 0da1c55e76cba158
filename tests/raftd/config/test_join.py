"""The file for a new host: a node can start with what `raftctl members add` prints."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.config.config import ConfigError, cluster_id, load
from raftd.config.join import Join, configuration_file, parse

ID = bytes(range(16))
MEMBERS = {"node1": "tcp://192.0.2.1:7001", "db.4": "tcp://[2001:db8::4]:7001"}


@given(st.binary(min_size=16, max_size=16), st.integers(1, 2**63 - 1))
def test_the_text_of_a_join_is_parsed_back(cluster: bytes, index: int) -> None:
    join = Join(cluster, index)
    assert parse(str(join)) == join


@pytest.mark.parametrize(
    "text",
    [
        *("", "x", "ab" * 16, f"{'ab' * 16}:", f"{'ab' * 16}:0", f"{'ab' * 16}:01"),
        *(f"{'AB' * 16}:1", f"{'ab' * 16}:{2**63}", f"{'ab' * 15}:1"),
        *(f" {'ab' * 16}:1", f"{'ab' * 16}:1\n"),
    ],
)
def test_other_text_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a valid join value"):
        parse(text)


def test_the_file_is_a_valid_configuration(tmp_path: Path) -> None:
    file = tmp_path / "db.4.toml"
    settings = {"election_timeout_ms": [300, 600], "heartbeat_interval_ms": 30}
    file.write_text(configuration_file("db.4", Join(ID, 7), MEMBERS, settings))
    config = load(file)
    assert (config.name, config.join, config.members) == ("db.4", Join(ID, 7), MEMBERS)
    assert cluster_id(config) == ID
    assert config.listen == MEMBERS["db.4"]
    assert config.election_timeout_ms == (300, 600)
    assert config.heartbeat_interval_ms == 30
    assert config.warnings == ()


def test_a_new_member_may_use_plaintext_if_the_others_do(tmp_path: Path) -> None:
    """This includes loopback addresses, and a node that encrypts, because it must reach the
    others."""
    for scheme in ("tcp", "tls+tcp"):
        members = {"node1": "tcp://127.0.0.1:7001", "node2": f"{scheme}://127.0.0.1:7002"}
        file = tmp_path / "node2.toml"
        file.write_text(configuration_file("node2", Join(ID, 7), members, {}))
        config = load(file)
        assert (config.allow_plaintext, config.listen, config.warnings) == (
            *(True, members["node2"], ()),
        )


def test_a_plaintext_member_among_encrypted_ones_must_be_allowed_by_hand(
    tmp_path: Path,
) -> None:
    """An administrator must decide this. Until then, the node refuses its file and says why."""
    members = {"node1": "tls+tcp://192.0.2.1:7001", "node2": "tcp://192.0.2.2:7001"}
    text = configuration_file("node2", Join(ID, 7), members, {})
    assert "# The other members use TLS, but this one does not" in text
    file = tmp_path / "node2.toml"
    file.write_text(text)
    with pytest.raises(ConfigError, match="tls\\+tcp:// addresses, or set allow_plaintext = true"):
        load(file)
    file.write_text(text.replace("#allow_plaintext", "allow_plaintext"))
    assert load(file).allow_plaintext


def test_an_encrypted_member_needs_no_permission_for_plaintext(tmp_path: Path) -> None:
    members = {"node1": "tls+tcp://192.0.2.1:7001", "node2": "tls+tcp://192.0.2.2:7001"}
    text = configuration_file("node2", Join(ID, 7), members, {})
    assert "allow_plaintext" not in text
    assert "node2.key into tls/ beside it" in text
    file = tmp_path / "node2.toml"
    file.write_text(text)
    assert load(file).tls is not None
