"""`Database`: a host with this Debian's Patroni and PostgreSQL, which are unpacked, not installed.

The variable PATRONI_PYTHON may name a Python that has another version of Patroni.
"""

import fcntl
import json
import os
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.support.paths import cache
from tests.support.waiting import wait_until
from tests.system.clients.moving import run
from tests.system.clients.programs import running

PATIENCE = 180
LEADS = "the leader with the lock"
# PostgreSQL refuses to run as root. All processes of the host end with the first.
_HOST = "unshare --map-user=nobody --ipc --pid --mount-proc --kill-child"


def tree():
    """The packages, and those that they need and this system lacks."""
    place = cache() / "patroni"
    place.parent.mkdir(parents=True, exist_ok=True)
    with place.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not place.is_dir():
            with tempfile.TemporaryDirectory(dir=place.parent) as scratch:
                Path(scratch, "lists", "partial").mkdir(parents=True)
                apt = ["apt-get", "-qq", f"-oDir::State::lists={scratch}/lists"]
                apt += [f"-oDir::Cache={scratch}", "-oDebug::NoLocking=1"]
                run(*apt, "update", env=None)
                apt += ["install", "--download-only", "--reinstall", "--no-install-recommends"]
                run(*apt, "patroni", "python3-etcd", "^postgresql(-client)?-[0-9]+$", env=None)
                for package in Path(scratch).glob("archives/*.deb"):
                    run("dpkg-deb", "-x", package, f"{scratch}/tree")
                Path(scratch, "tree").rename(place)
    return place


class Database:
    def __init__(self, name, directory, network, store, timing, section="etcd3"):
        """`store` is the content of that `section` of Patroni's configuration."""
        self.name, self._directory, self._wrapper = name, directory / name, network.wrapper(name)
        self._file, libraries = self._directory / "patroni.yml", tree() / "usr" / "lib"
        self._programs = max(libraries.glob("postgresql/*/bin"))
        self._python = os.environ.get("PATRONI_PYTHON", "/usr/bin/python3")
        self._environment = {
            "PATH": os.environ["PATH"],
            "LC_ALL": "C.UTF-8",
            "LD_LIBRARY_PATH": ":".join(map(str, libraries.glob("*-linux-gnu"))),
        }
        if "PATRONI_PYTHON" not in os.environ:
            self._environment["PYTHONPATH"] = f"{libraries}/python3/dist-packages"
        rest, sql = (f"{network.addresses[name]}:{port}" for port in (8008, 5432))
        postgresql = {
            "listen": sql,
            "connect_address": sql,
            "bin_dir": self._programs,
            "data_dir": self._directory / "data",
            "pgpass": self._directory / "pgpass",
            "authentication": {user: {"username": user} for user in ("superuser", "replication")},
            "pg_hba": ["local all all trust", "host all,replication all samenet trust"],
            "basebackup": ["no-sync", {"checkpoint": "fast"}],
            "parameters": {
                "unix_socket_directories": self._directory,
                "dynamic_shared_memory_type": "sysv",
                "shared_buffers": "16MB",
                "fsync": "off",
            },
        }
        settings = {
            "scope": "main",
            "name": name,
            section: store,
            "restapi": {"listen": rest, "connect_address": rest},
            "bootstrap": {"dcs": timing, "initdb": ["no-sync"]},
            "watchdog": {"mode": "off"},
            "postgresql": postgresql,
        }
        self._directory.mkdir()
        self._file.write_text(json.dumps(settings, default=str))

    @contextmanager
    def started(self):
        command = [*self._wrapper, *_HOST.split(), self._python, "-m", "patroni", self._file]
        with (
            (self._directory / "log").open("a") as log,
            running(
                *command, stdout=log, stderr=log, env=self._environment, cwd=self._directory
            ) as self.process,
        ):
            try:
                yield self
            except Exception as error:
                error.add_note(f"=== {self.name}\n{self.log[-6000:]}")
                raise

    @property
    def log(self):
        return (self._directory / "log").read_text()

    def sql(self, statement):
        """What psql prints; None if it fails."""
        command = [self._programs / "psql", "-XAt", f"-h{self._directory}", "postgres", "superuser"]
        done = subprocess.run(
            [*command, "-c", statement],
            capture_output=True,
            text=True,
            env=self._environment,
            check=False,
        )
        return None if done.returncode else done.stdout.strip()

    def patronictl(self, *words):
        command = [self._python, "-c", "from patroni.ctl import ctl; ctl()", "-c", self._file]
        return run(*self._wrapper, *command, *words, env=self._environment)

    def wait_for_log(self, text):
        wait_until(lambda: text in self.log, f"{self.name} says {text!r}", PATIENCE)

    def stays_primary(self, rounds=2):
        """Wait until it has renewed its lock so many more times. It must never have demoted."""
        wanted = self.log.count(LEADS) + rounds

        def has_renewed():
            log = self.log
            assert "demot" not in log.lower(), f"{self.name} has demoted itself"
            return log.count(LEADS) >= wanted

        wait_until(has_renewed, f"{self.name} renews its lock", PATIENCE)

    def store_address(self):
        """Of the node to which it has sent something last."""
        sockets = run(*self._wrapper, "ss", "-HOtni", "state", "established", "dport", "2379")

        def idle_ms(line):
            return int((line.partition("lastsnd:")[2] or "0").split()[0])

        line = min(sockets.splitlines(), key=idle_ms, default=None)
        return line and line.split()[3].partition(":")[0]
