"""Runs `raftctl units` on booted hosts, and inspects the resulting files and addresses."""

from __future__ import annotations

import json

UNITS = "/etc/systemd/system"


def units(host, words):
    """Run `raftctl units WORDS`, and return its JSON output."""
    return json.loads(host.sh(f"raftctl -o json units {words}"))


def files(host):
    """Return a listing of raftd's settings and of the unit files, with their sizes."""
    return host.sh(f"find /etc/raftd {UNITS} ! -type d -printf '%p %s\\n' | sort")


def refused(host, words, status=6):
    """Return the error of a command that must fail without changing a file."""
    before = files(host)
    done = host.run("sh", "-c", f"raftctl units {words}", check=False)
    assert (done.returncode, files(host)) == (status, before), done
    return done.stderr


def owners(hosts, ip):
    """Return the names of the hosts that have this IP address."""
    return [node for node, host in hosts.items() if host.sh(f"ip address show to {ip}")]
