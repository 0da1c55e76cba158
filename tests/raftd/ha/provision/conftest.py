import pytest

from raftd.ha.local import files, settings
from raftd.ha.provision.own_files import OwnFiles
from tests.raftd.ha.unit_graph import APP


@pytest.fixture
def own(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path / "units"))
    return OwnFiles(APP)
