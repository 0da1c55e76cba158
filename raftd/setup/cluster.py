"""`raftd cluster`: runs a whole cluster on this host, with one process for each node.

Node N is called nodeN. All its files are in DIR/nodeN, also its configuration and its socket. Each
start writes the configurations again. The nodes communicate over DIR/nodeN/peer.sock, which only
their user can open, or with --base-port over TLS, with the certificates in DIR/tls. The addresses
stay those of the first start, because the nodes keep them in their logs.
"""

from __future__ import annotations

import io
import json
import os
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from pathlib import Path

import click

from raftd import quantities
from raftd.config import say, settings, toml_text
from raftd.config.check_config import load_or_exit
from raftd.config.config import Config
from raftd.setting_table import InvalidSetting
from raftd.setup.certificates import certificates
from raftd.setup.supervisor import Child, supervise
from raftd.wire import address

DEFAULT_NODES = 3
MAX_NODES = 9
CONFIGURATION = "raftd.toml"
SOCKET = "raftd.sock"
PEER_SOCKET = "peer.sock"


def _milliseconds(text: str) -> int:
    """Parse a duration. click reports a ValueError, and the configuration checks the range."""
    try:
        return int(text)
    except ValueError:
        return round(quantities.duration_s(text, "ms") * 1000)


@click.command(short_help="Run a test cluster on this host.")
@click.option(
    "--nodes",
    type=click.IntRange(1, MAX_NODES),
    help=f"The number of nodes. Default: the number in DIR, or {DEFAULT_NODES} for a new cluster.",
)
@click.option(
    "--data-dir",
    "directory",
    metavar="DIR",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="The cluster's directory. Node N keeps its data and its socket, raftd.sock, in DIR/nodeN.",
)
@click.option(
    "--base-port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Connect the nodes over TLS. Node N listens on 127.0.0.1, port PORT + N - 1. Default: the"
    " addresses of the first start, or Unix sockets for a new cluster.",
)
@click.option(
    "--etcd-port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Node N serves etcd's API at http://127.0.0.1, port PORT + N - 1, to every user of this"
    " host. etcd's clients expect 2379.",
)
@click.option(
    "--allow-plaintext",
    is_flag=True,
    help="Allow an existing cluster in DIR to use unencrypted tcp:// addresses. Needed only once.",
)
@click.option(
    "--election-timeout-ms",
    type=_milliseconds,
    nargs=2,
    metavar="MIN MAX",
    help="The election timeout. A follower starts an election if it has not heard from the leader "
    "for a random time between MIN and MAX.",
)
@click.option(
    "--heartbeat-interval-ms",
    type=_milliseconds,
    metavar="MS",
    help="How often an idle leader sends a heartbeat.",
)
@click.option("--log", metavar="LEVELS", help='Log levels, as in "debug" or "info,raft=debug".')
def cluster(
    nodes: int | None,
    directory: Path,
    base_port: int | None,
    etcd_port: int | None,
    allow_plaintext: bool,
    election_timeout_ms: tuple[int, int] | None,
    heartbeat_interval_ms: int | None,
    log: str | None,
) -> None:
    """Run a complete cluster on this host, for testing and development.

    The nodes run in the foreground until Ctrl-C or SIGTERM. A node that exits is not restarted.
    Run the same command again to restart the cluster with its data.
    """
    directory = _usable(directory)
    _make(directory)
    members = _members(directory, nodes, base_port, allow_plaintext=allow_plaintext)
    settings_given: dict[str, object] = {
        "election_timeout_ms": list(election_timeout_ms) if election_timeout_ms else None,
        "heartbeat_interval_ms": heartbeat_interval_ms,
        "log": log,
    }
    urls = _addresses(directory, len(members), etcd_port, "http") if etcd_port else {}
    configs = _write_configurations(directory, members, settings_given, urls)
    if urls:
        say.warning(
            f"every user of this host can read and change the keys at {','.join(urls.values())};"
            " other hosts cannot connect"
        )
    sys.exit(supervise([_child(config) for config in configs]))


def _usable(directory: Path) -> Path:
    """Return the absolute path. Raises click.BadParameter if it is too long for the sockets."""
    directory = Path(os.path.abspath(directory))  # noqa: PTH100 - keeps symlinks
    try:
        settings.socket_path(str(directory / f"node{MAX_NODES}" / SOCKET))
    except InvalidSetting as wrong:
        raise click.BadParameter(
            f"the path is too long for the nodes' sockets: {wrong}", param_hint="--data-dir"
        ) from None
    return directory


