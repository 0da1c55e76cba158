"""Runs a plan's health check and preflight command once, for `raftctl units add` and `set`."""

from __future__ import annotations

import os
import re

from raftd.ha.local.command import Command
from raftd.ha.local.contained import ContainedCommand
from raftd.ha.local.probes import probe
from raftd.ha.local.settings import CheckSettings, preflight_check
from raftd.ha.local.settings_review import has_full_pgrep
from raftd.ha.provision.conflicts import in_child
from raftd.ha.provision.plan import Plan
from raftd.ha.systemd.unit import ip_of, query

_MAX_TIMEOUT_S = 20.0
_AGENT_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


def try_check(plan: Plan) -> str | None:
    """Run the health check once. Return why it fails, an empty string if it passes, or None if
    there is no check or its result would mean nothing. A `pgrep -f` would find this command."""
    check = plan.settings.check
    if check is None or has_full_pgrep(check.target):
        return None
    if not check.runs_on_standbys(plan.names) and not is_up(plan, check.target):
        return None  # The check tests units that are not running on this host.
    return _probe_once(check)


def try_preflight(plan: Plan) -> str | None:
    """Run the preflight command once. The result is as for `try_check`."""
    command = plan.settings.preflight
    if not command or has_full_pgrep(command):
        return None
    return _probe_once(preflight_check(command), ContainedCommand)


def _probe_once(check: CheckSettings, kind: type[Command] = Command) -> str:
    """Run a health check in a child process with the agent's environment. Return why the check
    fails, or an empty string if it passes."""

    def probe_as_agent() -> None:
        os.chdir("/")
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.environ.clear()
        os.environ.update(_AGENT_ENVIRONMENT)
        run_probe = probe(check)
        run_probe()

    timeout_s = min(check.timeout_s, _MAX_TIMEOUT_S)
    status, output = in_child(probe_as_agent, timeout_s, kind)
    if status is None:
        return f"no response in {timeout_s:g} s"
    if status == 0:
        return ""
    # A command's output may contain a password, so it is never returned.
    if check.kind == "command" or not output:
        return f"exit status {status}"
    return output.strip()


def is_up(plan: Plan, text: str) -> bool:
    """Return whether the elected unit is active on this host, and so is each of the set's addresses
    whose IP address occurs in `text`."""
    addresses = [name for name in plan.names if ip_of(name)]
    mentioned = [address for address in addresses if _mentions(text, ip_of(address))]
    return all(unit.is_active for unit in query([plan.unit, *mentioned]))


def _mentions(text: str, ip: str) -> bool:
    """Return whether `text` contains the IP address, other than as a part of a longer one."""
    if ":" in ip:
        pattern = rf"(?<![\da-f:]){re.escape(ip)}(?!:?[\da-f]|::)"
    else:  # A colon and a port can follow an IPv4 address.
        pattern = rf"(?<![\d.]){re.escape(ip)}(?!\d)"
    return re.search(pattern, text, re.IGNORECASE) is not None
