"""`Check`: the health check of a set. Call `poll` often; it never blocks.

Each probe runs in a separate process, so even a hanging name lookup cannot delay the agent.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable
from typing import BinaryIO, cast
from urllib.parse import urlsplit

from raftd.ha.base.text import clean, cut
from raftd.ha.local.command import Command
from raftd.ha.local.host import Host
from raftd.ha.local.settings import CheckSettings

_LONGEST_LINE = 65_536
_FIRST_INTERVAL_S = 0.5
"""The longest probe interval in the grace period, so that a long interval does not delay a move."""
_CREDENTIAL = r"""(?:[:=]|\s-p|(?:\s-[apwP]|--pass\w*|Bearer|Basic)\s)\s*['"]?([^\s'"@:=/&;]{4,})"""
"""Finds the parts of a command that could be a password."""


class Check:
    """Runs the probes and counts consecutive failures.

    `failure` is the reason why the check counts as failed, or empty. It becomes part of the host's
    status in the store. `has_passed` is true if a probe has passed since the last `reset`."""

    def __init__(self, settings: CheckSettings, host: Host) -> None:
        self.settings = settings
        self._host = host
        self._work = _probe(settings.kind, settings.target, verify=settings.verify)
        self._probe: Command | None = None
        self.reset()

    def reset(self) -> None:
        """Discard all results and begin the grace period, which the first passing probe ends."""
        if self._probe is not None:
            self._probe.close()
        self._probe = None
        self.has_passed = False
        self.failure = ""
        self._count = 0
        self._began = self._due = self._host.now()
        self._grace_ends = self._began + self.settings.grace_s

    @property
    def due(self) -> float:
        """The time at which `poll` must next be called, unless a probe exits earlier."""
        if self._probe is None:
            return self._due
        return self._began + (0 if self._probe.has_exited() else self.settings.timeout_s)

    def poll(self) -> None:
        now, probe = self._host.now(), self._probe
        if probe is None:
            if now >= self._due:
                self._probe, self._began = self._host.fork(self._work), now
        elif probe.has_exited():
            said = probe.close().strip().rpartition("\n")[2] or probe.problem
            if probe.status == 0:
                self._count_result("")
            elif self.settings.kind == "command" or not said:
                self._count_result(f"status {probe.status}", said)
            else:
                self._count_result(said)
        elif now >= self._began + self.settings.timeout_s:
            probe.close()
            self._count_result(f"no answer in {self.settings.timeout_s:g} s")

    def _count_result(self, problem: str, output: str = "") -> None:
        """Count a probe. A command's `output` may be secret, so only the journal receives it."""
        self._probe = None
        self._due = self._began + self.settings.interval_s
        if not problem:
            self.has_passed, self.failure, self._count = True, "", 0
        elif self.has_passed or self._began >= self._grace_ends:
            self._count += 1
            if self._count == self.settings.failures:
                self.failure = cut(clean(problem), 100, "...")
                for secret in sorted(re.findall(_CREDENTIAL, self.settings.target), key=len)[::-1]:
                    output = output.replace(secret, "***")
                output = output and f": {cut(clean(output), 200, '...')}"
                self._host.log(f"health check failed: {self.failure}{output}")
        else:
            self._due = min(self._due, self._began + _FIRST_INTERVAL_S)


def _probe(kind: str, target: str, *, verify: bool) -> Callable[[], object]:
    """Return a probe to run in a child process. It raises or exits nonzero if the check fails."""
    if kind == "command":
        return lambda: os.execv("/bin/sh", ["sh", "-c", target])  # noqa: S606
    if kind == "tcp":
        host, _, port = target.rpartition(":")
        return lambda: _connect(host.strip("[]"), int(port)).close()
    return _http_probe(target, verify=verify)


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
        words = response.readline(_LONGEST_LINE).split()
        if len(words) < 2 or not words[0].startswith(b"HTTP/") or not words[1].isdigit():
            raise OSError("the response is not HTTP" if words else "the server sent no response")
        if not 100 <= (status := int(words[1])) < 200:
            return status
        while response.readline(_LONGEST_LINE).strip():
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
