"""Rare code paths import no module. All other tests of real nodes check their own paths."""

import os
import signal
import subprocess
import sys
import sysconfig

from tests.support.daemons.cluster import Cluster
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

REPLICA = """
from raftd.ha.base.text import cut
from raftd.ha.disk import copy, drbd, main, release, replica
from raftd.ha.systemd.unit import unescaped
from raftd.workloads.disks import Record
from tests.support import late_imports
import os, sys

def instead_of_pause(_):
    release.kill_users(-1, -1)  # no such device
    unescaped("a.service"), cut("\\xe4", 9, "")
    sys.exit()

top, socket = sys.argv[1:]
copy.SAVED = copy.RUN = drbd.LOCKS = drbd._ENVIRONMENT["PATH"] = top
copy.STATUS = os.devnull
record = Record("1", f"{top}/mount", ("node1", "node2"), ("127.0.0.1", "127.0.0.2"), 1, "x")
copy.Copy("shop", "node1", socket, "/none", 100, "shop.mount", record).save()
replica.Replica._pause = instead_of_pause
late_imports.report_from(replica.Replica, "step")
main.main(["replica", "shop"])
"""


def test_error_paths_of_a_node_and_of_a_replica_daemon_import_nothing(tmp_path):
    with_libraries = os.environ | {"PYTHONPATH": sysconfig.get_path("purelib")}
    with Cluster(1) as cluster:
        (node,) = cluster.start()
        for socket in (node.socket, tmp_path / "none"):
            command = [sys.executable, "-Sc", REPLICA, tmp_path, socket]
            said = subprocess.check_output(
                command, cwd=REPOSITORY, env=with_libraries, stderr=subprocess.STDOUT
            )
            assert b"cannot run modprobe" in said
            assert b"Traceback" not in said, said.decode()
        for count, text in enumerate((b"\xff", b"[", b'lgo = 1\n"\\u0007" = 2'), 1):
            node.config.write_bytes(text)
            node.signal(signal.SIGHUP)
            wait_until(lambda n=count: node.log.count("cannot reload") == n, "the reload fails")
