"""The systemd generator and `Files` together form the start guard."""

import re
import subprocess
from pathlib import Path

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.local.files import Files, SavedLease
from raftd.ha.systemd.storage import HELPER, Storage
from raftd.ha.systemd.unit_set import SetUnit
from tests.support.paths import REPOSITORY

UNITS = ("app.service", "data.mount")
FSCK = r"systemd-fsck@dev-disk-by\x2dlabel-data.service"


def generate(top):
    generator = top / "raftd-elect-generator"
    source = (REPOSITORY / "packaging" / generator.name).read_text()
    generator.write_text(re.sub(r"/(etc|run)/", r"\1/", source))
    # The temporary directory may be mounted with noexec.
    arguments = [generator.name, generator, "units", "early"]
    subprocess.run(arguments, executable="/bin/sh", cwd=top, check=True)


@pytest.mark.parametrize("other", ["override", "zz-primary", "~", "~~z", "über"])
def test_the_claim_of_a_job_follows_its_other_conditions(tmp_path, other):
    directory = tmp_path / r"etc/systemd/system/a\x2db.service.d"
    directory.mkdir(parents=True)
    for name in ("raftd-once.conf", f"{other}.conf"):
        (directory / name).touch()
    generate(tmp_path)
    links = {path.name: str(path.readlink()) for path in tmp_path.glob("early/*/*")}
    assert links.pop("raftd-once.conf") == "/dev/null"
    ((name, target),) = links.items()
    assert name.encode() > f"{other}.conf".encode()
    assert tmp_path / target == directory / "raftd-once.conf"


def test_each_unit_of_a_set_can_start_only_while_the_agent_permits_it(tmp_path):
    for directory in ("run/raftd-elect", "etc/raftd/elected"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "run/raftd-elect/app.service.agent").touch()
    (tmp_path / "etc/raftd/elected/app.service.set").write_text("\n".join(UNITS) + "\n")
    files = Files(UNITS[0], str(tmp_path))
    files.save_storage(Storage([SetUnit(FSCK, HELPER, group="/fsck")]))
    generate(tmp_path)

    def can_start(unit):
        drop_ins = "".join(map(Path.read_text, tmp_path.glob(f"units/{unit}.d/*.conf")))
        conditions = re.findall(r"(?m)^ConditionFileNotEmpty=(.+)", drop_ins)
        return all((tmp_path / each).read_bytes() for each in conditions)

    def cancels_restarts():
        guard = (tmp_path / "units/app.service.d/zz-raftd-app.service.conf").read_text()
        assert "Wants=raftd-guard@app.service" in guard.splitlines()
        (drop_in,) = tmp_path.glob("units/raftd-guard@*.d/*.conf")
        (permit,) = re.findall(r"(?m)^ConditionFileNotEmpty=\|!(.+)", drop_in.read_text())
        return not (tmp_path / permit).read_bytes()

    for permits in (True, False):
        files.save_lease(SavedLease(7, 99.5, Margins()), permits=permits)
        assert [can_start(unit) for unit in (*UNITS, FSCK)] == [permits] * 3
        assert cancels_restarts() != permits
