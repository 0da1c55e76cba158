"""What keeps many agents on one host cheap: turns, shared queries and the small HTTP probe."""

import io
import os
from types import SimpleNamespace

import pytest

from raftd.ha.agent.shared_queries import REQUESTS_S, SharedQueries
from raftd.ha.local import probes
from raftd.ha.local.files import Files
from raftd.ha.local.turns import MOVE, MOVE_S, RELOAD, Turns
from raftd.workloads.keys import DRAINED, HOLDS, MOVES, STOPS


def test_only_one_agent_has_a_turn_and_the_turn_of_a_slow_move_expires(tmp_path):
    first, second = Turns(tmp_path), Turns(tmp_path)
    assert (first.take(MOVE), second.take(MOVE), second.take(RELOAD)) == (True, False, True)
    first.expire(100)
    first.expire(100 + MOVE_S / 2)
    assert not second.take(MOVE)
    first.expire(100 + MOVE_S)
    assert second.take(MOVE)
    for kind in (MOVE, RELOAD):
        second.release(kind)
    assert Turns(tmp_path / "missing").take(MOVE), "work that cannot be paced is still done"


def test_the_successor_inherits_the_turn_to_reload(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "environ", {})
    earlier, other = Turns(tmp_path), Turns(tmp_path)
    earlier.take(RELOAD)
    earlier.keep_across_exec()
    successor = Turns(tmp_path)
    assert not other.take(RELOAD)
    successor.release(RELOAD)
    assert other.take(RELOAD)
    other.release(RELOAD)


def test_fifty_agents_make_the_queries_of_one(tmp_path):
    (tmp_path / "run/raftd-elect").mkdir(parents=True)
    stored, asked, host = [f"{DRAINED}node2"], [], SimpleNamespace(now=lambda: 1000.0)

    def keys(prefix):
        asked.append(prefix)
        return [each for each in stored if each.startswith(prefix)]

    def page(prefix):
        items = [SimpleNamespace(key=each) for each in keys(prefix)]
        return SimpleNamespace(items=items, revision=len(stored))

    def agent(unit):
        own = SimpleNamespace(node="node1")
        queue = SimpleNamespace(unit=unit, node="", keys=keys, page=page, own=lambda _: own)
        return SharedQueries(queue, host, Files(unit, str(tmp_path)))

    agents = [agent(f"app{number}.service") for number in range(50)]

    def concerned():
        now = host.now() + REQUESTS_S
        host.now = lambda: now
        return [number for number, each in enumerate(agents) if each.poll_requests(None)]

    assert (concerned(), len(asked)) == ([], 4)
    stored += [f"{HOLDS}app1.service", f"{MOVES}app10.service", f"{STOPS}app20.service"]
    assert concerned() == [1, 10, 20]
    stored.append(f"{DRAINED}node1")
    assert (len(concerned()), len(asked)) == (50, 12)
    assert (len(concerned()), len(asked)) == (50, 13), "an unchanged store takes one call"


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (b"HTTP/1.0 204\n", 204),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 503 Busy\r\n", 503),
        (b"HTTP/1.1 100 Continue\r\n", "no response"),
        (b"SSH-2.0-OpenSSH 200\r\n", "not HTTP"),
        (b"HTTP/1.1 \xb2\r\n", "not HTTP"),
    ],
)
def test_the_http_probe_reads_the_final_status_and_rejects_other_responses(response, expected):
    if isinstance(expected, int):
        assert probes._status(io.BytesIO(response)) == expected
    else:
        with pytest.raises(OSError, match=expected):
            probes._status(io.BytesIO(response))
