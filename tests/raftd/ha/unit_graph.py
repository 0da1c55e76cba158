"""The function `graph` builds systemd dependencies from sentences such as "A pulls B"."""

from __future__ import annotations

from raftd.ha.systemd.unit import Unit
from raftd.ha.systemd.unit_set import Graph

APP, BOOT = "app.service", "multi-user.target"
IP = "raftd-address@192.0.2.10-24.service"
IP_ETH1 = "raftd-address@192.0.2.10-24-eth1.service"
REVERSE = {"pulls": "pulled_by", "part_of": "parts", "triggers": "triggered_by", "binds_to": ""}
REVERSE |= {"before": "", "requires": ""}
"""Maps each verb, which is a field of `Unit`, to the field for the opposite direction, if any."""


def graph(*facts):
    """Return a graph of loaded units with these facts.

    A fact is either "A VERB B" with a verb in REVERSE, or "A is active", "A is enabled" or
    "A is oneshot"."""
    rows = [each.split() for each in facts]

    def unit(name):
        fields = {}
        for kind, reverse in REVERSE.items():
            fields[kind] = tuple(b for a, verb, b in rows if (a, verb) == (name, kind))
            fields[reverse] = tuple(a for a, verb, b in rows if (verb, b) == (kind, name))
        del fields[""]
        fields["is_oneshot"] = f"{name} is oneshot" in facts
        state = "active" if f"{name} is active" in facts else "inactive"
        is_enabled = f"{name} is enabled" in facts
        return Unit(state, id=name, load="loaded", path="/etc/x", is_enabled=is_enabled, **fields)

    return Graph(lambda names: [*map(unit, names)], {})
