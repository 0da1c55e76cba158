"""Keeps the turn of a rolling reboot until the services that ran before the reboot run again.

A bad update would otherwise stop a service such as Patroni on one host after another. `record`
stores the services in the turn, and `wait` checks them after the boot.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto

from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.reboot import turns
from raftd.ha.reboot.this_host import Postponed, RebootHost
from raftd.ha.systemd.unit import Unit
from raftd.workloads.reboots import Turn, describe_failed

STABLE_S = 20
"""A service has come back when it has been active for this long without a restart."""
_PAUSE_S = 1.0


class Comeback(Enum):
    DONE = auto()
    """The service is stable, or is no longer expected to run."""
    STARTING = auto()
    RESTARTING = auto()
    """The service has failed since the boot, and systemd has restarted it or will do so."""
    FAILED = auto()


def record(connection: NodeConnection, host: RebootHost, turn: Turn) -> None:
    """Store the services that must come back in the turn. Raises Postponed, Failure."""
    services = _expected(host.units(["*.service"]), host.elected_units(), host.monotonic())
    if turns.update(connection, turn, lambda latest: latest._replace(services=services)) is None:
        raise Postponed("this host's turn has been ended")


def wait(connection: NodeConnection, host: RebootHost, turn: Turn) -> None:
    """Wait until the turn's services have come back.

    Raises Failure if one has failed or keeps restarting, and Postponed if one is still starting."""
    end_s = host.monotonic() + STABLE_S + connection.seconds
    while True:
        pending = _pending(host, turn.services)
        is_decided = all(state is Comeback.FAILED for state in pending.values())
        if is_decided or host.monotonic() >= end_s:
            break
        host.sleep(_PAUSE_S)

    failed = tuple(name for name, state in pending.items() if state is not Comeback.STARTING)
    if failed != turn.failed:
        turns.update(connection, turn, lambda latest: latest._replace(failed=failed))
    if failed:
        raise Failure(describe_failed(turn._replace(failed=failed)))
    if pending:
        raise Postponed(f"waiting until {', '.join(pending)} has been active for {STABLE_S} s")


def _pending(host: RebootHost, names: Sequence[str]) -> dict[str, Comeback]:
    """Return the services that have not come back."""
    services = host.units(names)
    pullers = {name for service in services if service.has_ended for name in service.pulled_by}
    started = {unit.id for unit in host.units(sorted(pullers)) if not unit.has_ended}
    now_s = host.monotonic()
    states = {service.id: _comeback(service, started, now_s) for service in services}
    return {name: state for name, state in states.items() if state is not Comeback.DONE}


def _expected(services: Iterable[Unit], elected: Collection[str], now_s: float) -> tuple[str, ...]:
    """Return the services that must be active again after the reboot."""
    names = []
    for service in services:
        is_crashing = service.restarts > 0 and now_s - service.since_s < STABLE_S
        is_working = service.is_active and not is_crashing
        if is_working and _is_daemon(service) and service.id not in elected:
            names.append(service.id)
    return tuple(sorted(names))


def _comeback(service: Unit, started: Collection[str], now_s: float) -> Comeback:
    """Return how far an expected service is after the boot.

    `started` are the units that pull in a stopped service, and are themselves active or starting.
    """
    is_stable = service.is_active and now_s - service.since_s >= STABLE_S
    if is_stable or not _is_daemon(service) or _has_finished(service):
        return Comeback.DONE
    if service.awaits_restart:
        return Comeback.RESTARTING
    if not service.has_ended:
        return Comeback.RESTARTING if service.restarts else Comeback.STARTING
    # An inactive service has not been started. Either a dependency has failed, or nothing needs it.
    is_wanted = any(name in started for name in service.pulled_by)
    return Comeback.FAILED if service.state == "failed" or is_wanted else Comeback.DONE


def _has_finished(service: Unit) -> bool:
    """Return whether the service has exited normally, or has an unmet condition."""
    has_exited_normally = service.result == "success" and service.began_s > 0
    is_stopped = service.state == "inactive" or service.awaits_restart
    return is_stopped and (has_exited_normally or service.was_skipped)


def _is_daemon(service: Unit) -> bool:
    """Return whether the service is meant to start at boot, and to keep running."""
    return (service.is_enabled or service.is_generated) and not service.is_oneshot
