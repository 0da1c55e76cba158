"""`raftctl units remove`: undoes `raftctl units add` on this host."""

from __future__ import annotations

import shlex
from typing import Any

import click

from raftctl.commands.ha.units_report import report
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.cluster import set_hosts, survey
from raftd.ha.provision import adding, own_files
from raftd.ha.provision.existing import local_unit
from raftd.ha.provision.plan import agent_unit
from raftd.ha.provision.removing import Removal, cluster_status, forget_host
from raftd.reports import ClusterStatus

_EXAMPLES = """
raftctl units remove 192.0.2.10
raftctl units remove nginx
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("unit", shell_complete=complete_units)
@click.option("--dry-run", is_flag=True, help="Validate and show the changes, but make none.")
@pass_connection
def remove(connection: CommandConnection, unit: str, dry_run: bool) -> None:
    """Remove a service or a floating address from this host.

    Run this command as root. It stops UNIT on this host, disables its agent, and deletes the files
    of `raftctl units add` unless you have edited them. It never starts or enables the service. If
    UNIT is not set up on this host, it only ends the warning that the host lacks UNIT.

    To remove UNIT from all hosts, first run `raftctl units stop`. The last host also deletes the
    cluster's records of UNIT. To remove only the holder of a service, first run `raftctl units
    move`. A floating address moves to a standby automatically. The command needs a quorum, unless
    this host's node reports that it has been removed.

    The exit status is 6 in maintenance mode, on the holder of a running service that has standbys,
    and if this host could afterwards start the service or its address, or mount its disk, beside
    another holder.
    """
    found: dict[str, Any] = {"unit": unit, "changed": False, "dry_run": dry_run}
    found |= {"deleted": [], "kept": [], "disabled": [], "remaining": [], "warnings": []}
    status = cluster_status(connection)
    with own_files.locked():
        if (name := local_unit(unit)) is None:
            _remove_absent(connection, status, found)
            return
        removal = Removal(
            connection, status, name, adding.current_graph(name, may_reload=not dry_run)
        )
        removal.check()
        warnings = [f"before another host runs {name}: {each}" for each in removal.risks()]
        if not dry_run:
            removal.apply()
    queue = survey.units(connection).get(name, []) if removal.is_member else []
    queue = [each for each in queue if each.node != status.node]
    warnings += [
        f"{each} was written or edited by hand: delete it if you no longer need it"
        for each in removal.kept
    ]
    warnings += [f"{each} is unreachable, and may still run {name}" for each in removal.unreachable]
    if removal.local_data:
        warnings.append(
            f"the cluster remembers which host has the data in {', '.join(removal.local_data)}"
            f" until you run `raftctl units forget {shlex.quote(name)}`"
        )
    found |= {
        "unit": name,
        "changed": True,
        "deleted": sorted(map(str, removal.deletes)),
        "kept": sorted(map(str, removal.kept)),
        "disabled": [agent_unit(name)],
        "remaining": [each.node for each in queue],
        "warnings": warnings,
    }
    step = ""
    absent = [*removal.unreachable, *removal.absent_hosts]
    if dry_run:
        step = "run the command without --dry-run"
    elif not removal.is_member:
        warnings.append(f"do not start {name} on this host while the cluster runs it")
    elif others := [*found["remaining"][1:], *absent, *found["remaining"][:1]]:
        step = (
            f"to end the failover, run the same command on {', then '.join(dict.fromkeys(others))}"
        )
        if removal.is_service:
            warnings.append(f"do not start {name} on this host: raftd no longer prevents that")
    elif removal.is_service:
        units = shlex.join([name, *removal.triggers])
        step = f"{name} is stopped. To run it without raftd: `systemctl enable --now {units}`"
    hosts = "; ".join(f"{each.node}: {each.state}" for each in queue)
    nobody = "no hosts" if removal.is_member else "unknown, because this node was removed"
    report(connection, found, [("Remaining", hosts or nobody)], step)


def _remove_absent(
    connection: CommandConnection, status: ClusterStatus, found: dict[str, Any]
) -> None:
    """Remove a unit that is not set up on this host, which the cluster may still expect here."""
    unit = found["unit"]
    name = None if status.removed else set_hosts.unit_named(connection, unit, status.node)
    if name is None:
        report(connection, found, [("Unchanged", f"{unit} is not set up on this host")], "")
        return
    if not found["dry_run"]:
        forget_host(connection, status, name)
    remaining = [candidate.node for candidate in survey.units(connection).get(name, [])]
    found = found | {"unit": name, "changed": True, "remaining": remaining}
    label = "Would forget" if found["dry_run"] else "Forgot"
    report(connection, found, [(label, f"that {status.node} should have {name}")], "")
