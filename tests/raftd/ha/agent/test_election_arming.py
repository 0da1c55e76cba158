"""A fenced set starts only after the watchdog daemon can read its deadline."""

from errno import ENOSPC

from raftd.ha.local.settings import Settings
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.steps import FENCED

__all__ = ["make_world"]


def test_a_set_does_not_start_while_the_fence_cannot_be_armed(make_world, monkeypatch):
    world = make_world("node1")
    host = world["node1"]
    host.settings = Settings(FENCED)
    host.watchdog.start()

    def fail(_until):
        raise OSError(ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(host.files, "save_fence", fail)
        host.elect()
        world.run(2)
    assert host.starts == 0
    world.run(8)
    assert (world.running(), host.files.fence) == (["node1"], host.until)
