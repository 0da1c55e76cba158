"""`raftd repair DIR`: remove the corrupt parts of a data directory, as planned by repair.py."""

from __future__ import annotations

from pathlib import Path

import click

from raftd.offline import offline
from raftd.offline.inspect import DIRECTORY
from raftd.offline.repair import Cut, Plan, carry_out, make_plan


@click.command("repair", short_help="Repair the data directory of a stopped node.")
@DIRECTORY
@click.option(
    "--yes",
    "digest",
    metavar="HASH",
    help="Confirm the plan with this hash. Default: ask for it.",
)
def repair(directory: Path, digest: str | None) -> None:
    """Repair the damaged data directory DIR of a stopped node by removing the damaged parts.

    If no acknowledged entry can be lost, the repair starts at once. Otherwise the command shows its
    plan and asks you to confirm it by typing its hash. The removed parts are kept in
    DIR/set-aside-TIME.
    """
    with offline.exit_statuses(), offline.open_stopped(directory) as stopped:
        plan = make_plan(stopped)
        if not plan.steps:
            click.echo(f"{directory} has no damage: nothing to repair.")
            return
        aside = directory / f"set-aside-{offline.stamp()}"
        _show(plan, directory, aside)
        if plan.lost is not None:
            offline.demand(plan.digest, digest, f"raftd repair {directory}")
        carry_out(stopped, plan, aside)
        loaded = stopped.load()
        click.echo(
            f"Done: the log ends at entry {loaded.last_index}; the removed parts are in {aside}."
        )


def _show(plan: Plan, directory: Path, aside: Path) -> None:
    click.echo(f"Repair of {plan.node} in {directory}; {aside.name} keeps what is removed:")
    for step in plan.steps:
        name = step.path.relative_to(directory)
        what = f"cut {name} at byte {step.offset}" if isinstance(step, Cut) else f"move {name}"
        click.echo(offline.clean(f"  {what}: {step.why}"))
    if plan.lost is None:
        click.echo("This loses no acknowledged entry.")
        return
    first, last = plan.lost
    click.echo(
        f"\nTHIS LOSES ENTRIES {first} TO {last}, and perhaps later ones, which this node may have"
        "\nacknowledged. Afterwards it cannot rejoin its cluster. If a majority of the members"
        "\nworks, do not repair it: replace the member. If this is the best copy that is left,"
        "\nrepair it and then run `raftd recover`."
    )
