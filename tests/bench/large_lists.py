"""Measures large ranges at the etcd port of one node: time, peak memory, and other clients' gets.

python -m tests.bench.large_lists KEYS VALUE_BYTES [CLIENTS]
"""

import http.client
import json
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from raftd.etcd.messages import pb
from raftd.etcd.methods import grpc_path
from tests.raftd.etcd.clients import BY_NAME, Grpc, b64, url_of, with_ports
from tests.support.daemons.cluster import Cluster

RANGE = {"key": b"/list/", "range_end": b"/list0"}
MiB = 1 << 20


def fill(url, keys, value_bytes):
    batch = max(1, min(1000, MiB // value_bytes))
    with Grpc(url) as client:
        for first in range(0, keys, batch):
            puts = [
                {"request_put": {"key": b"/list/%09d" % n, "value": os.urandom(value_bytes)}}
                for n in range(first, min(keys, first + batch))
            ]
            client.call("Txn", success=puts)


def by_grpc(url):
    """Return the size of the response."""
    with Grpc(url) as client:
        call = client.channel.unary_unary(grpc_path(BY_NAME["Range"]), response_deserializer=len)
        return call(pb.RangeRequest(**RANGE).SerializeToString())


def by_json(url):
    """Return the size of the response."""
    with closing(http.client.HTTPConnection(urlsplit(url).netloc)) as connection:
        connection.request("POST", "/v3/kv/range", json.dumps(RANGE, default=b64))
        response = connection.getresponse()
        assert response.status == 200, response.read()
        return sum(map(len, iter(lambda: response.read(MiB), b"")))


def memory_mib(pid, name):
    return int(re.search(rf"{name}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def wait_until_idle(pid):
    """A node checks and hashes its whole state after a start."""
    before = -1
    while (now := cpu_seconds(pid)) - before > 0.1:
        before = now
        time.sleep(2)


def measure(node, read, clients):
    pid, url, gets = node.pid, url_of(node), []
    wait_until_idle(pid)
    Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
    before, cpu, began = memory_mib(pid, "VmRSS"), cpu_seconds(pid), time.monotonic()
    with ThreadPoolExecutor(clients) as threads, Grpc(url) as other:
        lists = [threads.submit(read, url) for _ in range(clients)]
        while not all(each.done() for each in lists):
            asked = time.monotonic()
            other.call("Range", key=b"other")
            gets.append(time.monotonic() - asked)
            time.sleep(0.02)
    seconds, (size,) = time.monotonic() - began, {each.result() // MiB for each in lists}
    gets.sort()
    print(
        f"{read.__name__}: {clients} x {size} MiB in {seconds:.2f} s;"
        f" CPU {cpu_seconds(pid) - cpu:.2f} s;"
        f" memory {before} MiB, peak {memory_mib(pid, 'VmHWM')} MiB;"
        f" other gets: median {gets[len(gets) // 2] * 1000:.0f} ms, most {gets[-1] * 1000:.0f} ms"
    )


def main(keys, value_bytes, clients=1):
    with with_ports(Cluster(1, limits={})) as cluster:
        node = cluster.start().wait_for_leader()
        fill(url_of(node), keys, value_bytes)
        node.kill()  # a new process has no memory left over from the writes
        cluster.start()
        for read in by_grpc, by_json:
            measure(node, read, clients)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
