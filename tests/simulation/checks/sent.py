"""What a node may send, by what all nodes know. What it may send by its own disk is the business of
tests/raftd/raft/durability_law.py.

Votes are counted here: one in a term, over all lives.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftd.raft.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
    Message,
    RequestVoteRequest,
    RequestVoteResponse,
)
from raftd.raft.state import Role
from raftd.raft.update import Outgoing
from tests.raftd.raft.durability_law import check_durable
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.checks.checker import Checker
    from tests.simulation.simulator.process import Process

DURABILITY = "durable before it is said"


class SentMessages:
    def __init__(self, checker: Checker) -> None:
        self._checker = checker

    def check(self, process: Process, out: Outgoing) -> None:
        """Raises Violation."""
        self._look(process, out.to, out.message)
        try:
            check_durable(
                process.name,
                out,
                process.host.durable,
                campaigns=process.state.role is Role.CANDIDATE,
            )
        except AssertionError as error:
            raise Violation(DURABILITY, str(error)) from error

    def _look(self, process: Process, to: str, message: Message) -> None:
        match message:
            case RequestVoteRequest() if not message.pre_vote:
                self._vote(process.name, message.term, process.name)
            case RequestVoteResponse() if message.vote_granted and not message.pre_vote:
                self._vote(process.name, message.term, to)
            case AppendEntriesRequest():
                self._entries(process, message)
            case AppendEntriesResponse() if message.success:
                self._acknowledgement(process, message)
            case InstallSnapshotRequest():
                index = message.last_included_index
                if self._checker.committed[index - 1] != message.last_included_term:
                    raise Violation("snapshot", f"{process.name} sends one of a wrong term")

    def _vote(self, voter: str, term: int, candidate: str) -> None:
        known = self._checker.votes.setdefault((voter, term), candidate)
        if known != candidate:
            raise Violation(
                "one vote a term",
                f"{voter} votes for {candidate} in term {term}, after {known}",
            )

    def _acknowledgement(self, process: Process, message: AppendEntriesResponse) -> None:
        """What it has on its disk is what the leader has there."""
        durable, index = process.host.durable, message.match_index
        if durable.hard_state.current_term > message.term:
            return  # said too late to count for anybody
        leader = self._checker.leaders.get(message.term)
        if leader is None or leader.is_dead or leader.state.current_term != message.term:
            return
        theirs = leader.log.term(index)
        if theirs is not None and not durable.log.has(index, theirs):
            raise Violation(
                DURABILITY,
                f"{process.name} confirms entry {index}, but its disk has another one than the"
                f" leader, of term {durable.log.term(index)} and not {theirs}",
            )

    def _entries(self, process: Process, message: AppendEntriesRequest) -> None:
        checker, log = self._checker, process.log
        if checker.leaders.get(message.term) is not process:
            raise Violation(
                "election safety", f"{process.name} sends entries in term {message.term}"
            )
        if message.leader_commit > len(checker.committed):
            raise Violation(
                "commit rule", f"{process.name} says {message.leader_commit} is committed"
            )
        if process.state.current_term != message.term:
            return
        pairs = [(message.prev_log_index, message.prev_log_term)]
        pairs += [(entry.index, entry.term) for entry in message.entries]
        for index, term in pairs:
            if log.term(index) not in {term, None}:
                raise Violation(
                    "log matching",
                    f"{process.name} sends entry {index} of term {term}, but has one of term"
                    f" {log.term(index)}",
                )
