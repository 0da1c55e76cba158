"""`Requests` draws requests about a few keys and leases. Revisions are in etcd's numbering."""

KEYS = [b"\0", b"a", b"a\0", b"a/1", b"a/2", b"ab", b"b", b"r", b"s", b"\xff", b"\xff\xff"]
"""Up to 12 keys, etcd's sort leaves equal ones in their order."""
VALUES = [b"", b"x", b"y", b"xy", b"\0\xff"]
LEASES = [7001, 1 << 40, 2**63 - 1]
FUTURE = 1 << 50


class Requests:
    def __init__(self, dice, revisions):
        self.dice = dice
        self._revisions = revisions

    def any(self):
        """The name of a method, and a request."""
        kinds = [
            *[("Put", self.put), ("Range", self.range), ("Txn", self.txn)] * 6,
            *[("DeleteRange", self.delete), ("LeaseGrant", self.grant)] * 2,
            ("LeaseRevoke", self.lease),
            ("LeaseKeepAlive", self.lease),
            ("LeaseTimeToLive", lambda: self.lease() | self._some(0.7, keys=True)),
            ("LeaseLeases", dict),
            ("Leader", lambda: {"name": b"a"}),
        ]
        method, make = self.dice.choice(kinds)
        return method, make()

    def _some(self, chance, **fields):
        return {name: value for name, value in fields.items() if self.dice.random() < chance}

    def revision(self):
        return self.dice.choice([*self._revisions[-15:], FUTURE])

    def key(self):
        return self._some(0.99, key=self.dice.choice(KEYS))

    def interval(self, chance=0.6):
        end = self.dice.choice([*KEYS, b"a0", b"\0", b"\0", b"\0", b"z", b"z"])
        return self.key() | self._some(chance, range_end=end)

    def lease(self):
        return {"ID": self.dice.choice([*LEASES, *LEASES, 0, -1])}

    def grant(self):
        ttl = self.dice.choice([600, 3600, 86_400, 9_000_000_001])
        return {"ID": self.dice.choice(LEASES), "TTL": ttl}

    def put(self):
        return (
            self.key()
            | self._some(0.7, value=self.dice.choice(VALUES))
            | self._some(0.25, lease=self.lease()["ID"], prev_kv=True)
            | self._some(0.06, ignore_value=True, ignore_lease=True)
        )

    def delete(self):
        return self.interval(0.3) | self._some(0.5, prev_kv=True)

    def range(self):
        dice = self.dice
        filters = [f"{end}_{of}_revision" for end in ("min", "max") for of in ("mod", "create")]
        request = (
            self.interval(0.8)
            | self._some(0.3, limit=dice.choice([-1, 1, 2, 3, FUTURE]), revision=self.revision())
            | self._some(0.15, serializable=True, keys_only=True, count_only=True)
            | self._some(0.1, **{name: self.revision() for name in filters})
        )
        if dice.random() < 0.4:
            # Without an order, etcd applies the limit first, and sorts what is left.
            orders = ["ASCEND", "DESCEND"] + ["NONE"] * ("limit" not in request)
            request["sort_order"] = dice.choice(orders)
            request["sort_target"] = dice.choice(["KEY", "VERSION", "CREATE", "MOD", "VALUE"])
        return request

    def compare(self):
        dice = self.dice
        target, operand = dice.choice(
            [
                ("VERSION", {"version": dice.randint(-1, 3)}),
                ("CREATE", {"create_revision": self.revision()}),
                ("MOD", {"mod_revision": self.revision()}),
                ("VALUE", {"value": dice.choice(VALUES)}),
                ("LEASE", {"lease": self.lease()["ID"]}),
            ]
        )
        result = dice.choice(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])
        return self.interval(0.3) | self._some(0.85, target=target, result=result, **operand)

    def txn(self, depth=0):
        def operation():
            kinds = [("put", self.put), ("range", self.range)] * 2 + [("delete_range", self.delete)]
            if depth < 2:
                kinds.append(("txn", lambda: self.txn(depth + 1)))
            name, make = self.dice.choice(kinds)
            return {f"request_{name}": make()}

        return {
            "compare": [self.compare() for _ in range(self.dice.randint(0, 2))],
            "success": [operation() for _ in range(self.dice.randint(0, 3))],
            "failure": [operation() for _ in range(self.dice.randint(0, 2))],
        }

    def watch(self):
        dice = self.dice
        return (
            self.interval()
            | self._some(0.5, start_revision=dice.choice(self._revisions[-30:]), prev_kv=True)
            | self._some(
                0.2, filters=[dice.choice(["NOPUT", "NODELETE"])], watch_id=5, fragment=True
            )
        )
