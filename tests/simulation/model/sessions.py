"""The cases for the models of direct sessions: renewals, revocations and resumptions."""

import re

from tests.simulation.model.search import DIRECTORY, Case

DEFAULTS = "OMIT=0 TTL=1 RESTARTS=0 FIRST=7 SECOND=0 THIRD=0 REUSES_NAME=0 UPGRADES=0"
ANY_RESTARTS = "RESTARTS=9"
REPLACED = "SECOND=14"
"""The voters a b c become b c d."""
AND_BACK = "SECOND=14 THIRD=7"
REUSED_NAME = "SECOND=6 THIRD=14 REUSES_NAME=1"

SAFE_RENEWALS = {
    "three voters, any restarts": f"TTL=3 {ANY_RESTARTS}",
    "the switch to level 4, any restarts": f"TTL=3 UPGRADES=1 {ANY_RESTARTS}",
    "the switch, and a voter is replaced": f"{REPLACED} UPGRADES=1",
    "a voter is replaced, any restarts": f"{REPLACED} {ANY_RESTARTS}",
    "a fourth voter is added, one restart": "SECOND=15 RESTARTS=1",
    "a voter is replaced and returns": AND_BACK,
    "one voter, three, one, any restarts": f"FIRST=1 SECOND=7 THIRD=1 {ANY_RESTARTS}",
    "three voters, one, three, one restart": "SECOND=1 THIRD=7 RESTARTS=1",
    "a name is reused, any restarts": f"{REUSED_NAME} {ANY_RESTARTS}",
}
SAFE_REVOCATIONS = {"any restarts": ANY_RESTARTS}
SAFE_RESUMPTIONS = {"a deletion, a revocation or a close": ""}

BOUNDS = {
    "CHANGE_UNAPPLIED": REPLACED,
    "ANY_VOTERS": REPLACED,
    "NO_WAIT_AT_CHANGE": REPLACED,
    "NO_GRACE_AT_CHANGE": REPLACED,
    "NO_GRACE_IF_UNSEEN": REPLACED,
    "SNAPSHOT_NO_CHANGE": AND_BACK,
    "SNAPSHOT_UNAPPLIED": AND_BACK,
    "NAMES_ONLY": REUSED_NAME,
    "PATH_BY_LEVEL": "UPGRADES=1",
    "NO_READ_BELOW_LEVEL": "UPGRADES=1 RESTARTS=1",
}
"""What an omission needs to cause a violation, if that is not three voters and one restart."""


def omissions(model):
    """Return the omissions that the model defines, with their numbers."""
    text = (DIRECTORY / f"{model}.pml").read_text()
    return re.findall(r"#define (\w+) \(omit == (\d+)\)", text)


def cases():
    for model, safe, expected in (
        ("renewals", SAFE_RENEWALS, "left>0"),
        ("revocations", SAFE_REVOCATIONS, "calls"),
        ("resumptions", SAFE_RESUMPTIONS, "is_taken"),
    ):
        for name, bounds in safe.items():
            yield Case(model, name, environment=f"{DEFAULTS} {bounds}")
        for rule, number in omissions(model):
            bounds = BOUNDS.get(rule, "RESTARTS=1")
            yield Case(model, rule, expected, environment=f"{DEFAULTS} {bounds} OMIT={number}")
