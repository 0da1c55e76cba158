import pytest

from raftd.ha.disk import copy as copies
from raftd.ha.local import files, settings
from raftd.ha.provision import request
from raftd.ha.provision.own_files import OwnFiles
from tests.raftd.ha.disk_host import RECORD
from tests.raftd.ha.provision.setups import MOUNT, ask
from tests.raftd.ha.unit_graph import APP


@pytest.fixture
def own(tmp_path, monkeypatch):
    """Return the files of app.service, on a host whose root is a temporary directory."""
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path / "units"))
    return OwnFiles(APP)


@pytest.fixture
def with_disk(tmp_path, monkeypatch):
    """Give this host a copy of the disk shop, and return a function that adds --disk to `ask`."""
    monkeypatch.setattr(copies, "SAVED", str(tmp_path))
    copies.Copy("shop", "node1", "/none", "/dev/x", 100, MOUNT, RECORD).save()
    return lambda words, disk="shop": request.with_disks(ask(words), [disk], ["shop", "far"])
