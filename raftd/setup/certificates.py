"""`raftd certificates`: creates the TLS certificates of the nodes, with openssl(1).

The cluster's certificate authority (raftd.config.authority) signs them.
"""

from __future__ import annotations

import contextlib
import shlex
from pathlib import Path

import click

from raftd.config import authority, credentials, places, say, settings
from raftd.config.authority import AUTHORITY_DAYS, NODE_DAYS
from raftd.config.config import ConfigError, load
from raftd.exit_status import ExitStatus
from raftd.setting_table import InvalidSetting
from raftd.setup import earlier_authority, hosts
from raftd.setup.failures import exit_statuses
from raftd.wire import address


@click.command(short_help="Create or revoke the TLS certificates of nodes.")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option(
    "--directory",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    help="The directory of the CA and the certificates. Default: tls/ in the configuration "
    "directory.",
)
@click.option(
    "--days",
    type=click.IntRange(1, AUTHORITY_DAYS),
    default=NODE_DAYS,
    show_default=True,
    help="The validity period of the node certificates, in days.",
)
@click.option("--renew", is_flag=True, help="Replace existing node certificates. The CA is kept.")
@click.option(
    "--revoke",
    is_flag=True,
    help="Revoke the certificates of NAME, for example because its host was removed, lost or sold. "
    "This writes the revocation list crl.pem, which you then send to the nodes.",
)
def certificates(
    names: tuple[str, ...], directory: Path | None, days: int, renew: bool, revoke: bool
) -> None:
    """Create or revoke the TLS certificates of the nodes NAME...

    Use this command for a cluster that was set up with `raftd init --tls`. Run it on one host only.
    It prints the commands that copy the files to the other hosts.

    One certificate authority (CA) must sign all certificates of a cluster. The first run creates
    the CA, in ca.pem and ca.key. Keep ca.key safe: anyone who has it can add members to the
    cluster, and the nodes do not need it.
    """
    if authority.NAME in names:
        raise click.UsageError(f"the name {authority.NAME} is reserved for the CA; choose another")
    for name in names:
        _validate_name(name)
    if renew and revoke:
        raise click.UsageError("--revoke and --renew cannot be combined; revoke first, then renew")
    place = (directory or places.configuration_directory() / "tls").absolute()
    with exit_statuses():
        if revoke:
            _authority(place, make=False)
            _revoke(place, names)
            return
        if not place.is_dir():
            place.mkdir(parents=True)
            place.chmod(0o755)  # nodes run as another user
        _authority(place, make=True)
        for name in names:
            if (place / f"{name}.pem").exists() and not renew:
                click.echo(f"{place / name}.pem  exists; use --renew to replace it")
            else:
                authority.issue(place, name, days)
                _print_created(place, name, days)
    _print_copy_commands(place, names, is_used_here=directory is None)
    click.echo(f"\nOnly `raftd certificates` needs {place}/ca.key and ca.issued: keep them safe.")


def _validate_name(name: str) -> None:
    """Raise click.UsageError unless `name` is valid for a node and for a certificate."""
    try:
        settings.name(name)
    except InvalidSetting as wrong:
        raise click.UsageError(str(wrong)) from None
    if not credentials.is_certifiable(name):
        raise click.UsageError(f"{name!r} cannot be used in a certificate; choose another name")


def _print_copy_commands(place: Path, names: tuple[str, ...], *, is_used_here: bool) -> None:
    """Print a command for each node on another host. With `is_used_here`, the nodes of this host
    find their certificates in `place`."""
    urls = _addresses(place.parent)
    others = [
        name for name in names if not (is_used_here and name in urls and hosts.is_here(urls[name]))
    ]
    if others:
        click.echo("\nCopy them to the other hosts, where raftd must be installed:\n")
    target = places.SYSTEM_CONFIGURATION / "tls"
    common = " ".join(file for file in ("ca.pem", "crl.pem") if (place / file).exists())
    for name in others:
        host = address.parse(urls[name]).host if name in urls else f"HOST-OF-{name}"
        files = f"{common} {name}.pem {name}.key"
        click.echo(f"  tar -C {shlex.quote(str(place))} -cf - {files} | ssh root@{host} \\")
        work = f"mkdir -p -m 755 {target} && cd {target} && tar -xof - && chown"
        click.echo(f"    '{work} {credentials.SERVICE_USER} {name}.key'")


def _addresses(directory: Path) -> dict[str, str]:
    """Return name -> address for all nodes in the configurations in `directory`."""
    found: dict[str, str] = {}
    for file in directory.glob("*.toml"):
        with contextlib.suppress(ConfigError):
            found |= load(file).members
    return {name: url for name, url in found.items() if "tcp://" in url}


def _authority(place: Path, *, make: bool) -> None:
    """Check that the files of the CA exist. With `make`, create them if all are missing."""
    earlier_authority.adopt(place)
    files = [place / f"{authority.NAME}.{suffix}" for suffix in ("pem", "key", "issued")]
    lost = [file for file in files if not file.exists()]
    if make and lost == files:
        authority.create(place)
        _print_created(place, authority.NAME, AUTHORITY_DAYS)
        click.echo(
            "This is a new certificate authority. If the cluster has one already, delete these"
            "\nfiles, and run this command on the host that has its ca.key.\n"
        )
    elif lost:
        say.fail(
            f"{lost[0]} is missing; restore it, or choose another --directory",
            ExitStatus.USAGE,
        )


def _revoke(place: Path, names: tuple[str, ...]) -> None:
    try:
        authority.revoke(place, names)
    except authority.NotIssued as error:
        say.fail(str(error), ExitStatus.USAGE)
    click.echo(f"{place}/crl.pem  created: it revokes the certificates of {', '.join(names)}")
    click.echo("\nSend it to all nodes, from any host of the cluster:")
    click.echo(f"\n  raftctl members revoke {place}/crl.pem")


def _print_created(place: Path, name: str, days: int) -> None:
    click.echo(f"{place / name}.pem  created, valid for {days} days")
