"""A repeated `raftctl units add` drops no address or setting without --replace."""

import json
from contextlib import nullcontext

import pytest

from raftctl.commands.ha import units_add
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.local.files import Files
from raftd.ha.provision import adding, effects, own_files, plan, trials
from tests.raftd.ha.provision.setups import apply, ask, elected, running
from tests.raftd.ha.unit_graph import APP, IP, graph
from tests.support import canned

__all__ = ["elected"]
ADDRESS = "--address=192.0.2.10/24"
OPTIONS = {
    "192.0.2.10": ADDRESS,
    "ttl": "--ttl=40",
    "stop_time": "--stop-time=5",
    "fence": "--fence",
    "notify": "--notify=: s3cret",
    "preflight": "--preflight=: s3cret",
    "check.exclusive": "--exclusive",
    "check.grace": "--check-grace=1m",
}
CHECK = "--check-command=: s3cret"


class Accepted(Exception):
    """The command has accepted its plan, and would go on to try it on the host."""


@pytest.fixture
def run(own, monkeypatch):
    """Set app up with all OPTIONS, and return a function that runs a command for it."""

    def accept(_plan):
        raise Accepted

    def run(command, *options):
        given = command.make_context("units", ["app", *options]).params
        command.callback.__wrapped__(NodeConnection(), **given)

    secrets = dict.fromkeys(("notify", "preflight", "command"), ": s3cret")
    times = {"ttl": "40", "stop_time": "5", "grace": "1m"}
    apply(own, ask("app 192.0.2.10/24", fence=True, exclusive=True, **times, **secrets))
    monkeypatch.setattr(
        NodeConnection, "do", lambda _, call: call.answer({"status": canned.healthy()})
    )
    monkeypatch.setattr(own_files, "locked", nullcontext)
    monkeypatch.setattr(adding, "current_graph", lambda *_, **__: running(own))
    monkeypatch.setattr(trials, "try_preflight", accept)
    return run


@pytest.mark.parametrize("omitted", OPTIONS)
def test_add_refuses_to_drop_what_is_omitted(own, run, omitted):
    before = own.found()
    options = [option for name, option in OPTIONS.items() if name != omitted]
    with pytest.raises((Failure, Accepted)) as raised:
        run(units_add.add, CHECK, "--force", *options)
    message = str(raised.value)
    assert f"would drop {omitted}" in message
    assert "`raftctl units set app.service`" in message
    assert "`raftctl units add --replace`" in message
    assert "s3cret" not in message
    assert (raised.value.code, own.found()) == (ExitCode.REFUSED, before)


def test_the_refusal_names_every_loss(run):
    with pytest.raises(
        Failure, match=r"drop 192.0.2.10, stop_time, fence, notify, preflight, check"
    ):
        run(units_add.add, "--ttl=20", "--dry-run")


@pytest.mark.parametrize(
    "command, options",
    [
        (units_add.add, [CHECK, *OPTIONS.values()]),
        (units_add.add, ["--check-tcp=80", *OPTIONS.values(), "--ttl=50"]),
        (units_add.add, [CHECK, *OPTIONS.values(), "--address=192.0.2.11/24"]),
        (units_add.add, ["--replace"]),
        (units_add.set_, ["--no-check", "--remove-address=192.0.2.10"]),
    ],
    ids=["same", "other-values", "further-address", "replace", "set"],
)
def test_a_command_that_drops_nothing_or_is_meant_to_drop_is_accepted(run, command, options):
    with pytest.raises(Accepted):
        run(command, *options)


def test_the_check_of_an_address_can_become_exclusive():
    for path, body in plan.make(ask("192.0.2.10/24", tcp="80"), graph()).writes.items():
        own_files.OwnFiles(IP).write(path, body)
    exclusive = plan.make(ask("192.0.2.10/24", tcp="80", exclusive=True), graph())
    effects.prevent_losses(exclusive)
    assert effects.dropped(exclusive) == ["check.required"]


def test_a_setting_that_the_agent_still_uses_is_protected_unless_its_file_was_edited(own, run):
    Files(APP).save_state("settings", json.dumps({"ttl": "40s", "fence": True}))
    own.settings.unlink()
    with pytest.raises(Failure, match="would drop ttl, fence"):
        run(units_add.add, ADDRESS)
    own.settings.write_text('ttl = "40s"\n')
    with pytest.raises(Accepted):
        run(units_add.add, ADDRESS)
    with pytest.raises(Failure, match=r"would drop 192.0.2.10\. "):
        run(units_add.add)
