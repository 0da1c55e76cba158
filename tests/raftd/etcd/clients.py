"""Clients of the etcd port, `Grpc` and `Json`, and `with_ports`, which gives a cluster such ports.

Both clients take and return messages in their JSON form; bytes in a request are encoded for them.
"""

import base64
import http.client
import json
import queue
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

import grpc
from google.protobuf import json_format

from raftd.etcd.messages import pb
from raftd.etcd.methods import METHODS, grpc_path
from tests.support.daemons.cluster import free_port

PATIENCE = 120
BY_NAME = {method.name.partition("/")[2]: method for method in METHODS}
_RESPONSES = {"LeaseGrant": "Lease", "LeaseKeepAlive": "Lease", "Observe": "Leader"}


def with_ports(cluster):
    for node in cluster:
        node.settings["log"] = "info"
        node.settings["etcd"] = {
            "listen": f"http://127.0.0.1:{free_port()}",
            "allow_plaintext": True,
        }
    return cluster


def url_of(node):
    return node.settings["etcd"]["listen"]


def b64(data):
    return base64.b64encode(data).decode()


def revision_of(response):
    return int(response["header"]["revision"])


class Refusal(Exception):
    """Its arguments are the code and the text."""


class _Client(ExitStack):
    def outcome(self, method, **request):
        """The response, or (code, text)."""
        try:
            return self.call(method, **request)
        except Refusal as refusal:
            return refusal.args


class Grpc(_Client):
    def __init__(self, url, credentials=None, has_leader=False):
        super().__init__()
        target = urlsplit(url).netloc
        options = [
            ("grpc.max_receive_message_length", -1),
            ("grpc.enable_http_proxy", 0),
            ("grpc.use_local_subchannel_pool", 1),
        ]
        self.channel = self.enter_context(
            grpc.secure_channel(target, credentials, options)
            if credentials
            else grpc.insecure_channel(target, options)
        )
        self._metadata = [("hasleader", "true")] if has_leader else []

    def call(self, method, **request):
        with _refusals():
            return self.begin(method, **request).result()

    def begin(self, method, timeout=PATIENCE, **request):
        """Returns a future."""
        return self.channel.unary_unary(*_stub(method)).future(request, timeout, self._metadata)

    def stream(self, method, *requests):
        """Returns the responses. `send` adds a request to the newest stream."""
        outgoing = queue.SimpleQueue()
        self.send = outgoing.put
        self.callback(outgoing.put, None)
        for request in (*requests, None) if method == "Observe" else requests:
            outgoing.put(request)
        start = self.channel.stream_stream(*_stub(method))
        responses = start(iter(outgoing.get, None), PATIENCE, self._metadata)

        def read():
            with _refusals():
                yield from responses

        return read()


def response_of(name):
    return getattr(pb, f"{_RESPONSES.get(name, name)}Response", pb.HeaderResponse)


def _stub(name):
    method, kind = BY_NAME[name], response_of(name)

    def encode(request):
        return method.request(**request).SerializeToString()

    def decode(data):
        message = kind.FromString(data)
        message.DiscardUnknownFields()
        assert message.ByteSize() == len(data), "the response has fields that raftd does not know"
        return json_format.MessageToDict(message, preserving_proto_field_name=True)

    return grpc_path(method), encode, decode


@contextmanager
def _refusals():
    try:
        yield
    except grpc.RpcError as error:
        raise Refusal(error.code().value[0], error.details()) from None


class Json(_Client):
    def __init__(self, url, context=None, has_leader=False):
        super().__init__()
        self._place, self._context = urlsplit(url).netloc, context
        self._headers = {"Grpc-Metadata-Hasleader": "true"} if has_leader else {}
        self.connection = self._connect()
        self.status = None

    def _connect(self):
        if self._context is None:
            made = http.client.HTTPConnection(self._place, timeout=PATIENCE)
        else:
            made = http.client.HTTPSConnection(self._place, timeout=PATIENCE, context=self._context)
        self.callback(made.close)
        return made

    def _post(self, connection, method, requests):
        body = "\n".join(json.dumps(each, default=b64) for each in requests).encode()
        connection.request("POST", f"/v3/{BY_NAME[method].paths.split()[0]}", body, self._headers)
        return connection.getresponse()

    def get(self, path):
        self.connection.request("GET", path)
        response = self.connection.getresponse()
        return response.status, json.load(response)

    def call(self, method, **request):
        response = self._post(self.connection, method, [request])
        self.status, body = response.status, json.load(response)
        if response.status != 200:
            raise Refusal(body["code"], body["message"])
        return body

    def stream(self, method, *requests):
        return map(_result, self.enter_context(self._post(self._connect(), method, requests)))


def _result(line):
    body = json.loads(line)
    if "error" in body:
        raise Refusal(body["error"]["code"], body["error"]["message"])
    return body["result"]


def raftctl(node, words):
    """Run raftctl, and return its standard output and error."""
    command = [sys.executable, "-m", "raftctl", "--socket", node.socket, "--timeout", "60"]
    done = subprocess.run([*command, *words.split()], capture_output=True, text=True, check=False)
    return done.stdout + done.stderr
