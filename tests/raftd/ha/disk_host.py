"""`DiskHost`: node1's copy of the disk "shop", with fakes for DRBD's programs and for the node."""

import subprocess
from types import SimpleNamespace

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.worker import Worker
from raftd.ha.cluster.call_errors import as_failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.disk import copy as copies
from raftd.ha.disk import device_names, directory, drbd, nfs, release
from raftd.ha.local import files
from raftd.workloads import disk_rules as rules
from raftd.workloads import disks
from raftd.workloads.disk_rules import View
from tests.support import canned
from tests.support.key_store import KeyStore

BOTH = ("node1", "node2")
ME, PEER = ("node1",), ("node2",)
KEY = "raftd/disks/shop"
CLUSTER = canned.healthy()["cluster_id"]
RECORD = disks.Record(
    *("7261667400000001", "/srv/shop", BOTH, ("192.0.2.1", "192.0.2.2"), 7800, "secret", BOTH),
    *((), CLUSTER, BOTH, 1_700_000_000_000),
)
IN_SYNC = View(rules.CONNECTED, False, rules.UP_TO_DATE, rules.UP_TO_DATE)
ALONE = View(rules.CONNECTING, False, rules.UP_TO_DATE)
FROZEN = ALONE._replace(primary=True, frozen=True)
STATES = (rules.UP_TO_DATE, rules.CONSISTENT, rules.OUTDATED, rules.INCONSISTENT, rules.DISKLESS)


def random_view(choose):
    link = choose.choice([rules.CONNECTED, rules.CONNECTING, rules.STANDALONE])
    disk, peer = choose.choices(STATES, [4, 1, 1, 2, 1], k=2)
    return View(link, choose.random() < 0.2, disk, peer if link == rules.CONNECTED else "DUnknown")


class DiskHost:
    def __init__(self, top):
        self.top, self.now = top, 1000.0
        self.clock = SimpleNamespace(
            now=lambda: self.now, sleep=self.sleep, unix_ms=lambda: canned.NOW_MS
        )
        self.store = KeyStore()
        self.has_quorum = True
        self.is_peer_running = False
        """Whether node2 responds even if it has no report."""
        self.before_call = lambda method: None
        self.commands = []
        self.copy = copies.Copy("shop", "node1", "/none", "/dev/x", 100, "srv-shop.mount", RECORD)
        self.outputs = {
            "dump": "".join(f'"{drbd.PROGRAM} {each} shop"' for each in drbd._HANDLERS),
            "read-dev-uuid": RECORD.id,
            "get-gi": drbd._JUST_CREATED,
            "escape": self.copy.mount,
        }
        """The output of each program whose command line contains the key."""

    def arrange(self, view, current=BOTH, peer=None):
        """`current` is None after a restore. `peer` is node2's view, or None if it is down."""
        self.store = KeyStore()
        self.commands = []
        self.show(view)
        self.copy.save()
        copies.write_file(f"{copies.SAVED}/shop.cleared", "")
        change = {"cluster": "former"} if current is None else {"current": current}
        self.put(KEY, disks.encode(RECORD._replace(**change)))
        for node, seen in zip(BOTH, (view, peer), strict=True):
            if seen is not None:
                self.put(f"raftd/replicas/shop/{node}", disks.encode(disks.Report(seen, 41)))

    def show(self, view, counters="dw:0 dr:0 lo:0 pe:0"):
        link = {rules.CONNECTED: "Connected", rules.CONNECTING: "WFConnection"}.get(view.link)
        role, io = "Primary" if view.primary else "Secondary", "s" if view.frozen else "r"
        (self.top / "drbd").write_text(
            "version: 8.4.11 (api:1/proto:86-101)\n 0: cs:Unconfigured\n\n"
            f"100: cs:{link or 'StandAlone'} ro:{role}/Unknown ds:{view.disk}/{view.peer_disk}"
            f" {'C' if link else ' '} {io}-----\n    ns:0 nr:0 {counters} oos:0\n"
        )

    def put(self, key, value):
        self.store.set(key, value)

    @property
    def current(self):
        return disks.decode_record(self.store.item(KEY).value).current

    def do(self, call):
        self.before_call(method := call.method.rpartition(".")[2])
        if method == "GetStatus":
            status = canned.healthy()
            has_report = self.store.get("raftd/replicas/shop/node2") is not None
            status["members"][1]["reachable"] = has_report or self.is_peer_running
            return call.answer({"status": status})
        if not self.has_quorum:
            raise Failure("there is no quorum", ExitCode.NO_QUORUM)
        with as_failure():
            return self.store.do(call)

    def start(self, words, **_):
        self.commands.append(line := " ".join(words))
        if words[1] in {"primary", "secondary"}:
            self.show(self.copy.read_view()._replace(primary=words[1] == "primary"))
        if "write-dev-uuid" in words:
            self.outputs["read-dev-uuid"] = words[-1]
        output = next((text for word, text in self.outputs.items() if word in line), "")
        return SimpleNamespace(returncode=0, communicate=lambda timeout: (output, ""))

    def ran(self, text):
        return any(text in each for each in self.commands)

    def sleep(self, seconds):
        self.now += seconds


@pytest.fixture
def host(tmp_path, monkeypatch):
    fake = DiskHost(tmp_path)
    monkeypatch.setattr(copies, "STATUS", str(tmp_path / "drbd"))
    monkeypatch.setattr(copies, "RUN", str(tmp_path / "run/raftd-disk"))
    for module, name in (copies, "SAVED"), (drbd, "RESOURCES"), (directory, "UNITS"):
        monkeypatch.setattr(module, name, str(tmp_path / name))
    monkeypatch.setattr(copies, "SYS", str(tmp_path / "sys"))
    monkeypatch.setattr(device_names, "DEV", str(tmp_path / "dev"))
    monkeypatch.setattr(Worker, "submit", lambda _, work: work())
    monkeypatch.setattr(drbd, "LOCKS", str(tmp_path))
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    monkeypatch.setattr(nfs, "TOP", str(tmp_path))
    monkeypatch.setattr(NodeConnection, "do", fake.do)
    monkeypatch.setattr(subprocess, "Popen", fake.start)
    monkeypatch.setattr(release, "kill_users", lambda *_: fake.commands.append("kill"))
    monkeypatch.setattr(directory, "fill", lambda *_: fake.commands.append("mke2fs"))
    monkeypatch.setattr(directory, "create", lambda _: None)
    monkeypatch.setattr(directory, "users_of", lambda *_: [])
    monkeypatch.setattr(directory, "owners", lambda _: ())
    for entry_point in ("raftd.ha.disk.main", "raftctl.commands.ha.disks"):
        monkeypatch.setattr(f"{entry_point}.Clock", lambda: fake.clock)
    monkeypatch.setattr("os.fsync", lambda _: None)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("syslog.syslog", lambda *_: None)
    return fake
