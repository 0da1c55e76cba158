"""Durations and sizes, by themselves and as settings."""

import shutil
import subprocess
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.config.config import TABLES
from raftd.quantities import duration_s, size_bytes
from raftd.setting_table import InvalidSetting

AS_SYSTEMD = {
    "90": 90,
    "1.5h": 5400,
    "1h30m": 5400,
    "1h 30min": 5400,
    "2hours": 7200,
    "1day": 86_400,
    "1w": 604_800,
    " 2 h ": 7200,
    "1.1h": 3960,
    ".5s": 0.5,
    "55s500ms": 55.5,
    "0": 0,
    "1h 30": 3630,
    "1M": 2_629_800,
    "1y 12month": 63_115_200,
    "+5s": 5,
    "250\u00b5s": 0.00025,
}
MORE = {"2H": 7200, "5 Mins": 300, "1\u00a0day": 86_400}


def test_durations_are_parsed():
    assert {text: duration_s(text) for text in AS_SYSTEMD | MORE} == AS_SYSTEMD | MORE


@pytest.mark.system
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_parses_durations_the_same_way():
    lines = subprocess.check_output(["systemd-analyze", "timespan", *AS_SYSTEMD], text=True)
    found = [int(line.split()[1]) / 1e6 for line in lines.splitlines() if "s: " in line]
    assert found == [duration_s(text) for text in AS_SYSTEMD]


@pytest.mark.parametrize(
    "text", ["", "h", "-1s", "1,5h", "1 000", "1.2.3s", "1:30", "5x", "nan", "1H30M", "9" * 400]
)
def test_an_invalid_duration_is_refused_with_advice(text):
    with pytest.raises(ValueError, match="; use "):
        duration_s(text)


def test_sizes_are_parsed():
    sizes = {"4096": 4096, "64MiB": 64 << 20, "64 m": 64 << 20, "1.5Gi": 3 << 29, "2kB": 2000}
    assert {text: size_bytes(text) for text in sizes} == sizes


@pytest.mark.parametrize("text", ["", "MiB", "-1", "65.536", "1,5G", "1 000", "5s", "9" * 400])
def test_an_invalid_size_is_refused(text):
    with pytest.raises(ValueError, match="is not a size"):
        size_bytes(text)


@given(st.text("0123456789 .+-hmMinsGB\n\u00b2\u0663"))
def test_any_text_is_read_or_refused(text):
    for read in (duration_s, size_bytes):
        with suppress(ValueError):
            assert read(text) >= 0


def test_settings_take_units():
    limits = TABLES["limits"]
    assert limits["history_bytes"].check("64MiB") == 64 << 20
    assert [limits["history_days"].check(each) for each in ("2w", "14", 14)] == [14, 14, 14]
    assert TABLES[""]["election_timeout_ms"].check(["700", "1.1s"]) == (700, 1100)
    with pytest.raises(InvalidSetting, match=r"'36h' is 1\.5 days; use a whole number"):
        limits["history_days"].check("36h")
    with pytest.raises(InvalidSetting, match="'1GiB' is out of range"):
        limits["entry_bytes"].check("1GiB")
