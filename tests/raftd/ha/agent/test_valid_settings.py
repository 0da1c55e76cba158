"""An agent always has the settings of the last valid file that one of its processes has read."""

import random
from types import SimpleNamespace

import pytest

from raftd.errors import Invalid, NoQuorum
from raftd.ha.agent import valid_settings
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import Margins
from raftd.ha.local import settings
from raftd.ha.local.files import Files, SavedLease

VALID = [b"", b"ttl = 9", b"[check]\ntcp = 80", '\ufeffnotify = "\u00e4\\n."\r\n'.encode()]
INVALID = [b"[check]\nintervall = 1", b"[check", b"\xff", b"stop_time = 13"]


def try_session(ttl_s, reserve_s, timeout_s):
    raise Invalid("too little time") if reserve_s > 10 else NoQuorum("no quorum")


def test_an_invalid_file_never_changes_the_settings(tmp_path, monkeypatch):
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path))
    (tmp_path / "run/raftd-elect").mkdir(parents=True)
    (file := tmp_path / "app.toml").touch(0o600)
    queue = SimpleNamespace(unit="app.service", try_session=try_session)
    files = Files(queue.unit, str(tmp_path))
    files.save_lease(SavedLease(1, None, Margins()), permits=False)
    for content in [VALID[0], *random.Random(0).choices(VALID + INVALID, k=50), INVALID[0]]:
        file.write_bytes(content)
        if content in VALID:
            expected = settings.load(queue.unit)
        else:
            with pytest.raises(Failure, match=r"app\.toml"):
                valid_settings.validate(queue, files, 1)
        assert valid_settings.choose(queue, files, str) == expected
    assert not (tmp_path / "run/raftd-elect/app.service.settings").stat().st_mode & 0o077
    files.retire()
    with pytest.raises(Failure, match="intervall"):
        valid_settings.choose(queue, files, str)


def test_the_last_valid_settings_survive_a_reboot_until_their_file_is_deleted(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path))
    (run := tmp_path / "run/raftd-elect").mkdir(parents=True)
    queue = SimpleNamespace(unit="app.service", try_session=try_session)
    files, file, rng = Files(queue.unit, str(tmp_path)), tmp_path / "app.toml", random.Random(1)
    for content in [None, *rng.choices([None, *VALID, *INVALID], k=60), INVALID[0]]:
        file.unlink(missing_ok=True)
        if content is not None:
            file.touch(0o600)
            file.write_bytes(content)
        if content not in INVALID:
            expected = settings.load(queue.unit)
        valid_settings.persist(queue.unit, files)
        (run / "app.service.settings").unlink(missing_ok=True)  # a reboot
        assert valid_settings.choose(queue, files, str) == expected
        valid_settings.persist(queue.unit, files)
    (run / "app.service.settings").unlink()
    (tmp_path / "etc/raftd/elected/app.service.settings").chmod(0o666)
    with pytest.raises(Failure, match="intervall"):
        valid_settings.choose(queue, files, str)
