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
    """Return a probe to run in a child process. It raises or exits nonzero if the check fails.

    Only the child's standard error is collected. With `keeps_stdout`, a command's standard output
    goes there too."""
    if settings.kind == "http":
        return _http_probe(settings.target, verify=settings.verify)
    if settings.kind == "tcp":
        host, _, port = settings.target.rpartition(":")
        host = host.strip("[]")  # An IPv6 address is written in brackets.
        return lambda: _connect(host, int(port)).close()

    def run() -> None:
        if keeps_stdout:
            os.dup2(2, 1)
        execute_shell(settings.target)

    return run


def _connect(host: str, port: int) -> socket.socket:
    # With the host in bytes, Python does not load its IDNA codec in every probe.
    return socket.create_connection((cast("str", host.encode()), port))


def _http_probe(target: str, *, verify: bool) -> Callable[[], None]:
    """Return a probe that requests the URL `target`, and passes if the status is 2xx or 3xx.

    It reads only the status, because http.client would cost each agent 3 MiB."""
    url = urlsplit(target)
    host = url.hostname or ""
    default_port = 80
    encrypt = None
    if url.scheme == "https":
        default_port = 443
        encrypt = _encryption(host, verify=verify)
    path = url.path or "/"
    if url.query:
        path += f"?{url.query}"
    request = f"GET {path} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n\r\n"

    def get() -> None:
        connection = _connect(host, url.port or default_port)
        if encrypt is not None:
            connection = encrypt(connection)
        connection.sendall(request.encode())
        status = _status(connection.makefile("rb"))
        if not 200 <= status < 400:
            raise OSError(f"HTTP status {status}")

    return get


def _status(response: BinaryIO) -> int:
    """Return the status of the first response that is not informational (1xx). Raises OSError."""
    while True:
        words = response.readline(_MAX_LINE_BYTES).split()  # such as HTTP/1.1 200 OK
        if not words:
            raise OSError("the server sent no response")
        if len(words) < 2 or not words[0].startswith(b"HTTP/") or not words[1].isdigit():
            raise OSError("the response is not HTTP")
        status = int(words[1])
        if not 100 <= status < 200:
            return status
        # Skip the headers of the informational response, which end with an empty line.
        while response.readline(_MAX_LINE_BYTES).strip():
            pass


def _encryption(host: str, *, verify: bool) -> Callable[[socket.socket], socket.socket]:
    """Return a function that starts TLS on a connection to `host`. With `verify`, it raises OSError
    unless the server's certificate is trusted and valid for `host`."""
    import ssl  # noqa: PLC0415 - it locks 6 MB, which only an agent with an HTTPS check needs

    def encrypt(connection: socket.socket) -> socket.socket:
        # Loading the file with all CAs would cost each probe far more CPU time than a lookup in the
        # directory of CAs. The defaults apply only if the administrator has chosen a file.
        ca_directory = None
        if "SSL_CERT_FILE" not in os.environ:
            ca_directory = ssl.get_default_verify_paths().capath
        context = ssl.create_default_context(capath=ca_directory)
        # These are curl's flags. From 3.13 on, Python's defaults refuse many private CAs.
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
        if not verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        try:
            return context.wrap_socket(connection, server_hostname=host.encode())
        except ssl.SSLCertVerificationError as error:
            raise OSError(f"{error.verify_message.rstrip('.')}; verify = false allows it") from None

    return encrypt
