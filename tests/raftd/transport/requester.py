"""`Requester` sends requests to the port between nodes, without raftd's transport."""

import socket
import ssl
from contextlib import ExitStack
from urllib.parse import urlsplit

from raftd.config import x509
from raftd.transport.link import REP_GREETING, REQ_GREETING

REQUEST_ID = b"\x80\0\0\1"


class Requester(ExitStack):
    """A blocking connection that accepts every server. Raises OSError if the node refuses it."""

    def __init__(self, address, credentials=None, newest=ssl.TLSVersion.TLSv1_3):
        super().__init__()
        url = urlsplit(address)
        with ExitStack() as stack:
            sock = stack.enter_context(socket.create_connection((url.hostname, url.port), 10))
            if credentials is not None:
                sock = stack.enter_context(_context(credentials, newest).wrap_socket(sock))
            self._socket = sock
            self._input = stack.enter_context(sock.makefile("rb"))
            sock.sendall(REQ_GREETING)
            if self._read(len(REP_GREETING)) != REP_GREETING:
                raise ConnectionRefusedError("the node has sent a refusal instead of its greeting")
            self.push(stack.pop_all())

    def call(self, request):
        message = REQUEST_ID + request
        self._socket.sendall(len(message).to_bytes(8) + message)
        size = int.from_bytes(self._read(8))
        return self._read(size).removeprefix(REQUEST_ID)

    def _read(self, size):
        data = self._input.read(size)
        if len(data) < size:
            raise ConnectionError("the node has closed the connection")
        return data


def _context(credentials, newest):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.maximum_version = newest
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    x509.load_key(context, credentials.certificate, credentials.key)
    return context
