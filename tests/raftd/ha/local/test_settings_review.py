"""Valid settings that weaken a check, and settings that differ between hosts."""

import tomllib

import pytest

from raftd.ha.local import settings, settings_review
from raftd.ha.local.settings import CheckSettings
from raftd.ha.systemd.unit import Unit
from raftd.workloads.agents import Report, differences
from tests.raftd.ha.unit_graph import IP

TCP = "[check]\ntcp = 80\n"
CHANGES = [
    *("ttl = 9", "stop_time = 3", "fence = true", "max_crashes = 1", "crash_window = 9"),
    *("notify_timeout = 1", "check.interval = 9", "check.timeout = 9", "check.failures = 9"),
    *("check.successes = 9", "check.grace = 9", "check.standby = false", "check.verify = false"),
    *("check.exclusive = true", "check.required = false"),
]


def report(text):
    chosen = settings.from_table(tomllib.loads(text))
    return Report(in_effect=settings_review.in_effect(chosen, [IP]))


def test_every_setting_is_compared_except_the_targets():
    base = 'notify = "secret"\npreflight = "secret"\ncheck.http = "https://secret/"\n'
    names = {each.split()[0].removeprefix("check.") for each in CHANGES}
    targets = {"notify", "preflight", "command", "tcp", "http"}
    assert settings.ALL.keys() - names == targets
    assert [each for each in CHANGES if not differences(report(base), report(base + each))] == []
    assert report(base) == report(base.replace("secret", "other"))
    assert differences(report(TCP), report("")) == ["has check = none instead of tcp"]
    assert differences(report('preflight = "a"'), report("")) == [
        "has preflight = none instead of command"
    ]
    assert report(TCP) == report(f'ttl = "2400ms"\n{TCP}interval = 2\nstandby = true')
    assert differences(report(TCP), Report()) == differences(Report(), report(TCP)) == []


def test_a_check_cannot_be_both_optional_and_exclusive():
    with pytest.raises(ValueError, match="remove one of them"):
        report(f"{TCP}required = false\nexclusive = true")


def test_unused_and_misnamed_settings_files_are_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path))
    for name in ("a.toml", "a.toml~", ".#a.toml", "a.sh", "b.toml", "b.service.toml", "c.conf"):
        (tmp_path / name).touch()
    (tmp_path / "d.toml").symlink_to("gone")
    assert settings_review.unused_files(["a.service", "b.service"]) == ("d.toml",)
    assert [each for each in "abcde" if settings_review.ignored_file(f"{each}.service")] == [*"bcd"]


@pytest.mark.parametrize(
    ("names", "more", "warns"),
    [
        ([IP], {}, False),
        ([IP, "job.service"], {}, True),
        ([IP, "app.service"], {}, True),
        ([IP, "job.service"], {"standby": False}, False),
        (["lb.target", IP, "job.service"], {}, True),
        (["lb.target", IP, "app.service"], {}, False),
        (["lb.target", IP, "app.service"], {"required": False}, True),
        (["job.service", IP], {}, False),
    ],
)
def test_a_unit_that_keeps_the_check_of_an_address_off_standbys_causes_a_warning(
    names, more, warns
):
    units = {name: Unit(is_oneshot=name == "job.service") for name in names}
    check = CheckSettings("tcp", "localhost:80", **more)
    assert bool(settings_review.skipped_standbys(check, names[0], units)) == warns


@pytest.mark.parametrize(
    "command",
    [
        "pgrep -f nginx",
        "/usr/bin/pgrep --full '[n]ginx' >/dev/null 2>&1",
        "pgrep -af nginx",
        "pgrep -fx nginx",
        "pgrep 'nginx|haproxy' -f",
        "true&&pgrep -u $(id -u www) -f python3",
        'test "$(pgrep -fc nginx)" -gt 0',
        "bash -c 'pgrep -f haproxy; exit'",
        "pgrep -x nginx && pgrep \\\n  -f worker",
        "pgrep -f '",
    ],
)
def test_any_pgrep_of_full_command_lines_causes_a_warning(command):
    assert "Use `pgrep -x NAME`" in settings_review.full_pgrep(CheckSettings("command", command))


@pytest.mark.parametrize(
    "command",
    [
        "pgrep nginx",
        "pgrep -x php-fpm",
        "pgrep -F /run/nginx.pid",
        "pgrep -uftp vsftpd",
        "pgrep -x 'a -f'",
        "pgrep -x nginx && curl -f localhost",
        "pgrep -x nginx\ntest -f /run/ready",
        "test -f /run/ready; pgrep '",
    ],
)
def test_other_uses_of_pgrep_cause_no_warning(command):
    assert not settings_review.full_pgrep(CheckSettings("command", command))
