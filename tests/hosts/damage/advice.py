"""`Advice.follow` does what `raftctl doctor` suggests on each host, and checks that it is harmless.

A finding's command is run unless it is known to change nothing. The commands that a cause quotes
depend on conditions that only a person can check, so they are only parsed.
"""

from __future__ import annotations

import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import click

from tests.hosts.damage.cluster import TTL_S, Cluster
from tests.hosts.package.findings import Finding, findings
from tests.hosts.package.machine import Failed, Machine
from tests.support import suggested_commands

_CHANGES_NOTHING = re.compile(
    r"(df|editor|getent|journalctl|ls|namei|ping|apt policy) .*|ip route|timedatectl"
    r"|systemctl (cat|status|list-\w+).*|raftd (check-config|inspect) .*|.* --help"
    r"|raftctl (disks|doctor|explain|members|status|units|units show .*)"
)
_ANNOUNCES_INTERRUPTION = re.compile(r"\b(This|which) interrupts\b")
_COMMIT_S = 10


class Advice:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.ran: list[str] = []
        """A line for each command that was run, with its host and result."""
        self.parsed: set[str] = set()

    def follow(self) -> None:
        """Raise `Failed` if a suggested command is invalid or does harm."""
        suggestions: dict[tuple[str, str], Finding] = {}
        for asked, host in self._cluster.hosts.items():
            for finding in findings(host).values():
                self._parse(finding["command"], is_complete=True)
                for script in suggested_commands.quoted_in(finding["cause"]):
                    self._parse(script, is_complete=False)
                node = finding.get("host") or asked
                suggestions[node, finding["command"]] = finding
        for (node, script), finding in suggestions.items():
            steps = map(shlex.join, suggested_commands.steps_of(script))
            if not all(map(_CHANGES_NOTHING.fullmatch, steps)):
                self._run_and_watch(node, finding)

    def _parse(self, script: str, *, is_complete: bool) -> None:
        for words in suggested_commands.steps_of(script):
            if words[0] not in suggested_commands.PROGRAMS:
                continue
            try:
                suggested_commands.parse(words, is_complete=is_complete)
            except click.UsageError as error:
                raise Failed(f"the suggested `{script}` is invalid: {error.message}") from None
            self.parsed.add(shlex.join(words))

    def _run_and_watch(self, node: str, finding: Finding) -> None:
        """Run the command. Watch the cluster until it is OK, or a lease could have expired."""
        cluster = self._cluster
        script = finding["command"]
        step = f"`{script}` on {node} ({finding['code']})"
        writers = [host for host in cluster.hosts.values() if _can_write(host)]
        witnesses = [host for host in writers if host.name != node]
        # If the damage has stopped the holder's node, the service fails over in any case.
        protected_runs = cluster.service_runs(writers)
        if _ANNOUNCES_INTERRUPTION.search(finding["cause"]):
            protected_runs = set()

        def check() -> None:
            if witnesses and not any(map(_can_write, witnesses)):
                raise Failed(f"{step} has cost the quorum")
            if not protected_runs <= cluster.service_runs(writers):
                raise Failed(f"{step} has interrupted the service")
            time.sleep(1)

        with ThreadPoolExecutor() as pool:
            shell = ("sh", "-c", f"export HOME=$(mktemp -d); {script}")  # without earlier backups
            running = pool.submit(cluster.hosts[node].run, *shell, check=False)
            while not running.done():
                check()
        result = running.result()
        self.ran.append(f"ran {step}: status {result.returncode} {result.stderr}".strip())
        end = time.monotonic() + TTL_S
        while any(cluster.findings().values()) and time.monotonic() < end:
            check()
        check()
        for host in writers:
            if not _can_write(host):
                raise Failed(f"{step} has left {host.name} unable to write")


def _can_write(host: Machine) -> bool:
    command = ("raftctl", f"--timeout={_COMMIT_S}", "kv", "put", "written-by", host.name)
    return host.run(*command, check=False).returncode == 0
