"""`Usage` measures what raftd uses on one host, and counts its snapshots and compactions."""

from __future__ import annotations

import json
import os
import time
from contextlib import suppress
from pathlib import Path

from tests.hosts.chaos.properties import Violation
from tests.hosts.package.machine import Machine
from tests.support.daemons.client import Client, encode

_DIRECTORIES = (
    "/etc/raftd",
    "/run",
    "/tmp",
    "/var/backups/raftd",
    "/var/lib/raftd",
    "/var/lib/raftd-ca",
)


class Usage:
    def __init__(self, host: Machine, units: list[str], record: Path) -> None:
        """The main processes of `units` must not be replaced. `record` gets each sample."""
        self._host = host
        self._root = host.process_directory() / "root"
        self._pids = {unit: host.show(unit, "MainPID") for unit in units}
        self._record = record
        self._record.write_text("")
        self.samples: list[dict[str, int]] = []
        self.snapshots: set[int] = set()
        """The indexes of the snapshots that were seen."""
        self.log_starts: set[int] = set()
        """The indexes at which the log was seen to begin."""
        self.trims: set[int] = set()
        """The revisions at which the history was seen to begin."""

    def _client(self) -> Client:
        return Client(self._root / f"run/raftd/{self._host.name}/raftd.sock", self._host.name)

    def count_compactions(self) -> None:
        with self._client() as client:
            members = {member["name"]: member for member in client.status()["members"]}
            history = client.call("KV.History", key=encode("load/"), limit=1, stale=True)
        own = members[self._host.name]
        self.snapshots.add(own["snapshot_index"])
        self.log_starts.add(own["first_index"])
        self.trims.add(history["trimmed"])

    def take_sample(self) -> None:
        sample = self._in_store()
        for unit in self._pids:
            sample |= self._of_process(unit)
        for directory in _DIRECTORIES:
            sample |= self._of_directory(directory)
        units = self._host.out("systemctl", "list-units", "--all", "--plain", "--no-legend")
        sample["systemd: loaded units"] = len(units.splitlines())
        sample["host: processes"] = len(list(self._root.glob("proc/[0-9]*")))
        self.samples.append(sample)
        with self._record.open("a") as record:
            print(json.dumps({"time": round(time.time()), **sample}), file=record)

    def _in_store(self) -> dict[str, int]:
        with self._client() as client:
            items = client.items("raftd/", stale=True)
        return {
            "raftd/: keys": len(items),
            "raftd/: bytes": sum(len(key) + len(value) for key, (value, _) in items.items()),
        }

    def _of_process(self, unit: str) -> dict[str, int]:
        if self._host.show(unit, "MainPID") != self._pids[unit]:
            raise Violation(f"the process of {unit} on {self._host.name} has exited")
        process = self._root / "proc" / self._pids[unit]
        status = {}
        for line in (process / "status").read_text().splitlines():
            name, _, value = line.partition(":")
            status[name] = value.split()
        return {
            f"{unit}: anonymous KiB": int(status["RssAnon"][0]) + int(status["VmSwap"][0]),
            f"{unit}: mappings": len((process / "maps").read_text().splitlines()),
            f"{unit}: descriptors": len(list((process / "fd").iterdir())),
            f"{unit}: threads": int(status["Threads"][0]),
        }

    def _of_directory(self, directory: str) -> dict[str, int]:
        count = 0
        size = 0
        for parent, directories, files in os.walk(f"{self._root}{directory}"):
            for name in directories + files:
                with suppress(FileNotFoundError):
                    size += Path(parent, name).lstat().st_size
                    count += 1
        return {f"{directory}: files": count, f"{directory}: KiB": size // 1024}
