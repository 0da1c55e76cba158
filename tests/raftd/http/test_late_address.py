"""A host name in `listen` whose address comes late or never, in virtual time."""

from functools import partial

import pytest
import trio

from raftd.api.base.limits import Limits
from raftd.config.urls import urls
from raftd.http.listener import Listener
from raftd.scheduler.scheduler import Scheduler
from raftd.transport import hosts, listening
from raftd.transport.errors import NotConnected

OWN, EVERY = "192.0.2.1", "::"


class Host(Listener):
    """A listener on a fake host, where every name resolves to `known`."""

    def __init__(self, scheduler):
        super().__init__(scheduler, bool, Limits())
        self.known, self.local, self.bound = [OWN], {EVERY, "127.0.1.1"}, set()

    async def resolve(self, name):
        if not self.known:
            raise NotConnected(f"cannot resolve {name}")
        return self.known

    def _listen(self, _nursery, address):
        self.bound.add(address.host)
        return partial(self.bound.remove, address.host), address.port

    def start(self, url="https://n.test:2379"):
        self.scheduler.in_task(self.serve, urls(url))

    async def after(self, seconds):
        await trio.sleep(seconds)
        return [*self.bound], [fact.code for fact in self.facts()]


@pytest.fixture
async def host(autojump_clock, monkeypatch):
    async with Scheduler().open() as scheduler:
        made = Host(scheduler)
        monkeypatch.setattr(hosts, "resolve", made.resolve)
        monkeypatch.setattr(listening, "_is_local", made.local.__contains__)
        yield made


@pytest.mark.parametrize("known", [[OWN], []])
async def test_the_port_waits_two_minutes_and_then_falls_back(host, known):
    host.known = known
    host.start()
    assert await host.after(119) == ([], ["port-waiting"])
    assert await host.after(2) == ([EVERY], ["port-exposed"])
    (exposed,) = host.facts()
    assert exposed.code == "port-exposed"
    assert "is open on all interfaces" in exposed.cause
    host.known = [OWN]
    host.local.add(OWN)
    assert await host.after(61) == ([OWN], [])


async def test_an_address_that_goes_away_opens_no_other_interface(host):
    host.start()
    await trio.sleep(60)
    host.local.add(OWN)
    assert await host.after(1) == ([OWN], [])
    host.local.remove(OWN)
    assert (await host.after(600))[0] == [OWN]
    host.known = ["192.0.2.2"]
    assert await host.after(61) == ([], ["port-waiting"]), "a new address gets a new delay"


async def test_a_name_for_loopback_does_not_wait(host):
    host.known = ["127.0.1.1"]
    host.start()
    assert await host.after(0.1) == ([EVERY], [])


@pytest.mark.long
@pytest.mark.parametrize("url", ["http://n.test:9723", f"https://{OWN}:2379"])
async def test_other_urls_never_fall_back_and_block_no_reboot(host, url):
    host.start(url)
    for seconds in (1, 600):
        assert await host.after(seconds) == ([], ["member-warning"])
