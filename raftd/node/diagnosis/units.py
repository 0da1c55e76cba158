"""`examine`: facts about raftd's own systemd units on this host.

A failed agent has no key in the store, so only its host can report it. The node reads what others
have left in /run, and starts no process:

/run/raftd-elect/AGENT.failed   The exit status of the service AGENT, and its last status text, on
                                two lines. raftd-elect@.service writes the file, and removes it when
                                the agent is stopped or killed.
/run/raftd-outdated/UNIT        A link to the ID of an invocation that uses old libraries.
                                /usr/lib/raftd/after-update creates it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import quote

import msgspec

from raftd.findings import Fact, Finding, by_host

ROOT = Path("/")
AGENT = "raftd-elect@"
_REFUSALS = {"2", "5", "6", "7"}
"""With these exit statuses, the agent's status text is the reason."""
_CRASH_S = 30.0
"""systemd restarts an agent after any other status. It counts as repaired after this long."""
_LONGEST = 1000


def examine(name: str, now: float) -> list[Fact]:
    """Return the facts for the node `name`, if that node is a service of this host."""
    facts: list[Fact] = []
    if invocation(f"raftd@{name}.service"):
        with suppress(OSError):
            facts.extend(_failed_agents(now))
            facts.extend(_outdated())
    return facts


def merged(findings: Sequence[Finding]) -> list[Finding]:
    """Return the findings, with one that lists the hosts for each unit whose agents have failed."""
    others = []
    failures: dict[str, list[Finding]] = {}
    for reported in findings:
        if reported.code == "agent-failed":
            failures.setdefault(reported.subject, []).append(reported)
        else:
            others.append(reported)
    return others + [_with_hosts(of_one_unit) for of_one_unit in failures.values()]


def _with_hosts(failures: list[Finding]) -> Finding:
    failures = sorted(failures, key=lambda failure: failure.host or "")
    causes = by_host((failure.host or "", failure.cause) for failure in failures)
    return msgspec.structs.replace(failures[0], cause=f"the agent has failed {causes}")


def _failed_agents(now: float) -> Iterator[Fact]:
    """Yield a fact for each failed agent. The cause has no hosts yet; `merged` adds them."""
    failed = sorted(ROOT.glob(f"run/raftd-elect/{AGENT}*.service.failed"))
    enabled = _enabled_agents() if failed else set()
    for file in failed:
        if (agent := file.stem) not in enabled:
            continue
        try:
            status, _, text = file.read_text(errors="replace").strip().partition("\n")
            crashes = status not in _REFUSALS and abs(now - file.stat().st_mtime) < _CRASH_S
        except FileNotFoundError:  # the agent has just been stopped
            continue
        if invocation(agent) and not crashes:
            continue
        reason = text if text and status in _REFUSALS else f"exited with status {status}"
        command = f"systemctl status {quote(agent)}"
        yield Fact("agent-failed", reason[:_LONGEST], command, subject=elected_by(agent))


def elected_by(agent: str) -> str:
    """Return the unit that an instance of raftd-elect@ elects."""
    unit = agent.removeprefix(AGENT).removesuffix(".service")
    return unit if unit.endswith((".service", ".target")) else f"{unit}.service"


def _enabled_agents() -> set[str]:
    patterns = (
        f"{top}/systemd/system/*.{kind}" for top in ("etc", "run") for kind in ("wants", "requires")
    )
    return {link.name for each in patterns for link in ROOT.glob(f"{each}/{AGENT}*")}


def _outdated() -> Iterator[Fact]:
    links = sorted(ROOT.glob("run/raftd-outdated/*.service"))
    units = [link.name for link in links if str(link.readlink()) == invocation(link.name)]
    if not units:
        return
    cause = f"outdated libraries are still in use by {', '.join(units)}"
    if all(unit.startswith("raftd@") for unit in units):
        yield Fact("restart-pending", cause, "raftctl restart")
        return
    fences = [unit for unit in units if unit.startswith("raftd-fence@")]
    # Restarting a watchdog daemon would stop the services that a plain drain has left behind.
    steps = ["raftctl drain --strict" if fences else "raftctl drain"]
    steps += [f"systemctl restart {quote(fence)}" for fence in fences]
    steps.append("raftctl undrain")
    cause += (
        ". To load the new ones, move the services off this host at a convenient time, which"
        " briefly interrupts them"
    )
    yield Fact("restart-pending", cause, " && ".join(steps))


def invocation(unit: str) -> str:
    """Return the ID of a unit's current run, or an empty string if the unit does not run."""
    with suppress(OSError):
        return str((ROOT / "run/systemd/units" / f"invocation:{unit}").readlink())
    return ""
