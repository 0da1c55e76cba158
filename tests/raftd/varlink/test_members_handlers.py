"""io.raftd.Node: changes and drains members, if the caller may."""

from __future__ import annotations

import tomllib
from typing import Any

import pytest

from raftd.errors import Refused
from raftd.raft.changes import (
    AddMember,
    DemoteMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    RevokeCertificates,
    SetAddress,
)
from raftd.varlink.protocol import PERMISSION_DENIED
from tests.raftd.varlink.fake_node import FakeNode
from tests.raftd.varlink.handler_calls import ROOT, Socket, invalid, refused

CHANGE = "Node.ChangeMembers"
URL = "tcp://192.0.2.1:7001"


@pytest.mark.parametrize(
    ("parameters", "change"),
    [
        ({"action": "add", "name": "n4", "address": URL}, AddMember("n4", URL)),
        (
            {"action": "add", "name": "n4", "address": URL, "learner": True},
            AddMember("n4", URL, voter=False),
        ),
        ({"action": "promote", "name": "n4"}, PromoteMember("n4")),
        ({"action": "demote", "name": "n4"}, DemoteMember("n4")),
        ({"action": "remove", "name": "n4"}, RemoveMember("n4")),
        (
            {"action": "replace", "name": "n3", "new_name": "n4", "address": URL},
            ReplaceMember("n3", "n4", URL),
        ),
        ({"action": "set_address", "name": "n3", "address": URL}, SetAddress("n3", URL)),
    ],
)
async def test_each_action_becomes_a_change(
    socket: Socket, node: FakeNode, parameters: dict[str, Any], change: MembershipChange
) -> None:
    await socket.call(CHANGE, ROOT, **parameters, dry_run=True, force=True)
    assert node.changes == [(change, True, True)]


@pytest.mark.parametrize(
    ("parameters", "wrong"),
    [
        ({"action": "add", "name": "n4"}, "address"),
        ({"action": "replace", "name": "n4", "address": URL}, "new_name"),
        ({"action": "replace", "name": "n4", "new_name": "n5"}, "address"),
        ({"action": "set_address", "name": "n4"}, "address"),
        ({"action": "explode", "name": "n4"}, "action"),
        ({"action": "add"}, "name"),
    ],
)
async def test_an_action_without_a_parameter_is_refused(
    socket: Socket, node: FakeNode, parameters: dict[str, Any], wrong: str
) -> None:
    assert await refused(socket, CHANGE, ROOT, **parameters) == invalid(wrong)
    assert node.changes == []


@pytest.mark.parametrize(
    ("parameters", "reason"),
    [
        ({"action": "add", "name": "no de", "address": URL}, "'no de' is not a valid name"),
        (
            {"action": "add", "name": "n4", "address": "192.0.2.1:7001"},
            "tcp:// or tls+tcp:// is missing",
        ),
        (
            {"action": "add", "name": "n4", "address": "tcp://[::]:1"},
            "use the address at which peers",
        ),
        (
            {"action": "replace", "name": "n3", "new_name": "", "address": URL},
            "'' is not a valid name",
        ),
        ({"action": "set_address", "name": "n3", "address": "tcp://x"}, "the port is missing"),
    ],
)
async def test_invalid_names_and_addresses_are_refused(
    socket: Socket, node: FakeNode, parameters: dict[str, Any], reason: str
) -> None:
    """They are invalid whatever the cluster is."""
    name, told = await refused(socket, CHANGE, ROOT, **parameters)
    assert (name, reason in told["reason"]) == ("Node.Invalid", True), told
    assert node.changes == []


@pytest.mark.parametrize("dry_run", [True, False])
@pytest.mark.parametrize("action", ["promote", "demote", "remove", "set_address", "replace"])
async def test_a_change_of_an_unknown_member_is_refused(
    socket: Socket, node: FakeNode, action: str, dry_run: bool
) -> None:
    """As for `drain` and a transfer of leadership."""
    node.members = ("node1",)
    more = {"address": URL} if action in {"set_address", "replace"} else {}
    more |= {"new_name": "n5"} if action == "replace" else {}
    parameters = {"action": action, "name": "ghost", "dry_run": dry_run, **more}
    answer = await refused(socket, CHANGE, ROOT, **parameters)
    assert answer == ("Node.NoSuchMember", {"name": "ghost"})


async def test_adding_a_member_returns_its_configuration_file(socket: Socket) -> None:
    """A node can start with it. It has the settings that must be the same on all hosts."""
    reply = await socket.call(CHANGE, ROOT, action="add", name="n.4", address=URL)
    report = reply["report"]
    assert report["index"] == 7
    assert tomllib.loads(report["configuration_file"]) == {
        "name": "n.4",
        "join": f"{'ab' * 16}:7",
        "allow_plaintext": True,
        "election_timeout_ms": [300, 600],
        "members": {"node1": "tcp://127.0.0.1:7001", "n.4": "tcp://192.0.2.1:7001"},
    }


