"""`api_server`: conda-forge's kube-apiserver on loopback, and a client for it.

The variable KUBE_APISERVER may name another copy of the program.
"""

import http.client
import json
import os
import secrets
import shutil
from contextlib import ExitStack, closing, contextmanager

import pytest

from tests.raftd.etcd.authority import Authority
from tests.support.daemons.cluster import free_port
from tests.support.paths import cache
from tests.support.waiting import wait_until
from tests.system.clients.moving import run
from tests.system.clients.programs import running

VERSION = "1.34"
PATIENCE = 180
# The cache would hide the store, so secrets have none. The reconciler refuses a loopback address.
_OPTIONS = """
--bind-address=127.0.0.1 --advertise-address=127.0.0.1 --service-cluster-ip-range=10.0.0.0/24
--tls-cert-file=server.pem --tls-private-key-file=server.key --token-auth-file=tokens
--endpoint-reconciler-type=none
--authorization-mode=RBAC --service-account-issuer=https://localhost
--service-account-key-file=server.pem --service-account-signing-key-file=server.key
--watch-cache-sizes=secrets#0 --event-ttl=10s --etcd-compaction-interval=15s
"""


def program():
    if given := os.environ.get("KUBE_APISERVER"):
        return given
    place = cache() / "clients" / f"kubernetes-{VERSION}"
    file = place / "bin" / "kube-apiserver"
    if not file.exists():
        if not shutil.which("micromamba"):
            pytest.skip("install micromamba, or name the program in KUBE_APISERVER")
        channel = "--override-channels", "--channel=conda-forge"
        run(
            "micromamba", "create", "-yp", place, *channel, f"kubernetes-server={VERSION}", env=None
        )
    return file


@contextmanager
def api_server(directory, urls, *options):
    authority = Authority(directory)
    authority.issue("server")
    client, log = Client(authority), directory / "log"
    (directory / "tokens").write_text(f"{client.token},test,1,system:masters\n")
    command = [program(), *_OPTIONS.split(), *options, f"--secure-port={client.port}"]
    command.append(f"--etcd-servers={','.join(urls)}")
    with (
        log.open("w") as errors,
        running(
            *command, cwd=directory, stderr=errors, env={"PATH": os.environ["PATH"]}
        ) as client.process,
        client,
    ):
        try:
            wait_until(lambda: client.process.poll() or client.is_ready(), "it is ready", PATIENCE)
            assert client.process.poll() is None
            yield client
        except Exception as error:
            error.add_note(log.read_text()[-6000:])
            raise


class Client(ExitStack):
    def __init__(self, authority):
        super().__init__()
        self.port, self.token = free_port(), secrets.token_hex()
        self._context = authority.context()

    @contextmanager
    def _response(self, method, path, body=None):
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        options = {"timeout": PATIENCE, "context": self._context}
        with closing(http.client.HTTPSConnection("127.0.0.1", self.port, **options)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            yield connection.getresponse()

    def status(self, method, path, body=None):
        with self._response(method, path, body) as response:
            return response.status

    def call(self, method, path, body=None):
        with self._response(method, path, body) as response:
            assert response.status < 300, response.read()
            return json.load(response)

    def is_ready(self):
        try:
            return all(
                self.status("GET", x) == 200 for x in ("/api/v1/namespaces/default", "/readyz")
            )
        except OSError:
            return False

    def create(self, path, name, **fields):
        return self.call("POST", path, {"metadata": {"name": name}, **fields})

    def watch(self, path):
        """The type of each event from now on, and the name of its object."""
        version = self.call("GET", path)["metadata"]["resourceVersion"]
        lines = self.enter_context(
            self._response("GET", f"{path}?watch=1&resourceVersion={version}")
        )
        return ((x["type"], x["object"]["metadata"].get("name")) for x in map(json.loads, lines))
