"""Nodes of this release and of 0.7.0 understand each other's agents, and never show a false OK.

Both sides use their real decoders and rules.
"""

import json
import os
import random
import subprocess
import sys

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.local import settings_review
from raftd.ha.local.admission import Verdict
from raftd.ha.systemd.storage import Storage
from raftd.ha.systemd.unit import Unit
from raftd.workloads import agents
from raftd.workloads.fact_codes import CODES, AgentFact, Code
from tests.compatibility.upgrade.history import V0_7_0
from tests.compatibility.upgrade.releases import CURRENT, source

pytestmark = pytest.mark.system

UNITS = ("app.service", "machine-app.slice")
NAMES = ["a.service", "its set has grown", 'a"b\\c', "caf\N{EURO SIGN}", "not-utf-8-\udcff"]
ENCODE = """
import json, sys
from raftd.workloads import agents

reports = [agents.Report(**fields) for fields in json.load(sys.stdin)]
print(json.dumps([agents.encode(report) for report in reports]))
"""
DIAGNOSE = """
import json, sys
from types import SimpleNamespace
from raftd.api.diagnosis import disk_users, service_setup, services
from raftd.api.diagnosis.service_facts import ServiceFacts
from raftd.workloads import agents
from raftd.workloads.condition import Condition, Service
from raftd.workloads.services import Candidate

def diagnose(value):
    service = Service([Candidate("n1", 1, "runs", 0)], {1: agents.decode(value)})
    known = {
        "unit": "app.service",
        "service": service,
        "record": SimpleNamespace(data_node=""),
        "condition": Condition.RUNS,
        "standbys": [],
        "status": SimpleNamespace(members=["n1"]),
        "now_ms": 0,
    }
    facts = ServiceFacts(*(known[name] for name in ServiceFacts._fields))
    findings = [*services.findings(facts), *service_setup.findings(facts)]
    findings += disk_users.findings(facts, ["shop"])
    return {each.code: {"cause": each.cause, "never_muted": each.never_muted} for each in findings}

print(json.dumps([diagnose(value) for value in json.load(sys.stdin)]))
"""


def run(release, program, values):
    output = subprocess.check_output(
        [sys.executable, "-P", "-c", program],
        input=json.dumps(values),
        env=os.environ | {"PYTHONPATH": str(source(release))},
        text=True,
        timeout=120,
    )
    return json.loads(output)


def fact_about(name, code):
    """Return a fact that contains a user's text. The dangerous facts have their real wording."""
    text = f"{code} of {name}"
    if code == Code.SHARED_HELPER:
        (text,) = Storage(shared={name: "db.service"}).warnings
    elif code == Code.SET_REFUSED:
        return Verdict([], Failure(name, ExitCode.REFUSED)).warning
    elif code == Code.UNIT_FILE_DELETED:
        text = settings_review.deleted_file([Unit(path=f"/etc/raftd-missing/{name}")])
    elif code == Code.SET_INCOMPLETE:  # test_election_reports.py checks the agent's wording
        text = f"its set has grown, and does not run whole until `systemctl start {name}`"
    return AgentFact(code, text)


def random_facts(dice):
    codes = [code for code in CODES if code != Code.UNCODED]
    chosen = dice.sample(codes, dice.randrange(5))
    return tuple(fact_about(dice.choice(NAMES), code) for code in chosen)


def test_a_node_of_0_7_0_shows_each_fact_and_mutes_no_danger():
    dice = random.Random(1)
    cases = [random_facts(dice) for _ in range(500)]
    healthy = agents.Report(agents.RUNNING, UNITS, disks=("shop",))
    values = [agents.encode(healthy._replace(facts=facts)) for facts in cases]
    for facts, findings in zip(cases, run(V0_7_0, DIAGNOSE, values), strict=True):
        assert findings.keys() == {fact.kind.finding for fact in facts}
        for fact in facts:
            finding = findings[fact.kind.finding]
            assert fact.text in finding["cause"]
            assert finding["never_muted"] or fact.kind.can_be_muted


def test_a_node_shows_each_warning_of_an_agent_of_0_7_0_and_mutes_none_about_its_setup():
    dice = random.Random(2)

    def texts(most):
        return [fact.text for fact in random_facts(dice)[:most]]

    healthy = {"phase": agents.RUNNING, "units": UNITS, "kills_slices": True, "checks_disks": True}
    cases = []
    for _ in range(500):
        warnings = {
            "settings": "".join(texts(dice.randrange(2))),
            "warnings": texts(dice.randrange(3)),
            "unprotected": texts(dice.randrange(3)),
            "notify_failure": "".join(texts(dice.randrange(2))),
            "disks": ["shop"] if dice.random() < 0.9 else [],
        }
        cases.append(healthy | warnings)
    values = run(V0_7_0, ENCODE, cases)
    earlier = run(V0_7_0, DIAGNOSE, values)
    current = run(CURRENT, DIAGNOSE, values)
    for fields, before, findings in zip(cases, earlier, current, strict=True):
        assert findings.keys() == before.keys()
        if setup := findings.pop("service-setup", None):
            assert setup["never_muted"]
            assert all(text in setup["cause"] for text in [fields["settings"], *fields["warnings"]])
        for code in findings.keys() - {"replica-setup"}:
            assert findings[code] == before[code]
