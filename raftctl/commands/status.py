"""`raftctl status`: shows the health of the cluster and its members."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import click

from raftctl import check, status_view
from raftctl.exit_codes import ExitCode
from raftctl.failure import Failure
from raftctl.options import Command, pass_session
from raftctl.reboot import turns
from raftctl.session import Session
from raftctl.text import clean
from raftd.client.protocol import NODE

if TYPE_CHECKING:
    from raftctl.answers import Status

_ASKING_AROUND_MS = 1000
"""How long the node waits for the other members. A member that takes longer counts as down."""
_EXAMPLES = """
raftctl status
raftctl status --check      one line, for Nagios, Icinga or Checkmk
raftctl status -o json | jq -r '.must_not_stop[]'
"""


def fetch(session: Session) -> dict[str, Any]:
    """Return the cluster status exactly as the node reports it."""
    timeout_ms = min(session.timeout_ms, _ASKING_AROUND_MS)
    status = session.call(f"{NODE}.GetStatus", {"timeout_ms": timeout_ms})["status"]
    assert isinstance(status, dict)
    return status


@click.command(cls=Command, examples=_EXAMPLES)
@click.option("--check", "checks", is_flag=True, help="One line and exit code for monitoring.")
@pass_session
def status(session: Session, checks: bool) -> int:
    """Show whether the cluster can write, and how its members are.

    \b
    Can write     now, through any node; if not, why not
    Leader        who leads, in which term, since when
    Tolerates     how many more voters may fail until it cannot write
    Safe to stop  which node may be stopped now without losing the quorum

    Per member: CONTACT is when it last answered, MATCH the last index it is known to
    share with the leader, BEHIND how many entries it lacks, LOG the indexes it stores.

    Without a quorum, it shows what this node knows. The exit code is 0 if the cluster can write,
    and 4 if it cannot.

    With --check it is that of a plugin for Nagios, Icinga or Checkmk:

    \b
    0  ok        there is no finding (see `raftctl doctor`)
    1  warning   the cluster can write, but something is wrong with a member,
                 a service, a job, a reboot or a backup
    2  critical  it cannot write, also while a leader is being elected; a
                 service runs nowhere; or no node of this host answers
    3  unknown   the node of this host cannot be asked, for instance because
                 you lack the permission; or it cannot read the state of
                 services and jobs
    """
    now_ms = time.time_ns() // 1_000_000
    if checks:
        return _check(session, now_ms)
    answer = turns.warn(session, fetch(session), now_ms)
    printer = session.printer
    if session.json:
        printer.json(answer)
    else:
        shape: Status = answer  # type: ignore[assignment]
        printer.lines(status_view.lines(shape, printer.columns, printer.paint, now_ms))
    return ExitCode.OK if answer["writable"] else ExitCode.NO_QUORUM


def _check(session: Session, now_ms: int) -> int:
    try:
        state, sentence = check.judge(turns.warn(session, fetch(session), now_ms))  # type: ignore[arg-type]
    except Failure as failure:
        state, sentence = check.of_failure(failure)
    except (LookupError, TypeError):
        state, sentence = check.State.UNKNOWN, "the daemon's answer makes no sense"
    if session.json:
        session.printer.json({"state": state.name.lower(), "reason": sentence})
    else:
        session.printer.lines([clean(f"RAFTD {state.name}: {sentence}")])
    return state
