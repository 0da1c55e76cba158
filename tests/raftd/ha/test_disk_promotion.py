"""The promotion consults the record before it changes DRBD's role."""

from raftd.ha.disk.main import main
from tests.raftd.ha.disk_host import ALONE, ME, PEER, host

__all__ = ["host"]


def test_only_a_current_copy_becomes_primary(host):
    host.arrange(ALONE, PEER)
    assert (main(["promote", "shop"]), host.copy.read_view().primary) == (1, False)
    host.arrange(ALONE, ME)
    assert (main(["promote", "shop"]), host.copy.read_view().primary) == (0, True)
