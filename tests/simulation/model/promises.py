"""The cases for promises.pml. Each has its own definitions, so each is compiled separately."""

from tests.simulation.model.search import Case

THREE = "LOG=2 TERMS=2 OLD_VOTERS=7 NEW_VOTERS=7"
GROWING = "LOG=2 TERMS=2 OLD_VOTERS=3 NEW_VOTERS=7"
SAFE = {
    "three voters": THREE,
    "a learner becomes the third voter": GROWING,
    "three voters become one": "LOG=2 TERMS=2 OLD_VOTERS=7 NEW_VOTERS=4",
    "a longer log, without reads": "LOG=3 TERMS=2 OLD_VOTERS=7 NEW_VOTERS=4 WITHOUT_READS",
    "three terms": "LOG=1 TERMS=3 OLD_VOTERS=7 NEW_VOTERS=7",
}
STALE_READ = "read_index>=needed"
LOST_ENTRY = "shown_term"
UNSAFE = {
    "NO_READ_RULE": (THREE, STALE_READ),
    "NO_NEW_REPORT": (THREE, STALE_READ),
    "NO_SAVED_IN_REPORT": (THREE, STALE_READ),
    "NO_TERM_OF_WITNESS": (THREE, STALE_READ),
    "NO_SAVE_BEFORE_PROMISE": (THREE, LOST_ENTRY),
    "NO_TERM_OF_ENTRY": (THREE, LOST_ENTRY),
    "NO_MAJORITY_FOR_PROMISE": ("LOG=2 TERMS=2 OLD_VOTERS=4 NEW_VOTERS=4", LOST_ENTRY),
}


def cases():
    for name, definitions in SAFE.items():
        yield Case("promises", name, definitions=definitions)
    for rule, (bounds, expected) in UNSAFE.items():
        yield Case("promises", rule, expected, definitions=f"{bounds} {rule}")