def _make(directory: Path) -> None:
    """Create `directory` if it does not exist. Nobody else may write to it: by placing links there,
    others could change any file of the user who runs this."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        owners = {directory.lstat().st_uid, directory.stat().st_uid}
        mode = directory.stat().st_mode
    except OSError as error:
        raise click.UsageError(f"cannot write to {directory}: {error.strerror}") from error
    if owners != {os.geteuid()}:
        raise click.UsageError(f"{directory} belongs to another user; choose another --data-dir")
    if mode & 0o022:
        raise click.UsageError(
            f"other users can write to {directory}; run: chmod go-w {directory}, or choose another"
            " --data-dir"
        )


def _members(
    directory: Path, nodes: int | None, base_port: int | None, *, allow_plaintext: bool
) -> dict[str, str]:
    """Return name -> address, from the existing cluster in `directory` or else from the options."""
    if not _names_in(directory / "node1") - {CONFIGURATION, SOCKET, PEER_SOCKET}:
        return _addresses(directory, nodes or DEFAULT_NODES, base_port, "tls+tcp")
    there, first, was_allowed = _first_start(directory / "node1" / CONFIGURATION)
    if (nodes or there) != there:
        raise click.UsageError(
            f"{directory} contains a cluster with {there} nodes; omit --nodes, or "
            "choose another --data-dir"
        )
    if base_port not in {None, first.port}:
        raise click.UsageError(
            f"{directory} contains a cluster whose node1 listens on {first}; omit "
            "--base-port, or choose another --data-dir"
        )
    if first.is_plaintext and not (allow_plaintext or was_allowed):
        raise click.UsageError(
            f"the cluster in {directory} is not encrypted, so every user of this host can read and"
            " change its data; accept that with --allow-plaintext, or choose another --data-dir"
        )
    return _addresses(directory, there, first.port, "tcp" if first.is_plaintext else "tls+tcp")


def _first_start(file: Path) -> tuple[int, address.Address, bool]:
    """Return the number of nodes, the address of node1, and whether plaintext is allowed.

    The file need not be valid as a whole: it may lack allow_plaintext, or have a mistyped option.
    """
    try:
        top = toml_text.decode(file.read_text(encoding="utf-8-sig"))
        first = address.parse(settings.dialable_url(top["members"]["node1"]))
        return len(top["members"]), first, top.get("allow_plaintext") is True
    except (OSError, ValueError, LookupError, TypeError):
        load_or_exit(file)  # reports the errors
        raise click.UsageError(f"{file} has no node1; choose another --data-dir") from None


def _addresses(directory: Path, nodes: int, base_port: int | None, scheme: str) -> dict[str, str]:
    names = [f"node{number}" for number in range(1, nodes + 1)]
    if not base_port:
        return {name: f"{address.IPC}{directory / name / PEER_SOCKET}" for name in names}
    if base_port + nodes - 1 > 65535:
        raise click.UsageError(
            f"port {base_port} leaves no room for {nodes} nodes; use a lower one"
        )
    return {name: f"{scheme}://127.0.0.1:{port}" for port, name in enumerate(names, base_port)}


def _certify(place: Path, names: tuple[str, ...]) -> None:
    """Create or renew the certificates. Each start does this, so that they do not expire."""
    _make(place)
    with redirect_stdout(io.StringIO()):  # its advice is about other hosts
        click.get_current_context().invoke(certificates, names=names, directory=place, renew=True)


def _names_in(directory: Path) -> set[str]:
    """Return the file names in `directory`, or an empty set if it does not exist."""
    try:
        return {path.name for path in directory.iterdir()}
    except (FileNotFoundError, NotADirectoryError):
        return set()
    except OSError as error:
        raise click.UsageError(
            f"cannot read {directory}: {error.strerror}; run this as the user who created it, or "
            "choose another --data-dir"
        ) from error


def _write_configurations(
    directory: Path, members: dict[str, str], given: dict[str, object], urls: dict[str, str]
) -> list[Config]:
    """Write DIR/nodeN/raftd.toml for all nodes and read the files back. Exits if that fails."""
    first = address.parse(members["node1"])
    tls = directory / "tls"
    if first.is_encrypted:
        _certify(tls, tuple(members))
    if first.is_plaintext:
        given = given | {"allow_plaintext": True}
    files = []
    for name in members:
        own = directory / name
        values = {"name": name, "data_dir": str(own), "socket": str(own / SOCKET)} | given
        text = "# Written by `raftd cluster` at each start.\n"
        text += _toml(values) + "\n[members]\n" + _toml(members)
        if first.is_encrypted:
            names = {"ca_file": "ca.pem", "cert_file": f"{name}.pem", "key_file": f"{name}.key"}
            text += "\n[tls]\n" + _toml({key: str(tls / file) for key, file in names.items()})
        if urls:
            text += "\n[etcd]\n" + _toml({"listen": urls[name], "allow_plaintext": True})
        _make(own)
        try:
            temporary = own / f"{CONFIGURATION}.new"
            temporary.write_text(text, encoding="utf-8")
            temporary.replace(own / CONFIGURATION)
        except OSError as error:
            raise click.UsageError(f"cannot write to {own}: {error.strerror}") from error
        files.append(own / CONFIGURATION)
    return [load_or_exit(file) for file in files]


def _toml(values: dict[str, object] | dict[str, str]) -> str:
    """Format `values` as TOML lines. A JSON string of printable characters is a TOML string too."""
    return "".join(
        f"{key} = {json.dumps(value, ensure_ascii=False)}\n"
        for key, value in values.items()
        if value is not None
    )


def _child(config: Config) -> Child:
    command: Sequence[str] = (
        # -P: import nothing from the working directory
        *(sys.executable, "-P", "-m", "raftd", "run", "--config", str(config.source)),
    )
    port = "" if config.listen.startswith(address.IPC) else f"{config.listen}, "
    return Child(config.name, command, f"{port}socket {config.socket}")
