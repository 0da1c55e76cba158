"""`QueueStatus` must classify every text as the agents of earlier releases do."""

import random

from raftd.workloads.status import QueueStatus

STORED = {
    "WAITS": "waits",
    "RUNS": "runs",
    "AILING": "runs, but its check fails",
    "UNFIT": "its check fails",
    "STOPPED": "waits, because the set is stopped",
    "HELD": "is held",
    "HELD_STOPPED": "is held, and stopped",
    "HELD_SILENT": "is held, and its agent is silent",
    "CANNOT_START": "is broken: cannot start: ",
    "BROKEN": "is broken: ",
    "BLOCKED": "waits for ",
    "STUCK": "cannot stop ",
    "PART": "is part of ",
    "FAILED": "",
}


def test_the_stored_texts_never_change():
    assert {each.name: each.value for each in QueueStatus} == STORED
    for each in QueueStatus:
        assert QueueStatus.of(each + "x" * each.endswith(" ")) is each


def test_any_text_is_classified_as_an_agent_of_0_3_classifies_it():
    chance = random.Random(1)
    parts = [*STORED.values(), "has failed", "x", " "]
    for _ in range(3000):
        text = "".join(chance.choices(parts, k=chance.randrange(3)))
        text = text[: chance.choice((None, None, chance.randrange(30)))]
        status = QueueStatus.of(text)
        has_failed = text != "runs" and not text.startswith(("waits", "is held", "is part of "))
        assert status.has_failed == has_failed, text
        assert status.works == (not has_failed and not text.startswith("is part of ")), text
        assert status.is_held == text.startswith("is held"), text
        assert (status in {QueueStatus.BROKEN, QueueStatus.CANNOT_START}) == text.startswith(
            "is broken: "
        )
