"""`NextStart.facts` rehearses a running node's next start with the loaders of a real start.

It runs in the node's own process, and therefore with the node's user and sandbox. Call it in a
thread. It must never open the state's files, because closing one would release SQLite's locks.
"""

from __future__ import annotations

import errno
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from shlex import quote

from raftd.config import config as configuration
from raftd.config import credentials, port_tls
from raftd.config.config import Config, ConfigError
from raftd.config.credentials import Credentials, CredentialsError
from raftd.daemon import own_keys
from raftd.findings import Fact
from raftd.node.keys.keyring import KeyStore
from raftd.open_files import OUT_OF_FILES
from raftd.raft.configuration import Configuration
from raftd.transport import listening
from raftd.transport.errors import CannotListen
from raftd.varlink import socket_file
from raftd.wire import address

_FAILURES = ConfigError, CredentialsError, CannotListen, socket_file.SocketError, PermissionError
_TRANSIENT = {*OUT_OF_FILES, errno.ENOMEM}
_CERTIFICATES_S = 600
"""Loading certificates is slow, so unchanged files are loaded again only this often."""


class Uncertain(Exception):
    """The node would start, but might not rejoin its cluster."""


class NextStart:
    """`running` is the configuration in use, and `initial` has the cluster's first members."""

    def __init__(self, running: Config, initial: Configuration) -> None:
        self._running = running
        self._initial = initial
        self._verified: object = None
        """Identifies the certificate files that last passed."""

    def facts(
        self, members: Configuration, keys: KeyStore, in_use: Credentials | None
    ) -> Iterator[Fact]:
        """Yield the first obstacle, if any. Raises an exception if the result is unknown."""
        source = self._running.source
        command = f"editor {quote(str(source))}"
        try:
            config = configuration.load(source)
            self._check_places(config)
            require_address(config, members)
            self._check_certificates(own_keys.effective(config, keys), in_use)
            self._check_listeners(config)
            self._check_member_addresses(config, members)
        except _FAILURES as error:
            if _errno(error) in _TRANSIENT:
                raise
            if isinstance(error, CredentialsError | PermissionError):
                check = f"raftd check-config {quote(str(source))}"
                command = f"runuser -u {quote(credentials.node_user())} -- {check}"
            elif _errno(error) == errno.EACCES and isinstance(error, ConfigError):
                command = f"namei -l {quote(str(source))}"  # a directory may be the cause
            yield fails("; ".join(str(error).splitlines()), command)
        except Uncertain as error:
            yield unknown(str(error), command)

    def _check_places(self, config: Config) -> None:
        running = self._running
        if config.name != running.name:
            raise ConfigError([f"{config.source}: name: the data belongs to {running.name}"])
        new = config.data_dir
        old = running.data_dir
        if new != old and not (new.exists() and old.exists() and new.samefile(old)):
            advice = "undo the change, or stop the node when it is safe to stop and move the data"
            raise ConfigError([f"{config.source}: data_dir: the data is in {old}; {advice}"])
        if (config.socket, config.socket_group) != (running.socket, running.socket_group):
            socket_file.check(config.socket, config.socket_group)

    def _check_certificates(self, config: Config, in_use: Credentials | None) -> None:
        """Load the certificates, unless the same files have passed recently."""
        tls = config.tls
        port = config.etcd
        paths: list[Path | None] = []
        if port.is_encrypted:
            paths += [port.ca_file, port.cert_file, port.key_file]
        if tls:
            paths += [tls.ca_file, tls.cert_file, tls.key_file, tls.crl_file]
        stamps = [_stamp(path) for path in paths if path]
        period = time.time() // _CERTIFICATES_S
        current = config, in_use, stamps, period
        if current == self._verified:
            return
        port_tls.read(port, config.peers_ca)
        own = credentials.load(tls, config.name) if tls else None
        if own is not None and in_use is not None:
            if own.untimely:
                advice = "renew it, or correct the host's clock"
                raise CredentialsError(f"{own.file}: {own.untimely}; {advice}")
            _check_trust(own, in_use)
        self._verified = current

    def _check_listeners(self, config: Config) -> None:
        """Try to listen on the addresses that were added since the start."""
        before = _listeners(self._running)
        for listener in _listeners(config) - before:
            try:
                if not listener.is_name:
                    listening.bind(listener)[0].close()
            except CannotListen as error:
                if _errno(error) == errno.EADDRNOTAVAIL:  # the node would wait for the address
                    raise Uncertain(f"{config.source}: {error}") from None
                # If the running node itself uses the port, the port will be free after a restart.
                is_own_port = any(listener.port == own.port for own in before)
                if not is_own_port:
                    raise

    def _check_member_addresses(self, config: Config, members: Configuration) -> None:
        """Raise Uncertain if the file has a new address that the cluster does not know."""
        if len(members.members) <= 1:
            return
        running = self._running
        changes = [(config.name, config.listen, running.listen)]
        # The other members' addresses in the file come first only until a membership change.
        if members == self._initial:
            for name, url in config.members.items():
                changes.append((name, url, running.members.get(name, "")))
        for name, new, old in changes:
            known = members.addresses.get(name, new)
            if new not in {old, known}:
                raise Uncertain(
                    f"{config.source} now has {new} for {name}, but the cluster knows {name} at"
                    f" {known}. Undo the change, or apply it with `raftctl restart`"
                )


def require_address(config: Config, members: Configuration) -> None:
    """Raise ConfigError if this node has no address although there are other members. The file may
    date from when the node was the only member."""
    if config.listen or not set(members.members) - {config.name}:
        return
    own = members.addresses.get(config.name, "")
    problem = (
        f"{config.source}: members: {config.name} needs an address, because the cluster has other"
        f' members; set {config.name} = "{own}"'
    )
    raise ConfigError([problem])


def fails(why: str, command: str) -> Fact:
    cause = f"the node would not come back after a restart: {why[:1000]}"
    return Fact("next-start-fails", cause, command)


def unknown(why: str, command: str) -> Fact:
    cause = f"the node might not come back after a restart: {why[:1000]}"
    return Fact("next-start-unknown", cause, command)


def _check_trust(new: Credentials, in_use: Credentials) -> None:
    """The credentials in use stand in for those of the peers, which are known to accept them."""
    server = credentials.context_of(ssl.PROTOCOL_TLS_SERVER, new)
    client = credentials.context_of(ssl.PROTOCOL_TLS_CLIENT, in_use)
    try:
        credentials.handshake(server, client, new.name)
    except ssl.SSLError:
        raise Uncertain(
            f"{new.file} and its CA do not work with the certificates in use. Restore the files,"
            " or run `raftctl reload` if the other members accept the new ones"
        ) from None


def _listeners(config: Config) -> set[address.Address]:
    """Return the network addresses on which a node with this configuration listens."""
    listeners: list[address.Address] = []
    if config.listen:
        listeners.append(address.parse(config.listen))
    listeners += config.etcd.listen
    listeners += config.metrics.listen
    return {listener for listener in listeners if not listener.path}


def _stamp(path: Path) -> object:
    """Return a value that changes when the file is replaced or modified."""
    try:
        status = path.stat()
    except OSError as error:
        return error.errno
    return status.st_ino, status.st_ctime_ns, status.st_size, status.st_mode


def _errno(error: BaseException) -> int | None:
    return getattr(error.__cause__, "errno", None)
