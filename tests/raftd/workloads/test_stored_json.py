"""An invalid field of a record costs only itself, and no value makes a decoder fail."""

import json
import random
from contextlib import suppress

import pytest

from raftd.workloads import agents, disks, jobs, mutes, preferences, reboots, services, set_records
from raftd.workloads.fact_codes import CODES, AgentFact, Code
from raftd.workloads.finding_codes import kind_of

GARBAGE = [None, True, -1, 2**70, 1.5, float("nan"), "", "\udcff", [], [1], [[]], ["a", 1], {}]
DANGER = AgentFact(Code.SET_REFUSED, "the agent's next start will be refused: /etc/\udcff")
REPORT = agents.Report(agents.RUNNING, ("a",), facts=(DANGER,), conflicts=(("ip", "mac"),))
DISK = disks.Record("1", "/srv", ("a", "b"), ("ip1", "ip2"), 7000, "secret", current=("a",))
RECORDS = [
    (agents.encode(REPORT), agents.decode),
    (disks.encode(DISK), disks.decode_record),
    (
        disks.encode(disks.Report()),
        lambda value: disks.decode_all({"d": disks.encode(DISK)}, {"d/a": value})["d"].state("a"),
    ),
    (preferences.encode(preferences.Preference()), preferences.decode),
    (services.encode(services.Move()), lambda value: services.decode(services.Move(), value)),
    (json.dumps(set_records.Needs()._asdict()), set_records.decode_needs),
    ('{"until_ms": 0}', lambda value: mutes.decode_all({"disk-low": value})),
]
RUN = jobs.Run("id", "a", 1000, 5, 7, 9, "failed", period_began_ms=4, next_ms=8, is_extra=True)
TURN = reboots.Turn("a", "boot", True, 5, 7, ("ssh.service",), ("ssh.service",))


def damaged(value):
    """Yield values in which some fields are garbage, or have unknown names."""
    dice = random.Random(1)
    fields = json.loads(value)
    for _ in range(200):
        names = dice.sample([*fields, "later", "\udcff"], 2)
        yield json.dumps(fields | {name: dice.choice(GARBAGE) for name in names})
    yield from map(json.dumps, GARBAGE)
    yield from (value[:-1], "[" * 5000, "9" * 5000)


@pytest.mark.parametrize(("value", "decode"), RECORDS, ids=range(len(RECORDS)))
def test_no_value_makes_a_decoder_fail(value, decode):
    for garbage in damaged(value):
        decode(garbage)


def test_a_run_or_a_turn_is_either_read_or_rejected_as_invalid():
    assert jobs.read(jobs.encode(RUN), "b", 100, 7) == RUN
    assert reboots.read(reboots.encode(TURN), 100, 7) == TURN
    for garbage in damaged(jobs.encode(RUN).decode()):
        with suppress(ValueError):
            jobs.is_overdue(jobs.read(garbage.encode(), "b", 100, 7), 0)
    for garbage in damaged(reboots.encode(TURN).decode()):
        with suppress(ValueError):
            reboots.is_overdue(reboots.read(garbage.encode(), 100, 7), 0)


@pytest.mark.parametrize("name", sorted(set(agents.Report._fields) - {"facts"}))
def test_an_invalid_field_of_a_report_costs_only_itself(name):
    stored = json.loads(agents.encode(REPORT)) | {name: [[None]], "later": 1}
    expected = REPORT._replace(**{name: agents.Report._field_defaults[name]})
    assert agents.decode(json.dumps(stored)) == expected


def test_a_report_with_invalid_facts_keeps_their_texts():
    stored = json.loads(agents.encode(REPORT)) | {"facts": [[*DANGER, "a later field"]]}
    assert agents.decode(json.dumps(stored)).facts == (AgentFact(Code.UNCODED, DANGER.text),)


def test_a_harmless_warning_does_not_displace_a_dangerous_one():
    harmless = AgentFact(Code.SETTINGS_NOT_IN_USE, "app.toml has changed")
    for facts in ((DANGER, harmless), (harmless, DANGER)):
        stored = json.loads(agents.encode(agents.Report(facts=facts)))
        assert (stored["settings"], stored["warnings"]) == (DANGER.text, [harmless.text])


def test_each_fact_code_belongs_to_a_finding():
    assert CODES.keys() == set(Code)
    assert all(kind_of(kind.finding).can_be_muted for kind in CODES.values())
