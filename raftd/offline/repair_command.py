"""`raftd repair DIR`: remove the corrupt parts of a data directory, as planned by repair.py."""

from __future__ import annotations

from pathlib import Path

import click

from raftd.offline import offline
from raftd.offline.inspect import DIRECTORY
from raftd.offline.repair import Cut, Plan, apply_plan, make_plan, salvage_command


@click.command("repair", short_help="Repair the corrupt data directory of a stopped node.")
@DIRECTORY
@offline.PLAN_HASH
def repair(directory: Path, digest: str | None) -> None:
    """Repair the data directory DIR of a stopped node by removing corrupt data.

    Use this command if `raftd inspect` reports corruption. If the rest of the cluster still has a
    quorum, you can replace the member instead.

    If no acknowledged entry can be lost, the repair starts immediately. Otherwise, the command
    shows a plan and asks you to confirm it by typing the plan's hash. After such a repair, the node
    cannot rejoin its cluster; it can only start a new one with `raftd recover`.

    The removed data is saved in DIR/set-aside-TIME. If no repair is possible, `raftd recover
    --stale` may still save the keys.
    """
    with offline.exit_statuses(), offline.open_stopped(directory) as stopped:
        plan = make_plan(stopped)
        if not plan.steps:
            click.echo(f"No corruption found in {directory}: nothing to repair.")
            return
        aside = directory / f"set-aside-{offline.timestamp()}"
        _show(plan, directory, aside)
        if plan.lost is not None:
            _show_keys_in_state(stopped.last_applied(), plan, directory)
            offline.confirm_plan(plan.digest, digest, f"raftd repair {directory}")
        apply_plan(stopped, plan, aside)
        loaded = stopped.load()
        click.echo(
            f"Done: the log ends at entry {loaded.last_index}. The removed data is in {aside}."
        )


def _show_keys_in_state(applied: int, plan: Plan, directory: Path) -> None:
    """Say how to save the writes that the state has, but that the repair removes from the log."""
    if applied > plan.last_index:
        click.echo(
            f"\nThe state still has the writes up to entry {applied}. Before the repair, save them:"
            f"\n\n    {salvage_command(directory)}\n"
        )


def _show(plan: Plan, directory: Path, aside: Path) -> None:
    click.echo(f"Repair plan for {plan.node} in {directory} (removed data goes to {aside.name}):")
    for step in plan.steps:
        name = step.path.relative_to(directory)
        what = f"cut {name} at byte {step.offset}" if isinstance(step, Cut) else f"move {name}"
        click.echo(offline.escape(f"  {what}: {step.why}"))
    if plan.lost is None:
        click.echo("No acknowledged entries will be lost.")
        return
    first, last = plan.lost
    click.echo(
        f"\nTHIS LOSES ENTRIES {first} TO {last}, and possibly later ones, which this node may"
        "\nhave acknowledged. After the repair, the node cannot rejoin its cluster."
        "\nIf the cluster still has a quorum, do not repair this node: replace the member."
        "\nIf this is the best remaining copy of the data, repair it and then run"
        "\n`raftd recover`."
    )
