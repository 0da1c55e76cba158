"""`despite_elections`: repeats a call that an election has interrupted.

A stall of the machine can cause an election at any time. Every other error, and every failed
assertion about data, is passed on immediately.
"""

from tests.raftd.etcd.clients import Refusal
from tests.support.daemons.client import CallError
from tests.support.waiting import wait_until

_AT_THE_SOCKET = {"NoQuorum", "OutcomeUnknown", "Busy"}
_AT_THE_ETCD_PORT = {4, 14}
"""gRPC's codes DEADLINE_EXCEEDED and UNAVAILABLE."""


def despite_elections(function, /, *arguments, **keywords):
    """Call the function until the cluster responds, and return the result.

    A call whose outcome is unknown is repeated too, so a repetition must be harmless."""

    def respond():
        try:
            return [function(*arguments, **keywords)]
        except CallError as error:
            if error.name not in _AT_THE_SOCKET:
                raise
        except Refusal as refusal:
            if refusal.args[0] not in _AT_THE_ETCD_PORT:
                raise
        return None

    (result,) = wait_until(respond, f"the cluster responds to {function.__name__}")
    return result
