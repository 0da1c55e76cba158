"""The steps of docs/migration/moving-from-etcd.md, with the real commands."""

import os
import re
import shlex
import subprocess
import sys

from tests.system.clients.programs import REFERENCE, etcd_program


def run(*command, **options):
    """Returns all that it has printed. It gets no proxy from the environment."""
    done = subprocess.run(
        [*map(str, command)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        **{"env": {"PATH": os.environ["PATH"]}, **options},
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


def raftd(*words, **options):
    return run(sys.executable, "-m", "raftd", *words, **options)


def raftctl(node, *words):
    return run(sys.executable, "-m", "raftctl", "--socket", node.socket, *words)


def etcdctl(url, *words, wrapper=()):
    patience = "--dial-timeout=30s", "--command-timeout=60s"
    return run(*wrapper, etcd_program("etcdctl"), f"--endpoints={url}", *patience, *words)


def restore(cluster, file, *options):
    """Restore the first node, and the others as it says. Returns what it has printed."""
    for node in cluster:
        node.write_config()
    first, *others = cluster
    printed = raftd("restore", file, *options, "--config", first.config)
    for node in others:
        command = re.search(r"^    raftd (restore .*)$", printed, re.MULTILINE)[1]
        raftd(*shlex.split(command), "--config", node.config)
    return printed


def export(node):
    """Returns a snapshot for etcd."""
    backup, file = node.directory / "backup", node.directory / "exported.db"
    raftctl(node, "snapshot", "save", backup)
    raftd("export", backup, file)
    return file


def restore_etcd(file, directory, *options, version=REFERENCE):
    program = etcd_program("etcdctl" if version == "3.4" else "etcdutl", version)
    run(program, "snapshot", "restore", file, f"--data-dir={directory}", *options)
