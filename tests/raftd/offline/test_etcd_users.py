"""etcd's users become clients that may do no more than they could."""

import io
import itertools
import random

from raftd.api.base.rights import covers, end_of
from raftd.config.etcd import Etcd
from raftd.config.urls import urls
from raftd.etcd.messages import pb
from raftd.offline.etcd.bbolt import Reader
from raftd.offline.etcd.users import Users
from tests.raftd.offline.etcd_files import store

HASH = b"$2a$10$" + b"a" * 53
KEYS = [bytes(each) for size in (1, 2, 3) for each in itertools.product(b"\0ab\xff", repeat=size)]


def users_of(users, permissions, enabled=b"\1"):
    role = pb.StoredRole(permissions=permissions).SerializeToString()
    stored = [(name, pb.StoredUser(**user).SerializeToString()) for name, user in users.items()]
    auth = [(b"authEnabled", enabled)]
    data = store([], auth=auth, authRoles=[(b"role", role)], authUsers=sorted(stored))
    return Users(Reader(io.BytesIO(data), len(data)))


def etcd_allows(permissions, kind, key):
    return any(
        each["kind"] in {kind, 2}
        and (key == each["key"] or (key > each["key"] and (end == b"\0" or key < end)))
        for each in permissions
        for end in [each["range_end"]]
    )


def test_no_key_is_gained_and_each_loss_is_named():
    dice, whole = random.Random(1), 0
    for _ in range(200):
        permissions = [
            {
                "kind": dice.randrange(3),
                "key": key,
                "range_end": dice.choice([b"", b"\0", key + b"b", *[end_of(key)] * 5]),
            }
            for key in dice.choices(KEYS[:20], k=dice.randint(1, 3))
        ]
        found = users_of({b"u": {"password": HASH, "roles": [b"role", b"gone"]}}, permissions)
        rights = found.clients["u"].rights()
        for (kind, prefixes), key in itertools.product(
            enumerate([rights.read, rights.write]), KEYS
        ):
            has, had = covers(prefixes, key, b""), etcd_allows(permissions, kind, key)
            assert has == had or (had and found.skipped), (permissions, key)
        whole += not found.skipped
    assert 20 < whole < 180


def test_users_that_do_not_fit_are_named(capsys):
    users = {
        b"root": {"password": HASH, "roles": [b"root"]},
        b"named": {"options": {"no_password": True}},
        b"unnamed": {"password": HASH, "roles": [b"root"]},
        b"slow": {"password": HASH.replace(b"10", b"31"), "roles": [b"root"]},
    }
    found = users_of(users, [])
    assert {name: (e.all, e.is_known_by_common_name) for name, e in found.clients.items()} == {
        "named": (False, True),
        "root": (True, False),
    }
    for needs_login in (False, True):
        found.report(Etcd(urls("http://a:1"), plaintext_needs_login=needs_login))
        said = capsys.readouterr().err
        assert said.count("not imported: the user") == 2
        assert ("at http://a:1 anyone would have full access" in said) != needs_login
    assert not users_of(users, [], enabled=b"\0").clients
