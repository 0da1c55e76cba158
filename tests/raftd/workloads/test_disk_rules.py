"""The real disk rules, checked in all states of a model of DRBD, with a mutation for each rule."""

import ast
import inspect

import pytest

from raftd.workloads import disk_rules as rules
from tests.raftd.workloads.drbd_model import GAPS, Model, Violation

pytestmark = pytest.mark.long

UNSAFE = "^(serves stale data|split-brain|overwrites the current copy)"
MUTATIONS = {
    # The name of a definition in disk_rules, a piece of its source, and the replacement.
    "an unlisted host counts as current": ("is_current", "listing.me and ", ""),
    "a consistent disk counts as current": ("is_current", "is_good", "has_data"),
    "the handler ignores the list": ("fence_peer", "is_current(listing, view)", "True"),
    "the handler does not write": ("fence_peer", "GO_ALONE", "ALLOW"),
    "an unchanged list is not written": (
        *("fence_peer", "GO_ALONE"),
        "(GO_ALONE if listing.peer else ALLOW)",
    ),
    "a resync source does not go alone": ("before_resync", "GO_ALONE", "ALLOW"),
    "an unlisted primary may resync": ("before_resync", "view.primary", "False"),
    "a promotion ignores the list": ("before_promotion", "not is_current(listing, view)", "False"),
    "a promotion does not go alone": ("before_promotion", "GO_ALONE", "ALLOW"),
    "a promotion checks once": ("after_promotion", "before_promotion(listing, view)", "ALLOW"),
    "the resync target lists itself": ("relist", "listing.me and ", ""),
    "a diskless host stays connectable": ("repair", "Repair.TAKE_DOWN", "None"),
    "I/O resumes before the kill": ("ABANDONING", "'kill', ", ""),
    "I/O resumes with the disk attached": ("ABANDONING", "'detach', ", ""),
    "a restore interrupts a promotion": ("after_promotion", "was_missing and ", ""),
    "a restored list lets the handler go on": (
        *("is_current", "listing.me"),
        "(listing.me or not listing.exists)",
    ),
}
FAULTS = {
    "a consistent disk counts as current": "crash",
    "a promotion checks once": "link disk",
    "a restore interrupts a promotion": "link restore",
    "a restored list lets the handler go on": "link restore",
}
"""Each mutation is searched only with the faults that reveal it, which is much faster."""


def mutate(monkeypatch, name, old, new):
    sources = map(ast.unparse, ast.parse(inspect.getsource(rules)).body)
    (source,) = (each for each in sources if each.startswith((f"def {name}(", f"{name} =")))
    assert source.count(old) == 1, "the rule has changed: update its mutation"
    defined = {}
    exec(source.replace(old, new), vars(rules), defined)
    monkeypatch.setattr(rules, name, defined[name])


@pytest.mark.parametrize("more", ["", "restore"])
def test_no_write_is_lost_and_every_state_can_recover(more):
    assert Model(f"link crash disk leave {more}").search() > 100_000


@pytest.mark.parametrize("name", MUTATIONS)
def test_each_rule_is_needed_for_safety(monkeypatch, name):
    mutate(monkeypatch, *MUTATIONS[name])
    with pytest.raises(Violation, match=UNSAFE):
        Model(FAULTS.get(name, "link leave")).search()


def test_an_empty_list_would_never_recover(monkeypatch):
    mutate(monkeypatch, "relist", "(wanted.me or wanted.peer)", "True")
    with pytest.raises(Violation, match=r"^never recovers"):
        Model("disk").search()


@pytest.mark.parametrize("gap", GAPS)
def test_each_documented_limitation_is_real(gap):
    with pytest.raises(Violation, match=UNSAFE):
        Model(gap=gap).search()
