"""Sessions and locks with a TTL of their own."""

import math

import pytest

from raftd.client import SessionLost, leases
from tests.raftd.client.leasing import asked, held
from tests.support.fake_daemon import Stream


def test_the_reserve_shrinks_with_the_ttl(client, daemon, monkeypatch):
    now = 1002.7
    monkeypatch.setattr(leases, "boot_time", lambda: now)
    reply = held(1003, ttl=3) | {"token": 9}
    daemon.answers.update(Session=Stream([reply]), Revoke={"existed": True})
    with client.lock("a", ttl=3) as lock:
        lock.check()
        now = 1002.9
        with pytest.raises(SessionLost, match=r"for 2\.8 s"):
            lock.check()
    call = asked(daemon, "Session")[0]
    assert (call["ttl_ms"], call["reserve_ms"]) == (3000, 200)


@pytest.mark.parametrize(("ttl", "reserve"), [(0, None), (61, 1), (math.nan, 1), (2, 2), (2, -1)])
def test_an_invalid_ttl_or_reserve_raises_value_error(client, ttl, reserve):
    with pytest.raises(ValueError, match=r"seconds\)?, not"):
        client.session(ttl=ttl, reserve=reserve)
