"""Health checks with real probes: commands, TCP ports and URLs."""

from __future__ import annotations

import os
import signal
import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from raftd.ha.local.check import Check
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.settings import CheckSettings

SECRET = "Example4711"

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")


@pytest.fixture
def probe():
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    host, files = Host(), Files("app.service", "/nowhere")

    def probe(kind, target, timeout_s=60, **more):
        check = Check(CheckSettings(kind, target, 1, timeout_s, 1, 0, **more), host, files)
        check.reset(host.now())
        while not (check.has_passed or check.failure):
            check.poll()
            host.pause(0.01)
        return check.failure

    probe.journal = []
    host.log = probe.journal.append
    yield probe
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


@pytest.mark.system
def test_a_command_passes_with_status_0(probe):
    assert probe("command", "true") == ""
    assert probe("command", "echo no response; exit 3") == "status 3"
    assert probe.journal == ["health check failed: status 3: no response"]


@pytest.mark.system
@pytest.mark.parametrize("separator", "&;")
def test_the_shell_does_not_reveal_the_end_of_an_unquoted_password(probe, separator):
    assert probe("command", f"true -u a:first{separator}second") == "status 127"
    assert "***" in probe.journal[0]
    assert "second" not in probe.journal[0]


@pytest.mark.system
def test_a_command_has_a_home_and_is_not_on_the_command_line_of_its_shell(probe, monkeypatch):
    monkeypatch.delenv("HOME", raising=False)
    assert probe("command", 'test -n "$HOME" && ! grep -q marker /proc/$$/cmdline') == ""


@pytest.mark.system
@pytest.mark.parametrize(
    "words", ["http://a:{}@b/", "-u a:{}", "-p{}", "PGPASSWORD='{}'", "--password {}", "-a {}"]
)
def test_only_the_journal_gets_the_output_of_a_command_without_its_password(probe, words):
    assert probe("command", f"echo sick {words.format(SECRET)} >&2; false") == "status 1"
    (line,) = probe.journal
    assert line.startswith("health check failed: status 1: sick ")
    assert SECRET not in line


@pytest.mark.system
def test_a_command_that_hangs_is_killed_with_its_children(probe):
    reader, writer = os.pipe()
    command = f"exec >/proc/{os.getpid()}/fd/{writer}; sleep 9999 & sleep 9999"
    assert probe("command", command, 0.2) == "no answer in 0.2 s"
    os.close(writer)
    assert os.read(reader, 1) == b""
    os.close(reader)


@pytest.mark.system
def test_a_tcp_check_passes_only_if_the_port_accepts_connections(probe):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{server.getsockname()[1]}"
        assert probe("tcp", address) == "Connection refused"
        server.listen()
        assert probe("tcp", address) == ""
        assert probe("http", f"http://{address}", 0.2) == "no answer in 0.2 s"


@pytest.mark.system
@pytest.mark.parametrize("status, failure", [(200, ""), (301, ""), (503, "HTTP status 503")])
def test_an_http_check_fails_on_an_error_status(probe, status, failure):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(int(self.path.partition("?")[2]))
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        assert probe("http", f"http://127.0.0.1:{server.server_port}/x?{status}") == failure


@pytest.mark.system
def test_an_https_check_needs_a_trusted_certificate_for_its_host_name(probe, tmp_path, monkeypatch):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(200)
            self.end_headers()

    # The CA has no keyUsage, which Python demands from 3.13 on, and curl does not.
    new = "req -x509 -newkey ed25519 -nodes"
    authority = f"{new} -subj /CN=CA -keyout ca.key -out ca.pem"
    make = f"{new} -subj /CN=localhost -keyout key -out cert -CA ca.pem -CAkey ca.key"
    for words in (authority, make, "rehash ."):
        subprocess.run(["openssl", *words.split()], cwd=tmp_path, check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)

        def get(name, **more):
            threading.Thread(target=server.handle_request, daemon=True).start()
            return probe("http", f"https://{name}:{server.server_port}/", **more)

        assert get("localhost").endswith("issuer certificate; verify = false allows it")
        assert get("127.0.0.1", verify=False) == ""
        monkeypatch.delenv("SSL_CERT_FILE", raising=False)
        monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
        usual = ssl.create_default_context

        def strict(**options):
            context = usual(**options)
            context.verify_flags |= ssl.VERIFY_X509_STRICT
            return context

        monkeypatch.setattr(ssl, "create_default_context", strict)
        assert get("localhost") == ""
        assert "mismatch" in get("127.0.0.1")
