"""What must hold during routine work. Each check raises Violation. No IO.

1. No service and no address runs on two hosts.
2. A command interrupts only what its output names. Afterwards, each set runs completely on one
   host. A refusal or a dry run changes nothing. If a set had to stay on a drained host, its move
   belongs to the drain, and not to the later command that makes the move possible.
3. A set's record has all addresses of its holder. Exactly the standbys that lack a recorded address
   are not eligible, and no move or drain gives them the set.
4. Once all hosts agree, the status returns to OK, and no stray lock, key or file remains.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.routine.setups import BARE, IPS, SETS, Cluster, short_name, unit_of

Place = tuple[str, str]
"""A host and a resource."""
Running = Mapping[Place, str]
"""What runs where, with an ID that is new at each start. The ID is empty while it is unknown."""


def check_single(running: Iterable[Place]) -> None:
    first: dict[str, str] = {}
    for node, resource in sorted(running):
        if first.setdefault(resource, node) != node:
            raise Violation(f"{resource} runs on two hosts: {first[resource]} and {node}")


def interrupted(before: Running, after: Running) -> set[Place]:
    """Return what has stopped, moved or restarted between two observations."""
    return {
        place
        for place, start in before.items()
        if place not in after or start not in {"", after[place]}
    }


def named_in(output: str, cluster: Cluster, node: str) -> set[Place]:
    """Return the host's resources in the sets that the output of a command names."""
    output = re.sub(r"`.*?`", "", output)  # A suggested command announces no interruption.
    units = [unit for unit in SETS if node in cluster.setups[unit] and short_name(unit) in output]
    return {(node, each) for unit in units for each in cluster.setups[unit][node].resources}


def check_named(stopped: set[Place], named: set[Place]) -> None:
    if unnamed := ", ".join(f"{each} on {node}" for node, each in sorted(stopped - named)):
        raise Violation(f"interrupted, but not named by the last command: {unnamed}")


def check_placement(cluster: Cluster, running: Collection[Place]) -> None:
    """Each set must run on one host, as that host has set it up, and nothing else may run."""
    if unowned := sorted(place for place in running if not cluster.owner(place[1])):
        raise Violation(f"running without a set: {unowned}")
    for unit in cluster.units:
        found = {place for place in running if cluster.owner(place[1]) == unit}
        setups, nodes = cluster.setups[unit], sorted(cluster.candidates(unit))
        if found not in [{(node, each) for each in setups[node].resources} for node in nodes]:
            raise Violation(f"{unit} does not run as set up on any of {nodes}: {sorted(found)}")


def check_record(cluster: Cluster, unit: str, shown: Mapping[str, Any]) -> None:
    """Compare the set's record with its row in the JSON output of `raftctl units`."""
    setups = cluster.setups[unit]
    states = {standby["node"]: standby["state"] for standby in shown.get("standbys", ())}
    holder = shown.get("node")
    if {holder, *states} != setups.keys():
        raise Violation(f"the queue of {unit} does not consist of {sorted(setups)}: {shown}")
    if not setups[holder].addresses <= cluster.recorded[unit]:
        raise Violation(f"the record of {unit} lacks an address of its holder {holder}")
    for node, state in states.items():
        if ("lacks the address" in state) != cluster.lacks_address(node, unit):
            recorded = sorted(cluster.recorded[unit])
            raise Violation(f"{unit} needs {recorded}, but its status on {node} is: {state}")


def check_keys(cluster: Cluster, keys: Iterable[str]) -> None:
    """Compare the store with the keys that hosts in agreement need, ignoring the leases' IDs."""
    wanted: Counter[str] = Counter()
    for unit in cluster.units:
        wanted.update([f"units/{unit}", f"agents/{unit}"] * len(cluster.setups[unit]))
        for ip in cluster.resources(unit).intersection(IPS):
            wanted.update(f"units/{lock}" for lock in {unit_of(ip), f"raftd-address@{ip}"} - {unit})
    names = (re.sub(r"^raftd/|/[0-9a-f]+(\.json)?$", "", key) for key in keys)
    records = {f"{kind}/{unit}" for kind in ("services", "holders") for unit in cluster.units}
    records |= {f"sets/{unit}/{part}" for part in ("needs", "claim") for unit in cluster.units}
    found = Counter(n for n in names if n not in records and not n.startswith("boots/"))
    if found != wanted:
        raise Violation(f"stray keys: {[*(found - wanted)]}; missing keys: {[*(wanted - found)]}")


def check_files(cluster: Cluster, node: str, files: Mapping[str, str]) -> None:
    """No file may belong to a removed set or address, to a hold or to an unfinished command.
    No file of a set may list an address that has left the set."""
    gone = [short_name(unit) for unit in SETS if unit not in {*cluster.units, BARE}]
    gone += [ip for ip in IPS if not cluster.owner(ip)]
    gone += [BARE.removesuffix(".service")] if BARE not in cluster.units else []

    def is_stray(path: str) -> bool:
        name = path.replace(f"{BARE}.d", IPS[0])  # Any set may guard this address.
        units = [unit for unit in cluster.units if unit in name]
        foreign = [ip for unit in units for ip in IPS if cluster.owner(ip) != unit]
        words = (*gone, ".hold", ".pending", ".failed")
        return any(each in name for each in words) or any(ip in files[path] for ip in foreign)

    if stray := sorted(filter(is_stray, files)):
        raise Violation(f"stray files on {node}: {stray}")
