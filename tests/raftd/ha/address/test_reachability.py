"""The verdict about a floating address, for each combination of probes that get a response."""

from ipaddress import ip_address
from itertools import product

from raftd.ha.address import reachability
from raftd.ha.address.interface import Place
from raftd.ha.address.reachability import PING, Prober

FLOATING, OWN = "192.0.2.10", "192.0.2.1"
PATHS = [set(), {"arp"}, {"arp", PING}, {"arp", 80}, {"arp", 443}, {"arp", PING, 80, 443}]


def test_a_silent_address_is_unreachable_only_if_its_control_answers_a_probe(monkeypatch):
    passes, sent, prober = {}, [], Prober()

    def responding(probes):
        sent.extend(probes)
        return [(place, port) for place, port in probes if port in passes[str(place.ip)]]

    def owners(places):
        return dict(responding([(each, "arp") for each in places]))

    monkeypatch.setattr(reachability, "_permanent", lambda _: [Place(ip_address(FLOATING), 2, 32)])
    monkeypatch.setattr(reachability, "_responding", responding)
    monkeypatch.setattr(reachability, "owners", owners)
    for floating, own in product(PATHS, PATHS):
        passes.update({FLOATING: floating, OWN: own})
        found = prober.test([], {FLOATING: OWN}, [80, 443])
        assert found == ({} if floating - {"arp"} else {FLOATING: own > floating})
        sent.clear()
        assert prober.test([], {}, []) == dict.fromkeys(found, False)
        assert len(sent) == 1
