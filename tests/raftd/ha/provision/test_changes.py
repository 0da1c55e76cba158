"""`raftctl units set` changes only what is given, and `add --replace` names all that it drops."""

import random
import shlex
import subprocess

import pytest

from raftctl.commands.ha.units_add import add
from raftd.ha.base.failure import Failure
from raftd.ha.local import settings
from raftd.ha.provision import effects, existing, plan, request
from raftd.ha.systemd.unit import ip_of
from tests.raftd.ha.provision.setups import (
    apply,
    ask,
    change,
    elected,
    running,
)
from tests.raftd.ha.unit_graph import APP, IP, graph

__all__ = ["elected"]
VALUES = {
    "ttl": ["30s", "45.5s", "default"],
    "stop_time": ["0s", "3s", "default"],
    "fence": [True, False],
    "notify": ["curl -u 'a:s3cret' $x", "--s3cret"],
    "preflight": ["nginx -t", "check --password=s3cret"],
    "http": ["http://localhost/?s3cret&a"],
    "tcp": ["80"],
    "command": [': "s3cret" `ü`'],
    "exclusive": [True, False],
    "grace": ["30s", "600s", "default"],
}
REMOVALS = {
    "no_check": [*settings.KINDS, "exclusive", "grace"],
    "no_notify": ["notify"],
    "no_preflight": ["preflight"],
}
ADDRESSES = ["192.0.2.10/24", "192.0.2.11/24/br-a+b", "2001:db8::10/64"]


def parsed(words):
    given = add.make_context("add", words[3:]).params
    asked = request.for_units(given["words"], given["address"], None, given["name"])
    return request.with_settings(asked, given)


def setup(own):
    values = {k: v for k, v in request.flat(settings.read(APP)).items() if k in VALUES}
    return values | dict.fromkeys(map(ip_of, own.listed(own.drop_in(APP))), True)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 3))]
)
def test_set_changes_only_what_is_given_and_show_repeats_the_result(own, seed):
    dice, expected = random.Random(seed), {}
    for _ in range(40):
        key, before = dice.choice([*VALUES, *ADDRESSES, *REMOVALS]), dict(expected)
        if key in ADDRESSES:
            ip = key.partition("/")[0]
            expected[ip] = ip not in expected
            asked = change([key]) if expected[ip] else change(removed=[ip])
        elif key in VALUES:
            if key in {"exclusive", "grace"} and not expected.keys() & settings.KINDS:
                continue
            expected |= dict.fromkeys(settings.KINDS if key in settings.KINDS else (), False)
            expected[key] = dice.choice(VALUES[key])
            asked = change(**{key: expected[key]})
        else:
            expected |= dict.fromkeys(REMOVALS[key], False)
            asked = change(**{key: True})
        expected = {k: v for k, v in expected.items() if v not in {False, "default"}}
        made, stopped = apply(own, asked)
        assert setup(own) == expected
        assert set(stopped) == before.keys() - expected.keys() - VALUES.keys()
        if "s3cret" in str(expected):
            assert own.settings.stat().st_mode & 0o077 == 0
        again, _ = apply(own, parsed(shlex.split(existing.add_command(APP, made.members))))
        assert (again.writes, again.deletes) == ({}, [])
        lost = {"check" if key in settings.KINDS else key for key in expected}
        bare = plan.make(ask("app"), running(own))
        assert set(effects.dropped(bare)) == lost - {"exclusive", "grace"}


@pytest.mark.system
@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_the_command_that_show_prints_is_printable_and_reaches_a_shell_unchanged(own, shell):
    command = "-a\n\t'b' \"$(c)\" `d` \\c %s !e \x1b[0m1 \u202e ü"
    line = existing.add_command(APP, apply(own, ask("app", notify=command))[0].members)
    assert line.isprintable()
    words = subprocess.check_output([shell, "-c", f"printf '%s\\0' {line}"], text=True)
    assert parsed(words.split("\0")[:-1]).table == {"notify": command}


EDITED = {
    "ttl": "40",
    "stop_time": "9",
    "fence": True,
    "notify": "s3cret",
    "preflight": "s3cret",
    "tcp": "80",
    "grace": "30",
}


@pytest.mark.parametrize(
    "option",
    [
        *({key: value} for key in ("ttl", "stop_time", "grace") for value in ("29", "default")),
        *({key: True} for key in ("exclusive", *REMOVALS)),
        *({key: "81"} for key in ("notify", "preflight", "tcp", "command")),
        {"fence": False},
    ],
    ids=str,
)
def test_set_refuses_an_option_that_contradicts_an_edited_settings_file(own, option):
    apply(own, ask("app", **EDITED))
    own.settings.write_text(own.settings.read_text() + "interval = 7\n")
    made, _ = apply(own, change(**EDITED))
    assert (made.writes, made.settings.check.interval_s) == ({}, 7)
    assert existing.edited_files(APP, running(own), made.members) == [str(own.settings)]
    assert existing.add_command(APP, made.members) == "raftctl units add app"
    with pytest.raises(Failure, match="does not overwrite") as raised:
        apply(own, change(**option))
    assert "s3cret" not in str(raised.value)


def test_set_refuses_if_an_edited_or_deleted_drop_in_would_keep_or_drop_an_address(own):
    apply(own, ask("app 192.0.2.10/24"))
    own.drop_in(APP).write_text(f"[Unit]\nRequires={IP}\n")
    with pytest.raises(Failure, match=r"raftd-units\.conf starts 192\.0\.2\.10"):
        plan.make(change(removed=["192.0.2.10"]), running(own, f"{APP} pulls {IP}"))
    own.drop_in(APP).unlink()
    with pytest.raises(Failure, match="is in use"):
        plan.make(change(ttl="9"), running(own, f"{IP} is active"))
    assert plan.make(change(removed=["192.0.2.10"]), running(own, f"{IP} is active")).former == [IP]
    assert not plan.make(change(ttl="9"), graph()).starts_agent