@pytest.mark.parametrize("dry_run", [True, False])
async def test_an_address_without_tls_gives_a_warning_if_all_others_use_it(
    socket: Socket, node: FakeNode, dry_run: bool
) -> None:
    async def warnings(action: str, address: str, name: str = "n4") -> list[str]:
        more = {"new_name": "n5"} if action == "replace" else {}
        words = {"action": action, "name": name, "address": address, "dry_run": dry_run}
        reply = await socket.call(CHANGE, ROOT, **words, **more)
        found: list[str] = reply["report"]["warnings"]
        return [warning for warning in found if "tls+tcp" in warning]

    told = [f"{URL} is not encrypted: use tls+tcp://, or set allow_plaintext = true on all members"]
    node.scheme = "tls+tcp"
    for action in ("add", "replace", "set_address"):
        assert await warnings(action, URL) == told
        assert await warnings(action, f"tls+{URL}") == []
    assert await warnings("set_address", URL, "node2") == told, "as it is the only one"
    node.scheme = "tcp"
    assert await warnings("add", URL) == []


@pytest.mark.parametrize("dry_run", [True, False])
async def test_removing_a_member_warns_about_its_valid_certificate(
    socket: Socket, node: FakeNode, dry_run: bool
) -> None:
    """The warning names the two commands that revoke it."""

    async def warnings(**parameters: str) -> str:
        reply = await socket.call(CHANGE, ROOT, name="node2", dry_run=dry_run, **parameters)
        return " ".join(reply["report"]["warnings"])

    node.reason = None
    told = "`raftd certificates --revoke node2`, then `raftctl members revoke crl.pem`"
    assert told not in await warnings(action="remove")
    node.scheme = "tls+tcp"
    assert told in await warnings(action="remove")
    assert told in await warnings(action="replace", new_name="n4", address=f"tls+{URL}")
    assert told not in await warnings(action="demote")
    node.reason = "it would be unsafe"
    assert (told in await warnings(action="remove")) == (not dry_run)


async def test_a_revocation_list_is_applied_or_refused_with_the_reason(
    socket: Socket, node: FakeNode
) -> None:
    reply = await socket.call("Node.RevokeCertificates", ROOT, revoked="a list")
    assert reply == {"index": 7}
    assert node.changes == [(RevokeCertificates("a list"), False, False)]
    node.failure = Refused("the list expires")
    answer = await refused(socket, "Node.RevokeCertificates", ROOT, revoked="a list")
    assert answer == ("Node.Refused", {"reason": "the list expires"})


async def test_a_refused_change_is_reported(socket: Socket) -> None:
    reply = await socket.call(CHANGE, ROOT, action="remove", name="n4", dry_run=True)
    report = reply["report"]
    assert (report["refused"], report["forcible"]) == ("it would be unsafe", True)
    assert (report["index"], report["configuration_file"]) == (None, None)


@pytest.mark.parametrize("drained", [True, False])
async def test_drain_and_undrain_apply_to_this_node_or_a_given_member(
    socket: Socket, node: FakeNode, drained: bool
) -> None:
    method = "Node.Drain" if drained else "Node.Undrain"
    assert await socket.call(method, ROOT) == {"name": "node1"}
    assert await socket.call(method, ROOT, name="node2") == {"name": "node2"}
    assert node.drains == [(None, drained, False), ("node2", drained, False)]
    answer = await refused(socket, method, ROOT, name="x")
    assert answer == ("Node.NoSuchMember", {"name": "x"})


@pytest.mark.parametrize(
    ("method", "parameters"),
    [
        ("ChangeMembers", {"action": "remove", "name": "n4"}),
        ("RevokeCertificates", {"revoked": "a list"}),
        ("Drain", {}),
        ("Undrain", {}),
    ],
)
async def test_other_users_may_change_nothing(
    socket: Socket, node: FakeNode, method: str, parameters: dict[str, Any]
) -> None:
    name, _ = await refused(socket, f"Node.{method}", **parameters)
    assert name == PERMISSION_DENIED
    assert not node.changes
    assert not node.drains


async def test_a_revocation_list_is_stored_in_canonical_form(socket: Socket, node: FakeNode):
    bare = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n"
    given = "\ufeff# für node3\r\n" + bare.replace("\n", "\r\n")
    await socket.call("Node.RevokeCertificates", ROOT, revoked=given)
    assert node.changes == [(RevokeCertificates(bare), False, False)]
