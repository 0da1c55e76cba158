"""`run` runs a command beside a server at localhost:2379, in namespaces of their own.

Other projects' tests expect that port, and some look for processes by name. Here they reach only
what was started for them. The server is a real etcd, or a follower of three raftd nodes.
"""

import os
import subprocess
import sys
import tempfile
from contextlib import contextmanager

from tests.raftd.etcd.clients import with_ports
from tests.support.daemons.cluster import Cluster
from tests.support.paths import REPOSITORY
from tests.system.clients.programs import etcd_program, real_etcd

URL = "http://127.0.0.1:2379"


def run(server, directory, *command):
    """Returns the command's output. It finds etcdctl 3.5 in its PATH."""
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    unshare += ["--map-root-user"] if os.geteuid() else []
    environment = {
        name: os.environ[name] for name in os.environ.keys() & {"HOME", "XDG_CACHE_HOME"}
    }
    environment["PATH"] = f"{etcd_program('etcdctl').parent}:{os.environ['PATH']}"
    inside = [sys.executable, "-m", __name__, server, directory, *command]
    return subprocess.check_output([*unshare, *inside], cwd=REPOSITORY, env=environment, text=True)


@contextmanager
def _etcd():
    with tempfile.TemporaryDirectory() as directory, real_etcd(directory, url=URL):
        yield


@contextmanager
def _raftd():
    with with_ports(Cluster(3)) as cluster:
        cluster["node1"].settings["priority"] = 0
        cluster["node1"].settings["etcd"]["listen"] = URL
        cluster.start()
        yield


if __name__ == "__main__":
    assert os.getpid() == 1, "use `run`"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with {"etcd": _etcd, "raftd": _raftd}[sys.argv[1]]():
        subprocess.run(sys.argv[3:], cwd=sys.argv[2], check=False)
