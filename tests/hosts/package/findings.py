"""Reads the findings of booted hosts, and watches for false alarms."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine

Finding = dict[str, Any]
SETUP_CODES = frozenset(
    {
        "address-unreachable",
        "data-deleted",
        "link-blocked",
        "next-start-fails",
        "service-local-data",
        "setup-missing",
        "unit-not-enabled",
    }
)
"""On a correct setup, no switchover, reboot or upgrade may cause these findings."""
NO_STATUS = "no-status"


def findings_of(host: Machine) -> list[Finding]:
    """Return the findings in the host's status, or NO_STATUS if its node does not respond."""
    done = host.run("raftctl", "-o", "json", "status", check=False)
    with suppress(ValueError, KeyError):
        return json.loads(done.stdout)["findings"]
    return [{"code": NO_STATUS, "subject": host.name, "cause": done.stderr.strip()}]


@contextmanager
def no_false_alarms(hosts: Hosts) -> Iterator[None]:
    """Query the hosts in turn during the block, and fail if one reports any of SETUP_CODES."""
    is_over = threading.Event()

    def watch() -> list[list[Finding]]:
        statuses = []
        while not is_over.wait(1):
            statuses += map(findings_of, hosts.values())
        return [*statuses, *map(findings_of, hosts.values())]

    with ThreadPoolExecutor() as pool:
        watcher = pool.submit(watch)
        try:
            yield
        finally:
            is_over.set()
            statuses = watcher.result()
            alarms = {str(f) for each in statuses for f in each if f["code"] in SETUP_CODES}
            assert not alarms, f"false alarms: {sorted(alarms)}"
    assert any(not each or each[0]["code"] != NO_STATUS for each in statuses), statuses


def findings(host: Machine) -> dict[tuple[str, str], Finding]:
    """Return the findings of `raftctl doctor` on the host, by code and subject."""
    report = json.loads(host.run("raftctl", "-o", "json", "doctor", check=False).stdout)
    return {(finding["code"], finding["subject"]): finding for finding in report["findings"]}
