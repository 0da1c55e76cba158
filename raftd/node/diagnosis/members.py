"""`Diagnosis.findings` compares the reports of all members and derives findings from them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from raftd.findings import CLUSTER, Finding, finding, ordered
from raftd.node.admin.reports import ClusterStatus, MemberStatus, NodeReport
from raftd.node.diagnosis import links, units
from raftd.quantities import duration
from raftd.raft.configuration import Configuration
from raftd.raft.state import Settings
from raftd.transport.troubles import is_unresolved, loses_large, origin_in
from raftd.workloads.clocks import majority_bounds

MAX_CLOCK_ERROR_MS = 500
"""A larger clock offset from the other members causes a warning. Nothing else depends on it."""
_USABLE_CLOCK_ERROR_MS = 5000
"""With a larger clock offset, the timestamp of an entry cannot be used to determine its age."""
_EXPLAIN_A_PROBLEM = {"state-diverged", "disk-full", "disk-stalled"}
_RECENT_MS = 60_000
"""A lost large message blocks its connection, so its recipient can be silent for this long."""
_EXPLAIN_A_LAG = {
    *_EXPLAIN_A_PROBLEM,
    *("member-down", "member-refused", "member-not-joined", "link-down"),
}


def wrong_clocks(reports: Mapping[str, NodeReport]) -> dict[str, str]:
    """Return a warning for each member whose clock differs from the majority's. If no majority
    agrees, the wrong clock cannot be identified, and there is a single warning for CLUSTER."""
    bounds = majority_bounds((each.time_ms for each in reports.values()), len(reports))
    assert bounds is not None, "a node always has its own report"
    errors = {name: each.time_ms - bounds.earliest for name, each in reports.items()}
    wrong = {name: ms for name, ms in errors.items() if abs(ms) > MAX_CLOCK_ERROR_MS}
    if 2 * len(wrong) >= len(reports):
        return {
            CLUSTER: f"the clocks of {', '.join(sorted(reports))} differ by up to"
            f" {_spread_ms(reports) / 1000:.1f} s; check each host with timedatectl"
        }
    return {
        name: f"the clock is {abs(ms) / 1000:.1f} s {'ahead of' if ms > 0 else 'behind'} the other"
        " members; check it with timedatectl"
        for name, ms in wrong.items()
    }


def _spread_ms(reports: Mapping[str, NodeReport]) -> int:
    clocks = [report.time_ms for report in reports.values()]
    return max(clocks) - min(clocks)


class Diagnosis:
    """Diagnoses the cluster from the reports that this node has collected.

    `refused` lists the members that others refuse. `refusing` lists those that refuse this node."""

    def __init__(
        self,
        status: ClusterStatus,
        reports: Mapping[str, NodeReport],
        configuration: Configuration,
        settings: Settings,
        *,
        refused: Collection[str],
        refusing: Collection[str],
    ) -> None:
        self._status = status
        self._reports = reports
        self._vitals = {name: each.vitals for name, each in reports.items() if each.vitals}
        self._configuration = configuration
        self._refused = refused
        self._refusing = refusing
        self._moment_ms = settings.heartbeat_interval * 3000
        """Three heartbeat intervals. A member that was heard within this time is running."""
        self._silence_ms = settings.election_timeout[1] * 1500
        """Within this time, a member without a leader asks for votes."""
        self._leader = reports.get(status.leader or "")
        followers = self._leader.peers if self._leader else ()
        self._answered_ms = {each.name: each.last_contact_ms or 0 for each in followers}
        """For each follower, the time since it last responded to the leader."""

    def findings(self) -> tuple[Finding, ...]:
        found = [each for vitals in self._vitals.values() for each in vitals.findings]
        found = self._with_blocked_links(units.merged(found))
        if _spread_ms(self._reports) <= _USABLE_CLOCK_ERROR_MS:
            found += [each for vitals in self._vitals.values() for each in vitals.by_clock]
        too_large = list(links.too_large(self._vitals))
        explained = {each.subject for each in found if each.code in _EXPLAIN_A_PROBLEM}
        explained |= {each.subject for each in too_large}
        found += too_large
        for member in self._status.members:
            if member.name not in explained:
                found += self._member(member)
        found += [*self._quorum(), *self._differences()]
        stopped = {each.subject for each in found if each.code in _EXPLAIN_A_LAG}
        stopped |= {each.subject for each in too_large}
        implied = {("follower-behind", name) for name in stopped}
        implied |= {("disk-low", each.subject) for each in found if each.code == "disk-full"}
        return ordered(each for each in found if (each.code, each.subject) not in implied)

    def _with_blocked_links(self, found: list[Finding]) -> list[Finding]:
        """Let a blocked link block a reboot at both of its ends, as long as both respond."""
        blocked = [
            replace(each, blocks_reboot=each.blocks_reboot or each.subject == self._status.node)
            for each in found
            if each.code == "link-blocked" and each.subject in self._reports
        ]
        others = [each for each in found if each.code != "link-blocked"]
        return others + sorted(blocked, key=lambda each: not each.blocks_reboot)

    def _quorum(self) -> Iterator[Finding]:
        status, reason = self._status, f"cannot write: {self._status.reason}"
        working = [m for m in status.members if m.voter and m.reachable and not m.problem]
        leader_works = self._leader is not None and self._leader.has_quorum
        if leader_works and self._reports[status.node].leader is None:
            cause = f"cannot serve clients: no contact with the leader, {status.leader}"
            yield finding("not-ready", status.node, cause, "raftctl doctor", status.leader)
        if status.restore_wait_ms:
            cause = "the cluster was just restored or recovered, and grants no leases or locks yet"
            yield finding("restore-waiting", CLUSTER, cause, "raftctl status")
        if status.writable:
            yield from self._tolerance([each.name for each in working])
        elif status.removed or not status.members:
            yield finding("not-a-member", status.node, reason, _journal(status.node), status.node)
        elif leader_works:
            yield finding("no-progress", CLUSTER, reason, "raftctl doctor", status.leader)
        elif status.voters > 1 and not self._refusing and self._reports.keys() == {status.node}:
            yield self._isolated(reason)
        elif len(working) < status.quorum:
            other = next((m.name for m in status.members if m.voter and not m.reachable), None)
            yield finding("no-quorum", CLUSTER, reason, "raftctl doctor", other)
        elif self._leader is not None and self._leader.uncommitted_ms:
            yield finding("no-progress", CLUSTER, reason, "raftctl doctor", status.leader)
        else:
            yield finding("no-leader", CLUSTER, reason, "raftctl explain")

    def _isolated(self, reason: str) -> Finding:
        asked = self._status.node
        for member in self._status.members:
            trouble = self._trouble(asked, member)
            if (known := links.remedy(asked, member, trouble)) is not None:
                cause = f"{reason}. {member.name} at {trouble}; {known.advice}"
                return finding("no-quorum", CLUSTER, cause, known.command, known.on)
        cause = (
            f"{reason}. If the other nodes are running, a firewall or a network partition has"
            f" isolated {asked}"
        )
        return finding("no-quorum", CLUSTER, cause, "ip route", asked)

    def _trouble(self, source: str, member: MemberStatus) -> str:
        """Return why the calls from `source` to the member fail, or "" if no cause is known."""
        return self._vitals[source].troubles.get(member.name, "") if source in self._vitals else ""

    def _link(self, source: str, member: MemberStatus, although: str) -> Finding:
        return links.link_down(source, member, self._trouble(source, member), although)

    def _tolerance(self, working: list[str]) -> Iterator[Finding]:
        """Report that a failure has left no voter to spare. A voter counts only if it also responds
        to the leader. A healthy cluster of one or two voters is a choice, and is not reported."""
        status = self._status
        left = [name for name in working if self._answered_ms.get(name, 0) <= self._silence_ms]
        if len(left) < status.voters and status.failures_tolerated <= len(working) - len(left):
            cause = f"one more failure will stop the cluster: a quorum needs {', '.join(left)}"
            yield finding(
                "no-tolerance", CLUSTER, cause, "raftctl status", blocks=status.node in left
            )

    def _member(self, member: MemberStatus) -> Iterator[Finding]:
        name, problem = member.name, member.problem or ""
        if not self._configuration.has_joined(name):
            yield finding("member-not-joined", name, problem, f"raftctl members token {name}")
        elif name in self._refused or (name == self._status.node and self._refusing):
            yield finding("member-refused", name, problem, _journal(name), name)
        elif not member.reachable:
            if name not in self._refusing:
                yield self._silent(member)
        elif problem:
            yield finding("member-problem", name, problem, _journal(name), name)
        else:
            yield from self._links_to(member)
        report = self._reports.get(name)
        if report and report.warning and not report.vitals:
            yield finding("member-warning", name, report.warning, _journal(name), name)

    def _silent(self, member: MemberStatus) -> Finding:
        """Return the finding for a member that does not respond. If its messages still reach some
        node, the member is running and the network is at fault."""
        name, asked = member.name, self._status.node
        heard = {by: v.heard_ms[name] for by, v in self._vitals.items() if name in v.heard_ms}
        leader = self._status.leader or ""
        unanswered_ms = self._answered_ms.get(name, 0) - self._moment_ms
        if heard.get(leader, self._silence_ms) < min(unanswered_ms, self._silence_ms):
            return self._link(
                leader, member, f"messages from {name} reach {leader} (a one-way partition)"
            )
        for witness in sorted(heard, key=lambda each: each != asked):
            if heard[witness] < self._moment_ms:
                kind = "one-way" if witness == asked else "partial"
                return self._link(
                    asked, member, f"messages from {name} reach {witness} (a {kind} partition)"
                )
        if loses_large(self._trouble(leader, member)) and heard.get(leader, 0) < _RECENT_MS:
            return self._link(leader, member, f"{name} is running")
        calls = min(heard.values(), default=self._silence_ms) < self._silence_ms
        if calls and origin_in(self._trouble(asked, member)):
            return self._link(asked, member, f"{name} is running")
        cause = "the node does not respond"
        if heard:
            cause += f" (last contact {duration(min(heard.values()))} ago)"
        why = member.problem or "the network is dropping packets, or the host or process is hung"
        if is_unresolved(why) and (known := links.remedy(asked, member, why)):
            cause += f": {why}; {known.advice}"
            return finding("member-down", name, cause, known.command, known.on)
        return finding("member-down", name, f"{cause}: {why}", "raftctl doctor", name)

    def _links_to(self, member: MemberStatus) -> Iterator[Finding]:
        """Report the nodes that cannot reach a member although it responds to this node."""
        name, asked = member.name, self._status.node
        failing = [by for by, vitals in self._vitals.items() if name in vitals.troubles]
        if self._leader and self._answered_ms.get(name, 0) > self._silence_ms:
            failing.insert(0, self._leader.name)
        for other in failing:
            if name == asked:
                yield self._link(
                    other, member, f"messages from {name} reach {other} (a one-way partition)"
                )
            elif other != asked or loses_large(self._trouble(other, member)):
                yield self._link(other, member, f"{asked} can (a partial partition)")

    def _differences(self) -> Iterator[Finding]:
        reports = self._reports
        for name, cause in wrong_clocks(reports).items():
            yield finding(
                "clock-wrong", name, cause, "timedatectl", name if name in reports else None
            )
        if versions := _describe_mismatch({name: each.version for name, each in reports.items()}):
            oldest = min(reports.values(), key=lambda each: _numbers(each.version)).name
            cause = f"the raftd version is {versions}; upgrade and restart the older nodes"
            yield finding("versions-mixed", CLUSTER, cause, "apt policy raftd", oldest)
        asked = self._status.node
        for key in self._vitals[asked].limits:
            values = {name: v.limits[key] for name, v in self._vitals.items() if key in v.limits}
            if mismatch := _describe_mismatch(values):
                odd = min(sorted(values), key=lambda name: [*values.values()].count(values[name]))
                cause = (
                    f"the setting is {mismatch}; set the same value on all nodes, and restart the"
                    " nodes that you change"
                )
                yield finding("limits-mixed", key, cause, f"editor /etc/raftd/{odd}.toml", odd)


def _describe_mismatch(values: Mapping[str, str]) -> str | None:
    """Describe differing values, as in "1 on a, b and 2 on c". Return None if all are equal."""
    groups: dict[str, list[str]] = {}
    for name in sorted(values):
        groups.setdefault(values[name], []).append(name)
    parts = [f"{value} on {', '.join(names)}" for value, names in groups.items()]
    return " and ".join(parts) if len(parts) > 1 else None


def _numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".") if part.isdecimal()]


def _journal(name: str) -> str:
    return f"journalctl -e -u raftd@{name}"
