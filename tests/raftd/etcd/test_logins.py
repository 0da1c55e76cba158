"""Passwords and tokens at the ports of two followers, in virtual time."""

import random

import pytest

from raftd.api.auth import password_hash
from raftd.api.auth.client_list import Client
from raftd.api.auth.logins import LIFETIME
from raftd.errors import Invalid, Refused
from raftd.etcd import attempts, callers, status
from tests.raftd.api.callers import ROOT
from tests.raftd.etcd.logins import APP, WATCH, cheap_hashes, doors  # noqa: F401


async def test_a_token_has_the_clients_rights_at_every_node(autojump_clock, tmp_path):
    async with doors(tmp_path) as (one, other):
        await one.add()
        assert await one.read(None) == status.NO_LOGIN
        for name, password in [("app", "wrong"), ("app", "secret\0"), ("app", ""), ("x", "secret")]:
            assert await one.log_in(name, password) == status.WRONG_PASSWORD
        token = await one.log_in(token="from another store")
        assert [await other.read(token, key) for key in (b"/app/k", b"/b")] == [
            "served",
            status.DENIED,
        ]
        assert await one.read(None) == status.NO_LOGIN, "a login belongs to no connection"
        for wrong in (token[:-1] + "01"[token[-1] == "0"], "abcdefgh.12"):
            assert await other.read(wrong) == status.INVALID_TOKEN
            watch = await other.begin("Watch", WATCH, headers=[("authorization", wrong)])
            await other.wait(1)
            assert watch.responses[0].cancel_reason == (
                "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
            )
        assert await one.ask("Lock", token, name=b"/other") == status.DENIED
        assert (await one.ask("Lock", token, name=b"/app/" + bytes(5000)))[0] == 3
        assert not (await one.ask("LeaseLeases", token)).leases
        (stored,) = await one.tokens()
        assert await other.read("raftd." + stored.key[-64:].decode()) == status.INVALID_TOKEN
    saved = b"".join(each.read_bytes() for each in tmp_path.rglob("*") if each.is_file())
    assert stored.key in saved
    assert b"secret" not in saved
    assert token[-64:].encode() not in saved


async def test_an_open_port_needs_no_login_but_rejects_an_invalid_token(autojump_clock, tmp_path):
    async with doors(tmp_path, needs_login=False) as (one, _):
        assert await one.read("Basic of a proxy") == "served"
        await one.add()
        assert await one.log_in("nobody") == status.NO_AUTHENTICATION
        token = await one.log_in()
        assert [await one.read(each, b"/b") for each in (None, token, "old")] == [
            "served",
            status.DENIED,
            status.INVALID_TOKEN,
        ]
        await one.port.api.clients.remove("app", **ROOT)
        assert await one.read(token) == status.INVALID_TOKEN
        one.isolate()
        assert await one.log_in("nobody") == status.NO_AUTHENTICATION


async def test_a_node_catches_up_before_it_calls_a_token_invalid(autojump_clock, tmp_path):
    async with doors(tmp_path) as (one, behind):
        behind.isolate()
        await one.add()
        token = await one.log_in()
        assert (await behind.read(token))[0] == status.Grpc.UNAVAILABLE
        rpc = await behind.begin("Range", {"key": b"/app/k"}, headers=[("token", token)])
        one.cluster.network.heal()
        await behind.wait(5)
        assert rpc.status == status.OK


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
async def test_tokens_and_streams_follow_changes_to_the_client_list(autojump_clock, tmp_path, seed):
    """A token is valid until the password is set again, and no stream outlives its rights."""
    dice, tokens, streams, prefix = random.Random(seed), {}, [], None
    async with doors(tmp_path) as both:
        for step in dice.sample(["password", "rights", "remove", "nothing"] * 3, 12):
            door, before = dice.choice(both), prefix
            if step == "remove" or step == "password" or prefix is None:
                tokens = dict.fromkeys(tokens, status.INVALID_TOKEN)
                before = None
            if step == "remove":
                await door.port.api.clients.remove("app", **ROOT)
                prefix = None
            else:
                prefix = b"/app" if step == "rights" and prefix != b"/app" else prefix or b"/app/"
                await door.add(Client(write=(prefix,)), None if before else "secret")
            await door.wait(1)
            await door.host.put("/app/k", step)
            for each in both:
                await each.wait(0.5)
            has_changed = before is None or before != prefix
            for stream, seen in streams:
                assert (stream.status is not None) == has_changed
                assert (len(stream.responses) == seen) == has_changed
            assert {each: await dice.choice(both).read(each) for each in tokens} == tokens
            streams = []
            if prefix is not None:
                tokens[token := await door.log_in()] = "served"
                for each in both:
                    stream = await each.begin("Watch", WATCH, headers=[("token", token)])
                    await each.wait(0.5)
                    streams.append((stream, len(stream.responses)))


