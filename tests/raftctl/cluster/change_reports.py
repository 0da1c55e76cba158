"""`report`: a node's response to a membership change."""

from typing import Any


def report(**fields: Any) -> dict[str, Any]:
    before = {
        "voters": ["node1", "node2", "node3"],
        "learners": [],
        "quorum": 2,
        "tolerates": 1,
        "answering": ["node1", "node2", "node3"],
        "may_fail": 1,
    }
    after = before | {
        "voters": ["node1", "node2"],
        "answering": ["node1", "node2"],
        "tolerates": 0,
        "may_fail": 0,
    }
    nothing = {"refused": None, "index": None, "configuration_file": None}
    told: dict[str, Any] = {
        "before": before,
        "after": after,
        "forcible": False,
        "already": False,
        "warnings": [],
        **nothing,
    }
    return {"report": told | fields}
