"""`raftctl units add` and `set`: set up or change the failover of a set on this host."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any

import click

from raftctl.commands.ha.units_change import change
from raftctl.commands.ha.units_record import accept_option
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import (
    complete_disks,
    complete_interfaces,
    complete_services,
    complete_units,
)
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.cluster import node_calls
from raftd.ha.local import settings
from raftd.ha.provision import existing, own_files, request
from raftd.setting_table import Option

_WITHOUT_SETTING = (
    "accept",
    "address",
    "disk",
    "remove_address",
    "no_check",
    "no_preflight",
    "no_notify",
)
"""The options of `set` that change something, and are not in `settings.OPTIONS`."""
_EXAMPLES = """
raftctl units add 192.0.2.10/24 --check http://localhost/
raftctl units add nginx --address 192.0.2.10/24 --ttl 3s
raftctl units add nginx --preflight 'nginx -t'
raftctl units add postgresql --disk shop --address 192.0.2.10/24
raftctl units add 192.0.2.10/24 2001:db8::10/64 --name web
"""
_SET_EXAMPLES = """
raftctl units set nginx --ttl 5s
raftctl units set nginx --address 192.0.2.11/24
raftctl units set nginx --remove-address 192.0.2.10
raftctl units set postgresql --check-grace 10min
raftctl units set nginx --no-check --ttl default
"""


def _setting_option(key: str, option: Option) -> Callable[..., Any]:
    """Return the option for a setting. Its parameter is named `key`, and is None if omitted."""
    if option.metavar is not None:
        return click.option(option.name, key, metavar=option.metavar, help=option.help)
    negation = f"--no-{option.name.removeprefix('--')}"
    return click.option(f"{option.name}/{negation}", key, default=None, help=option.help)


_OPTIONS = (
    click.option(
        "--address",
        multiple=True,
        metavar="ADDRESS",
        help="Move this floating address with UNIT. Can be repeated.",
    ),
    click.option(
        "--interface",
        metavar="NAME",
        shell_complete=complete_interfaces,
        help="Use this interface (default: the one in the address's network).",
    ),
    click.option(
        "--disk",
        multiple=True,
        metavar="NAME",
        shell_complete=complete_disks,
        help="Mount this replicated disk before UNIT starts. Can be repeated.",
    ),
    *(_setting_option(key, option) for key, option in settings.OPTIONS.items()),
    accept_option,
    click.option(
        "--force",
        is_flag=True,
        help="Skip the probe of a new address, and accept a failing check or a missing watchdog.",
    ),
    click.option("--dry-run", is_flag=True, help="Validate and show the changes, but make none."),
)


def _shared_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("words", nargs=-1, metavar="UNIT|ADDRESS...", shell_complete=complete_services)
@click.option("--name", metavar="NAME", help="Group addresses without a service as NAME.target.")
@click.option(
    "--replace", is_flag=True, help="Drop the existing addresses and settings that you omit."
)
@_shared_options
@pass_connection
def add(connection: CommandConnection, /, **given: Any) -> None:
    """Set up failover for a service or a floating address.

    Run the same command as root on each host that may run the service. Start with the host that has
    the service's data: the first host keeps the service running, and the other hosts stop it and
    become standbys.

    The command refuses a setup that could corrupt or lose data in a failover: a service with data
    on a local disk, a shared disk or container that raftd cannot be sure to stop, or a host that
    lacks a mount, the fencing or the exclusive check of the other hosts. The error names the safe
    setup, and the risk that you can --accept instead (see `raftctl units record`).

    UNIT is a systemd service or target. ADDRESS is an unused IPv4 or IPv6 address with the prefix
    length of its network, and optionally an interface: 192.0.2.10/24 or 192.0.2.10/24/eth1.

    The command changes only this host. It writes the drop-ins and the settings file, disables the
    service and its triggers, and enables the agent. Files that you wrote or edited are never
    overwritten.

    If you repeat the command, it refuses to drop an address or a setting. To change only one thing,
    use `raftctl units set`. With --replace, the command drops the addresses and settings that you
    omit, but keeps disks. At a terminal, you have 10 seconds to press Ctrl-C before the command
    drops a live address or stops a service with local data.

    The exit status is 6 if the setup is refused, which changes nothing, and 1 if the service fails
    to start. It is 5 if this host lacks the service or a copy of a disk.
    """
    asked = request.for_units(given["words"], given["address"], given["interface"], given["name"])
    asked = request.with_settings(asked, given)._replace(may_drop=given["replace"])
    status = connection.do(node_calls.status())
    with own_files.locked():
        change(connection, status, asked, given, may_pause=os.isatty(2))


@click.command("set", cls=Command, examples=_SET_EXAMPLES)
@click.argument("unit", shell_complete=complete_units)
@click.option(
    "--remove-address",
    multiple=True,
    metavar="ADDRESS",
    help="Stop and remove this floating address. Can be repeated.",
)
@click.option("--no-check", is_flag=True, help="Remove the health check.")
@click.option("--no-preflight", is_flag=True, help="Remove the preflight command.")
@click.option("--no-notify", is_flag=True, help="Remove the notify command.")
@_shared_options
@pass_connection
def set_(connection: CommandConnection, /, unit: str, **given: Any) -> None:
    """Change the addresses or settings of an elected service.

    Run the same command as root on each host of UNIT. It changes only what you specify, and the
    service keeps running. To reset a TIME, specify the word "default". A running service keeps its
    old TTL, stop time and fencing until you move it.

    The exit status is 5 if UNIT is not set up on this host. It is 6 if the change is refused, for
    example because it contradicts a file that you edited. A refusal changes nothing.
    """
    is_named = any(given[option] for option in _WITHOUT_SETTING)
    added = request.address_units(given["address"], given["interface"])
    if not is_named and all(given[key] is None for key in settings.OPTIONS):
        raise click.UsageError("Specify what to change, as in --ttl 5s.")
    status = connection.do(node_calls.status())
    with own_files.locked():
        asked = existing.changed(unit, added, given["remove_address"])
        change(connection, status, request.with_settings(asked, given), given)
