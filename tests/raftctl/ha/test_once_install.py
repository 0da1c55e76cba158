"""`raftctl once --install` and `--uninstall` are idempotent, and report what they change."""

import json

import pytest

from raftctl.commands.ha import once_needs
from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.programs import ProgramFailed
from raftd.ha.local import files
from raftd.workloads import keys
from tests.raftctl.ha.job_store import CLAIM, clock, store

__all__ = ["clock", "store"]

INSTALL = ("once", "--install", "backup", "--every", "20h")
UNINSTALL = ("once", "--uninstall", "backup")


class Systemd:
    """Answers the queries about one service, and counts the reloads."""

    def __init__(self, file):
        self.file = file
        self.loaded = None
        self.reloads = 0
        self.can_reload = True

    def on_disk(self):
        return self.file.read_text() if self.file.exists() else None

    def run(self, *words, **_):
        if "--property=NeedDaemonReload" in words:
            return f"NeedDaemonReload={'no' if self.loaded == self.on_disk() else 'yes'}\n"
        if "daemon-reload" in words:
            if not self.can_reload:
                raise ProgramFailed("systemctl failed")
            self.loaded = self.on_disk()
            self.reloads += 1
        return "LoadState=loaded\n"


@pytest.fixture
def systemd(store, monkeypatch, tmp_path):
    systemd = Systemd(tmp_path / "backup.service.d" / "once.conf")
    monkeypatch.setattr(programs, "run", systemd.run)
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    return systemd


@pytest.fixture
def changed(raftctl):
    def run(*words):
        done = raftctl(*words, "-o", "json")
        assert (done.code, done.err) == (0, "")
        result = json.loads(done.text)
        assert result["dry_run"] == ("--dry-run" in words)
        return result["changed"]

    return run


def test_a_second_install_neither_writes_nor_reloads(raftctl, systemd, changed):
    assert changed(*INSTALL) is True
    written_ns = systemd.file.stat().st_mtime_ns
    assert changed(*INSTALL) is False
    assert f"{systemd.file}  unchanged" in raftctl(*INSTALL).text
    assert (systemd.reloads, systemd.file.stat().st_mtime_ns) == (1, written_ns)
    assert changed(*INSTALL, "--retry", "1") is True
    assert "--retry 1" in systemd.loaded


def test_an_install_through_a_lagging_node_restores_the_record_of_its_host(store, systemd, changed):
    changed(*INSTALL)
    (key,) = store.values(keys.JOB_HOSTS)
    store.fall_behind()
    store.set(key, None)
    changed(*INSTALL)
    assert list(store.values(keys.JOB_HOSTS)) == [key]


def test_an_install_whose_reload_failed_is_completed_by_the_next_one(raftctl, systemd, changed):
    systemd.can_reload = False
    assert raftctl(*INSTALL).code == 1
    systemd.can_reload = True
    assert changed(*INSTALL) is True
    assert "once backup" in systemd.loaded


def test_a_missing_drop_in_is_an_error_only_without_if_installed(raftctl, systemd, changed):
    raftctl(*INSTALL)
    assert changed(*UNINSTALL, "--if-installed") is True
    assert changed(*UNINSTALL, "--if-installed") is False
    assert raftctl(*UNINSTALL).code == ExitCode.NOT_FOUND
    assert (systemd.reloads, systemd.loaded) == (2, None)


def test_a_dry_run_reports_a_change_but_makes_none(raftctl, store, systemd, changed):
    assert changed(*INSTALL, "--dry-run") is True
    assert (systemd.reloads, systemd.file.parent.exists()) == (0, False)
    raftctl(*INSTALL)
    raftctl(*CLAIM)
    assert changed(*INSTALL, "--dry-run") is False
    assert changed(*UNINSTALL, "--dry-run") is True
    assert (systemd.reloads, systemd.file.exists(), len(store.changes)) == (1, True, 1)


def test_install_keeps_overdue_and_shows_a_safe_test(raftctl, systemd):
    done = raftctl(*INSTALL, "--overdue", "96h", "--node", "node1")
    assert "once backup --every 20h --overdue 4d ||" in systemd.loaded
    test = "raftctl --node=node1 jobs backup --rerun && systemctl start backup.service"
    assert done.text.splitlines()[-1].strip() == test
    assert "`systemctl start backup.service`" in raftctl("jobs", "backup", "--rerun").text
    assert "systemctl" not in raftctl("jobs", "other", "--rerun").text


@pytest.mark.parametrize("option", ["--dry-run", "--if-installed"])
def test_an_option_for_drop_ins_claims_no_run(raftctl, store, option):
    done = raftctl(*CLAIM, option)
    assert (done.code, store.changes) == (ExitCode.CANNOT_TELL, ())
    assert f"Use {option} only with" in done.err


@pytest.fixture
def beside_a_set(systemd, monkeypatch, tmp_path):
    """The settings of the job's service, on a host where shop.service and its mount are elected."""
    saved = tmp_path / "etc/raftd/elected"
    saved.mkdir(parents=True)
    (saved / "shop.service.hold").touch()
    (saved / "shop.service.set").write_text("shop.service elected 1 \nsrv-shop.mount mount 1 \n")
    settings = ["LoadState=loaded", "ActiveState=inactive"]
    for module in (programs, once_needs):
        monkeypatch.setattr(module, "run", lambda *_, **__: "\n".join(settings))
    return settings


@pytest.mark.parametrize(
    ("lines", "is_refused"),
    [
        (["Requires=shop.service"], True),
        (["After=network.target shop.service"], True),
        (["Requires=srv-shop.mount"], True),
        (["ExecStart={ argv[]=tar czf /backup/shop.tgz /srv/shop/db ; }"], True),
        (["WorkingDirectory=/srv/shop"], True),
        (["Requires=shop.service", "ExecCondition=+/usr/bin/raftctl once a --every 1d"], True),
        (["Requires=shop.service", "ExecCondition="], True),
        (["Requires=shop.service", "PartOf=shop.service"], False),
        (["Requires=shop.service", "ExecCondition=systemctl is-active shop"], False),
        (["WorkingDirectory=/srv/shop", "ConditionPathIsMountPoint=/srv/shop"], False),
        (["ExecStart={ argv[]=cp /srv/shop-old /backup/srv/shop ; }"], False),
    ],
)
def test_a_job_that_needs_an_elected_service_is_refused(
    raftctl, systemd, beside_a_set, lines, is_refused
):
    beside_a_set += lines
    done = raftctl(*INSTALL)
    assert done.code == (ExitCode.REFUSED if is_refused else 0)
    assert ("add PartOf=shop.service" in done.err) == is_refused
    assert systemd.file.exists() != is_refused


def test_an_install_that_changes_nothing_only_warns(raftctl, beside_a_set):
    raftctl(*INSTALL)
    beside_a_set.append("Requires=shop.service")
    done = raftctl(*INSTALL)
    assert (done.code, "warning: backup.service depends on shop.service" in done.err) == (0, True)
