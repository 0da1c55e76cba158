"""raftd responds as a real etcd 3.5 does, over both protocols, on the leader and on followers."""

import base64
import random

import pytest

from tests.raftd.etcd.clients import Grpc, Json, url_of
from tests.system.clients.comparison import Comparison
from tests.system.clients.programs import real_etcd
from tests.system.clients.random_requests import LEASES, Requests

pytestmark = [pytest.mark.system, pytest.mark.xdist_group("comparison")]
STEPS = 400


@pytest.fixture(scope="module")
def etcd(tmp_path_factory):
    with real_etcd(tmp_path_factory.mktemp("etcd")) as url:
        yield url


@pytest.fixture(params=[Grpc, Json])
def both(request, etcd, cluster, seed):
    with request.param(etcd) as real, request.param(url_of([*cluster][seed % 3])) as own:
        yield Comparison(real, own)


@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(n, marks=pytest.mark.long) for n in range(3, 30))]
)
def test_random_requests_get_the_same_responses_as_from_etcd(both, seed):
    dice = random.Random(seed)
    requests = Requests(dice, both.revisions)
    for _ in range(STEPS):
        both.ask(*requests.any())
        if dice.random() < 0.06:
            both.watch(requests.watch())
        if dice.random() < 0.01:
            both.compact(requests.revision())
    both.finish_watches()
    assert all(both.seen[each] > 20 for each in ("Put", "Range", "Txn", "events")), both.seen


@pytest.mark.parametrize("seed", [0])
def test_locks_and_elections_behave_as_in_etcd(both):
    own = {"name": b"job", "lease": LEASES[0]}
    both.ask("Lock", own)
    both.ask("LeaseGrant", {"ID": LEASES[0], "TTL": 600})
    both.ask("Lock", own)
    key = base64.b64decode(both.ask("Lock", own)["key"])
    both.ask("Range", {"key": key})
    both.ask("Unlock", {"key": key})
    for value in (b"one", b"one"):
        won = both.ask("Campaign", own | {"value": value})
    leader = {"leader": own | {"key": key, "rev": int(won["leader"]["rev"])}}
    for _ in range(2):
        both.ask("Proclaim", leader | {"value": b"two"})
        both.ask("Leader", {"name": b"job"})
        both.ask("Resign", leader)
    both.ask("Resign", {})
    assert both.seen["election: not leader"] == both.seen["Proclaim"] == 1


@pytest.mark.parametrize("seed", [1])
def test_limits_and_minor_methods_behave_as_in_etcd(both):
    for size in (1_572_000, 1_573_000):
        both.ask("Put", {"key": b"a", "value": bytes(size), "prev_kv": True})
    both.ask("Range", {"key": b"a", "revision": both.revisions[-1]})
    both.ask("Txn", {"success": [{"request_range": {"key": b"b"}}] * 1001})
    both.ask("Txn", {"success": [{}]})
    for method in ("Alarm", "Defragment", "AuthStatus", "Authenticate", "Txn"):
        both.ask(method, {})
    assert both.seen["etcdserver: request is too large"] == 1
