"""The probes of a health check. Each runs in a child process: see `Command`."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from typing import BinaryIO, cast
from urllib.parse import urlsplit

from raftd.ha.local.command import execute_shell
from raftd.ha.local.settings import CheckSettings

_MAX_LINE_BYTES = 65_536


def probe(settings: CheckSettings, *, keeps_stdout: bool = True) -> Callable[[], object]:
    """Return a probe to run in a child process. It raises or exits nonzero if the check fails."""
    if settings.kind == "http":
        return _http_probe(settings.target, verify=settings.verify)
    if settings.kind == "tcp":
        host, _, port = settings.target.rpartition(":")
        return lambda: _connect(host.strip("[]"), int(port)).close()

    def run() -> None:
        if keeps_stdout:
            os.dup2(2, 1)
        execute_shell(settings.target)

    return run


def _connect(host: str, port: int) -> socket.socket:
    # With the host in bytes, Python does not load its IDNA codec in every probe.
    return socket.create_connection((cast("str", host.encode()), port))


def _http_probe(target: str, *, verify: bool) -> Callable[[], None]:
    """Return a probe that reads only the HTTP status. http.client would cost each agent 3 MiB."""
    url = urlsplit(target)
    host, is_encrypted = url.hostname or "", url.scheme == "https"
    encrypt = _encryption(host, verify=verify) if is_encrypted else lambda connection: connection
    path = (url.path or "/") + (f"?{url.query}" if url.query else "")
    request = f"GET {path} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n\r\n"

    def get() -> None:
        connection = encrypt(_connect(host, url.port or (443 if is_encrypted else 80)))
        connection.sendall(request.encode())
        if not 200 <= (status := _status(connection.makefile("rb"))) < 400:
            raise OSError(f"HTTP status {status}")

    return get


def _status(response: BinaryIO) -> int:
    """Return the status of the first response that is not informational. Raises OSError."""
    while True:
        words = response.readline(_MAX_LINE_BYTES).split()
        if len(words) < 2 or not words[0].startswith(b"HTTP/") or not words[1].isdigit():
            raise OSError("the response is not HTTP" if words else "the server sent no response")
        if not 100 <= (status := int(words[1])) < 200:
            return status
        while response.readline(_MAX_LINE_BYTES).strip():
            pass


def _encryption(host: str, *, verify: bool) -> Callable[[socket.socket], socket.socket]:
    import ssl  # noqa: PLC0415 - it needs memory

    def encrypt(connection: socket.socket) -> socket.socket:
        # The file with all authorities would cost each probe far more CPU time than the directory.
        authorities = (
            None if "SSL_CERT_FILE" in os.environ else ssl.get_default_verify_paths().capath
        )
        context = ssl.create_default_context(capath=authorities)
        # As curl does. Python's own choice differs from 3.13 on, and refuses many private CAs.
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
        if not verify:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            return context.wrap_socket(connection, server_hostname=host.encode())
        except ssl.SSLCertVerificationError as error:
            raise OSError(f"{error.verify_message.rstrip('.')}; verify = false allows it") from None

    return encrypt