async def test_an_incomplete_request_fails_when_its_client_is_removed(autojump_clock, tmp_path):
    async with doors(tmp_path) as (one, _):
        await one.add()
        put = one.raw("Put", b"", end=False, headers=[("token", await one.log_in())])
        await one.wait()
        await one.port.api.clients.remove("app", **ROOT)
        await one.wait()
        assert put.status[0] == status.Grpc.UNAVAILABLE


async def test_a_token_lasts_while_it_is_used(autojump_clock, tmp_path, monkeypatch):
    monkeypatch.setattr(callers, "UPKEEP_INTERVAL", 1.0)
    async with doors(tmp_path) as (one, other):
        await one.add()
        used, watching, idle = [await one.anew(f"192.0.2.{n}").log_in() for n in (1, 2, 3)]
        await one.begin("Watch", WATCH, headers=[("token", watching)])
        for door in (one, other, other, one):
            for name in one.cluster.names:
                one.cluster[name].clock_error += LIFETIME / 2 - 10
            assert await door.read(used) == "served"
            await one.wait(3)
        assert [await other.read(each) for each in (watching, idle)] == [
            "served",
            status.INVALID_TOKEN,
        ]
        assert await one.read(idle) == status.INVALID_TOKEN
        assert len(await one.tokens()) == 2


@pytest.mark.long
async def test_guessing_is_limited_and_locks_no_client_out(autojump_clock, tmp_path):
    async with doors(tmp_path) as (one, _):
        await one.add()
        await one.add(name="neighbour")
        token, stranger = await one.log_in(), one.anew()
        guess = {"name": "app", "password": "guess"}
        guesses = [
            await stranger.begin("Authenticate", guess) for _ in range(attempts.FAILURES + 3)
        ]
        await stranger.wait(0.5)
        assert [each.status for each in guesses].count(status.WRONG_PASSWORD) == attempts.FAILURES
        assert await stranger.log_in() == status.TOO_MANY_REQUESTS
        for door, name, shown in [
            (one, "app", None),
            (one.anew(), "app", token),
            (one.anew("192.0.2.2"), "app", None),
            (one.anew(), "neighbour", None),
        ]:
            assert await one.read(await door.log_in(name, token=shown)) == "served"

        flood = [one.anew(f"2001:db8:{number}::1") for number in range(30)]
        for door in flood:
            for _ in range(10):
                door.raw("Authenticate", b"\0\0\0\0\0")
            await door.streams.settle()
        login = await one.begin("Authenticate", {"name": "app", "password": "secret"})
        await one.wait(0.5)
        assert login.status == status.OK
        assert len(one.port.callers._anonymous_calls) == callers.MAX_ANONYMOUS_CALLS
        large = stranger.raw("Authenticate", bytes(20_000), end=False)
        await stranger.wait(10)
        await stranger.wait()
        assert large.status == status.TOO_LARGE
        await one.wait(attempts.FORGOTTEN_AFTER)
        assert await one.read(await stranger.log_in()) == "served"


async def test_a_client_never_gains_a_credential_implicitly(autojump_clock, tmp_path, monkeypatch):
    async with doors(tmp_path) as (one, _):
        assert not (await one.add()).is_known_by_common_name
        assert not (await one.add(password=None)).is_known_by_common_name
        assert (await one.add(Client(), "another")).write == APP.write
        with pytest.raises(Refused, match="password is the only credential"):
            await one.add(password="")
        with pytest.raises(Invalid, match="needs either prefixes"):
            await one.add(Client(), name="new")
        with pytest.raises(Invalid, match="1 to 72 bytes"):
            await one.add(password="é" * 37)
        await one.add(password=None, name="named")
        assert (await one.add(name="named")).is_known_by_common_name
        assert (await one.add(password="", name="named")).encode() == b'{"write":["L2FwcC8="]}'


def test_a_hash_that_etcd_has_made_is_checked():
    known = "$2a$10$qE4z2u58NSVv24Nn2vyVmuwhM6phPlMlwPSonKZ.5R4WOUZOTExfe"
    assert password_hash.matches("pässword", known)
    assert not password_hash.matches("password", known)
    for unusable in ("", "*0", known.replace("$10$", "$31$")):
        assert not password_hash.matches("pässword", unusable)
