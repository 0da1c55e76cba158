"""`raftd init`: writes the configurations of a new cluster, from the names and addresses of nodes.

The same command writes on each host what that host needs. It writes nothing that a node would
reject, and starts nothing. With --tokens, first_host.py does the work instead.
"""

from __future__ import annotations

import sys
from pathlib import Path

import click

from raftd.config import places, say
from raftd.setup import hosts, new_file
from raftd.setup.output import OUTPUT, report
from raftd.wire import address

_EXAMPLES = """\b
Examples:
  raftd init --tokens node1=host1 node2=host2 node3=host3
      Run this on host1, and then `raftd join` on the other hosts.
  raftd init --tokens
      Prompt for the nodes.
  raftd init --tls node1=192.0.2.1 node2=192.0.2.2 node3=192.0.2.3
      Use your own CA. Run the same command on each host.
"""


@click.command(short_help="Set up a new cluster.", epilog=_EXAMPLES)
@click.argument("nodes", nargs=-1, metavar="[NAME=ADDRESS]...")
@click.option(
    "--tokens",
    is_flag=True,
    help="Start the first node on this host, and print a `raftd join` token for each other host. "
    "The nodes use TLS with automatic certificate rotation.",
)
@click.option(
    "--tls",
    is_flag=True,
    help="Encrypt the connections between nodes with certificates from `raftd certificates`.",
)
@click.option(
    "--trust-network",
    is_flag=True,
    help="Do not encrypt the connections between nodes. Anyone who can reach port 7001 can then "
    "read and change all data.",
)
@click.option(
    "--cluster",
    metavar="LABEL",
    default="",
    help="A label that distinguishes this cluster from another with the same names and addresses.",
)
@click.option(
    "--directory",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the files of all hosts to DIR, for you to copy. Default: write only this host's "
    f"files, to {places.SYSTEM_CONFIGURATION} or, for users other than root, to the user's "
    "configuration directory.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Replace existing configuration files, which are kept as .old, and proceed even if the "
    "example node node1 is in use or the other hosts already run nodes. Data is never deleted.",
)
@OUTPUT
def init(
    nodes: tuple[str, ...],
    tokens: bool,
    tls: bool,
    trust_network: bool,
    cluster: str,
    directory: Path | None,
    force: bool,
    output: str,
) -> None:
    """Set up a new cluster, with join tokens or with configuration files.

    With --tokens (recommended), run the command once, on the host of the first node in the list.
    It starts that node and prints a token for `raftd join` on each other host. If that node has
    been used as a single node without an address, such as the package's node1, the cluster keeps
    its data. If the command is interrupted, run it again.

    With --tls or --trust-network, run the same command on every host. It only writes configuration
    files for new nodes, and prints how to start them.

    NAME is the name of a node. ADDRESS is the host name or IP address at which the other nodes
    reach it, with an optional port (node1=192.0.2.1:7100). The default port is 7001. Further nodes
    on the same host get 7002, 7003 and so on.

    Without arguments, the command prompts for the nodes. A cluster of three nodes tolerates one
    failure, and a cluster of five tolerates two.
    """
    if tls and trust_network:
        raise click.UsageError("choose one of --tls (encrypt) and --trust-network (do not encrypt)")
    if not nodes and not sys.stdin.isatty():
        raise click.UsageError("list the nodes, as in node1=192.0.2.1 node2=192.0.2.2 ...")
    if tokens and (trust_network or cluster or directory):
        raise click.UsageError(
            "--tokens cannot be combined with --trust-network, --cluster or --directory"
        )
    if output == "json" and not (tokens and nodes):
        raise click.UsageError("-o json requires --tokens and a list of nodes")
    given = nodes or tuple(hosts.ask())
    if tokens:
        from raftd.setup import first_host  # noqa: PLC0415 - the daemon does not need it

        report(output, lambda: first_host.found(hosts.members(given, encrypted=True), force=force))
    else:
        _write_files(given, tls, trust_network, cluster, directory, force)


def _write_files(
    given: tuple[str, ...],
    tls: bool,
    trust_network: bool,
    cluster: str,
    directory: Path | None,
    force: bool,
) -> None:
    members = hosts.members(given, encrypted=tls)
    if trust_network and address.all_encrypted(members.values()):
        raise click.UsageError("all these addresses are encrypted; omit --trust-network")
    if not trust_network and not address.all_encrypted(members.values()):
        tls = hosts.ask_for_tls()
        trust_network = not tls
        members = hosts.members(given, encrypted=tls)
    here = [name for name, url in members.items() if hosts.is_here(url)]
    if directory is None and not here:
        raise click.UsageError(
            "none of these addresses belongs to this host; correct them, or use --directory DIR to "
            "write the files of all hosts"
        )
    written = here if directory is None else list(members)
    target = directory or places.configuration_directory()
    text = new_file.text_of(members, cluster, trust_network)
    configs = [
        new_file.write(target / f"{name}.toml", text, force=force, check_data=directory is None)
        for name in written
    ]
    if directory is None:
        new_file.remove_trial()
    for warning in configs[0].warnings:
        say.warning(warning.partition(": ")[2])
    for line in hosts.unknown(members):
        say.warning(line)
    _print_steps(members, written, directory, _same_command(given, tls, trust_network, cluster))


def _host(url: str) -> str:
    """Return the host of `url` in the form that scp(1) expects."""
    host = address.parse(url).host
    return f"[{host}]" if ":" in host else host


def _same_command(given: tuple[str, ...], tls: bool, trusted: bool, cluster: str) -> str:
    words = ["raftd init", *given]
    if tls:
        words.insert(1, "--tls")
    if trusted:
        words.insert(1, "--trust-network")
    if cluster:
        words.insert(1, f"--cluster '{cluster}'")
    return " ".join(words)


def _print_steps(
    members: dict[str, str], written: list[str], directory: Path | None, command: str
) -> None:
    count = len(members)
    spare = (count - 1) // 2
    survive = "no failure" if spare == 0 else f"the failure of {spare}"
    nodes = "nodes" if count > 1 else "node"
    click.echo(f"\n{count} {nodes}: the cluster survives {survive}. Next:\n")
    if any(address.parse(url).is_encrypted for url in members.values()):
        click.echo("  on one host only (it prints how to copy the files to the others):")
        place = f"--directory {directory / 'tls'} " if directory else ""
        click.echo(f"  raftd certificates {place}{' '.join(members)}\n")
    if directory is not None:
        for name in written:
            click.echo(f"  scp {directory / name}.toml root@{_host(members[name])}:/etc/raftd/")
        click.echo("\n  on each of these hosts, with the name of its node:")
        click.echo("  systemctl enable --now raftd@NAME")
    elif places.is_system(places.configuration_directory()):
        click.echo(f"  systemctl enable --now {' '.join(f'raftd@{name}' for name in written)}")
    else:
        for name in written:
            click.echo(f"  raftd run --config {places.configuration_directory() / name}.toml")
    others = [name for name in members if name not in written]
    if others:
        noun = "hosts" if len(others) > 1 else "host"
        click.echo(f"\n  on the {noun} of {', '.join(others)}:")
        click.echo(f"  {command}")
    click.echo("\n  then, on any of them:")
    several_here = directory is None and len(written) > 1
    option = f" --node {written[0]}" if several_here else ""
    click.echo(f"  raftctl{option} status")
