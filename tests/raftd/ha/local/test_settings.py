"""Reading and validating the settings file of an elected unit."""

from __future__ import annotations

import random
import re
import tomllib

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import Margins
from raftd.ha.local import settings
from raftd.ha.local.settings import CheckSettings, Settings
from raftd.setting_table import NO_DEFAULT
from tests.support.paths import REPOSITORY

TEN, ELEVEN = (f"raftd-address@192.0.2.{each}-24.service" for each in (10, 11))
SECRET = "Example4711"


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path))

    def load(text, name="app", mode=0o644):
        (tmp_path / f"{name}.toml").write_text(text)
        (tmp_path / f"{name}.toml").chmod(mode)
        return settings.load(f"{name}.service")

    return load


def test_the_settings_file_overrides_the_defaults(load):
    assert settings.load("app.service") == load("") == Settings()
    found = load('ttl = "2500ms"\nstop_time = 0\n[check]\ntcp = 80\ngrace = "2min"')
    assert found == Settings(Margins(2.5, 0), CheckSettings("tcp", "localhost:80", grace_s=120))
    assert load('max_crashes = 0\ncrash_window = "1m"').crashes == (0, 60)
    assert load("\ufefffence = true\r\n") == Settings(Margins(30, fences=True))


@pytest.mark.parametrize(
    "text, units, ttl_s, reserve_s",
    [
        ("", [TEN], 2.4, 0.16),
        ("fence = false\n[check]\ntcp = 80", ["lb.target", TEN, ELEVEN], 2.4, 0.16),
        ('ttl = "1.5s"', [TEN], 1.5, 0.1),
        ('ttl = "15s"', [TEN], 15, 1),
        ("stop_time = 4", [TEN], 15, 5),
        ("fence = true", [TEN], 30, 14),
        ("[check]\ntcp = 80\nexclusive = true", [TEN], 15, 1),
        ("", ["app.service", TEN], 15, 5),
        ("ttl = 3", ["app.service", TEN], 3, 1),
        ("", ["lb.target"], 15, 5),
    ],
)
def test_only_a_set_of_addresses_gets_the_short_default_ttl(load, text, units, ttl_s, reserve_s):
    margins = load(text).margins_for(units)
    assert (margins.ttl_s, margins.term_s) == pytest.approx((ttl_s, reserve_s))


@pytest.mark.parametrize(
    "text, units, expected",
    [
        ('tcp = "192.0.2.100:80"', [TEN], True),
        ('tcp = "192.0.2.10:80"', [TEN], False),
        ("tcp = 80", ["lb.target", "inner.target", TEN, ELEVEN], True),
        ('tcp = "192.0.2.11:80"', ["lb.target", TEN, ELEVEN], False),
        ("tcp = 80", ["lb.target", TEN, "app.service"], False),
        ("tcp = 80", ["lb.target"], False),
        ("tcp = 80\nstandby = false", [TEN], False),
        ("tcp = 80\nstandby = true", ["app.service"], True),
    ],
)
def test_the_check_of_a_set_of_addresses_also_runs_on_standbys(load, text, units, expected):
    assert load(f"[check]\n{text}").check.runs_on_standbys(units) is expected


@pytest.mark.parametrize(
    "text, words",
    [
        ("ttl = ", "Invalid value"),
        ("ttl = 20\nttl = 30", "given twice, in lines 1 and 2"),
        ("ttl\u00a0= 20", "NO-BREAK SPACE"),
        ("fence = true\nttl = 24", "at least 25"),
        ("fence = true\nstop_time = 20", "below ttl"),
        ("[check]\ntcp = 1\nfence = true", "'fence': does not belong in a table; move it above"),
        ("max_crashes = -1", "max_crashes: -1 is out of range; use a number from 0 to 100"),
        ("crash_window = 1", "crash_window: 1 is out of range; use 5 to"),
        ("tll = 3", "'tll': unknown setting; did you mean ttl"),
        ("interval = 3", r"'interval': belongs in the table \[check\]"),
        ('ttl = "1h 5 foo"', "ttl: the value is invalid; use a value such as 90s"),
        ('ttl = "61s"', "ttl: '61s' is out of range; use 1 to 60 seconds"),
        ("ttl = nan", "ttl: nan is out of range; use 1 to 60 seconds"),
        ("ttl = true", "ttl: true is not a duration"),
        ("stop_time = 30", "below ttl"),
        ('check = "true"', "a section"),
        ('[check]\ntcp = 1\ncommand = "true"', "exactly one"),
        ("[check]\ntcp = 65536", "localhost:80"),
        ('[check]\nhttp = "localhost"', "http://localhost/"),
        ("[check]\ntcp = 1\nfailures = 0", "failures: 0 is out of range; use 1 or more"),
        ('[check]\ntcp = 1\nverify = "no"', "verify: 'no' is not a boolean"),
    ],
)
def test_the_error_for_an_invalid_setting_identifies_the_file_and_the_problem(load, text, words):
    with pytest.raises(Failure, match=rf"app\.toml: .*{words}"):
        load(text)


@pytest.mark.parametrize("seed", range(3))
def test_no_error_quotes_a_check_however_the_file_is_damaged(load, seed):
    chance, errors = random.Random(seed), []
    for _ in range(150):
        key = chance.choice((*settings.CHECK, *settings.TOP, *["http", "command"] * 5))
        value = chance.choice(("http://a:{}@b/", "ftp://b/?key={}", "db -p{} x")).format(SECRET)
        text = chance.choice(("", "[check]\n", "[check]\ntcp = 1\n")) + f'{key} = "{value}"\n'
        for _ in range(chance.randrange(3)):
            at = chance.randrange(len(text))
            text = text[:at] + chance.choice(("", text, *'"\n\\=[\u201c')) + text[at + 1 :]
        try:
            load(text)
        except Failure as failure:
            errors.append(str(failure))
    assert len(errors) > 100
    assert [each for each in errors if SECRET in each] == []


def test_the_reference_has_every_setting_with_its_default():
    page = (REPOSITORY / "docs/reference/unit-file.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \|([^|]*)\|", page, re.MULTILINE)
    assert sorted(name for name, _ in rows) == sorted(settings.ALL)
    for name, cell in rows:
        setting = settings.ALL[name]
        if exact := re.fullmatch(r" `(.+)` ", cell):
            assert setting.check(tomllib.loads(f"value = {exact[1]}")["value"]) == setting.default
        else:  # The cell is empty, or describes a default that depends on the set.
            assert setting.default in (NO_DEFAULT, "")


def test_a_settings_file_that_other_users_can_write_is_refused(load):
    with pytest.raises(Failure, match="writable by non-root users"):
        load('[check]\ncommand = "true"', mode=0o664)
