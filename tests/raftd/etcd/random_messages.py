"""`fields` generates the fields of a random message of etcd's API."""

from raftd.etcd.messages import REPEATED

ODD = [
    None,
    True,
    1.5,
    1e300,
    -1,
    2**64,
    "",
    "é",
    "\ud800",
    "9" * 30,
    [],
    [None],
    [[]],
    {},
    {"key": 1},
]


def fields(dice, kind, odd=0.0, depth=0):
    def value(field):
        if dice.random() < odd:
            return dice.choice(ODD)
        if field.message_type:
            return fields(dice, field.message_type, odd, depth + 1)
        if field.enum_type:
            return dice.choice(field.enum_type.values).name
        return {
            field.TYPE_BYTES: dice.randbytes(dice.randrange(6)),
            field.TYPE_STRING: 'a "text"',
            field.TYPE_BOOL: dice.random() < 0.5,
            field.TYPE_INT64: dice.choice([0, 1, -(2**63), 2**63 - 1]),
            field.TYPE_UINT64: 2**64 - 1,
        }[field.type]

    return {
        field.name: [value(field), value(field)] if field.full_name in REPEATED else value(field)
        for field in kind.fields
        if dice.random() < 0.7 - depth / 8
    }
