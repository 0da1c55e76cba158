"""A status has one finding for each code and subject, which combines all of their causes."""

import random

import pytest
from msgspec.structs import replace

from raftd.findings import CRITICAL, WARNING, Finding, finding, ordered


def random_cause(dice):
    number = dice.randrange(6)
    cause = finding(
        dice.choice(["replica-stale", "service-no-standby"]),
        dice.choice(["shop", "mail"]),
        f"cause {number}",
        f"command {number % 3}",
        involved=[dice.choice("abc")],
        never_muted=dice.random() < 0.2,
    )
    if dice.random() < 0.1:
        return replace(cause, severity=CRITICAL, never_muted=True)
    return replace(cause, muted=not cause.never_muted and dice.random() < 0.7)


def test_joining_loses_no_cause_command_or_restriction():
    dice = random.Random(1)
    for _ in range(300):
        causes = [random_cause(dice) for _ in range(dice.randrange(12))]
        groups = {}
        for cause in causes:
            groups.setdefault((cause.code, cause.subject), []).append(cause)
        findings = ordered(causes, "a")
        assert ordered(findings, "a") == findings
        for joined in findings:
            group = groups.pop((joined.code, joined.subject))
            assert joined.blocks_reboot == any("a" in cause.involved for cause in group)
            assert joined.muted == all(cause.muted for cause in group)
            assert joined.never_muted == any(cause.never_muted for cause in group)
            assert (joined.severity == WARNING) == all(cause.severity == WARNING for cause in group)
            for cause in group:
                assert joined.cause.count(cause.cause) == 1
                assert cause.command == joined.command or cause.command in joined.cause
        assert not groups


@pytest.mark.parametrize(
    ("code", "blocked"),
    [
        ("disk-low", ""),
        ("port-waiting", "abc"),
        ("link-blocked", "ab"),
        ("replica-stale", "b"),  # a disk may have the name of a member
        ("reboot-stuck", "bc"),
    ],
)
def test_the_code_decides_which_hosts_must_not_reboot(code, blocked):
    cause = finding(code, "a", "cause", "command", involved=["b"])
    assert [node for node in "abc" if ordered([cause], node)[0].blocks_reboot] == list(blocked)


def test_the_unknown_codes_of_a_later_release_are_all_kept():
    blocking = Finding("later-one", WARNING, "a", "cause", "command", blocks_reboot=True)
    other = Finding("later-two", WARNING, "a", "cause", "command")
    kept = {listed.code: listed.blocks_reboot for listed in ordered([blocking, other], "b")}
    assert kept == {"later-one": True, "later-two": False}
