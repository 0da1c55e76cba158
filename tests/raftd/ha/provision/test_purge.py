"""The package's purge script understands the files of `raftctl units add`."""

import subprocess

import pytest

from tests.raftd.ha.unit_graph import APP, IP
from tests.support.paths import REPOSITORY


@pytest.mark.system
def test_a_purge_drops_the_address_but_keeps_the_disk(own):
    rest, part = "Wants=app.socket\nRequiresMountsFor=/srv/shop\n", r"app@a\x2db.service"
    own.write(own.drop_in(APP), f"[Unit]\nRequires={IP}\nAfter={IP}\n{rest}")
    own.write(own.drop_in(part), f"[Unit]\nAfter={IP}\n")
    script = (
        'file=$1 top=$2; set -- test; . "$file"; units=$top; release_addresses; list_blocked_units'
    )
    words = ["sh", "-c", script, "sh", REPOSITORY / "debian/raftd.postrm", own.target.parent]
    said = subprocess.check_output(words, text=True)
    assert own.found() == {own.drop_in(APP): f"[Unit]\n{rest}"}
    assert not own.drop_in(part).parent.exists()
    assert f"{part} no longer has floating addresses" in said
    assert f"put the data in place, delete {own.drop_in(APP)}" in said
