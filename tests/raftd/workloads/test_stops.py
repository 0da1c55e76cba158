"""A request to stop a set is in effect only if it is confirmed, and no holder contradicts that."""

from raftd.workloads import stops
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop

ACTIVE = {"RUNS", "AILING", "HELD", "HELD_STOPPED", "HELD_SILENT", "STUCK"}


def test_a_stop_is_in_effect_if_it_is_confirmed_and_the_set_is_not_active():
    confirmed = Stop(confirmed=True)
    assert (Stop().is_in_effect(None), confirmed.is_in_effect(None)) == (False, True)
    for status in QueueStatus:
        holder = Candidate("node1", 1, status, 0)
        assert not Stop().is_in_effect(holder)
        assert confirmed.is_in_effect(holder) == (status.name not in ACTIVE)


def test_an_invalid_request_still_stops_the_set():
    assert stops.decode_all({"app.service": "[", "": "{}"}) == {"app.service": Stop()}
