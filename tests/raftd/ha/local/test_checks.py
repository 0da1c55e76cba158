"""The settings of an elected unit, and its health check with real probes."""

from __future__ import annotations

import os
import random
import signal
import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import Margins
from raftd.ha.local import settings
from raftd.ha.local.check import Check
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.settings import CheckSettings, Settings

TEN, ELEVEN = (f"raftd-address@192.0.2.{each}-24.service" for each in (10, 11))
SECRET = "Example4711"

pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path))

    def load(text, name="app", mode=0o644):
        (tmp_path / f"{name}.toml").write_text(text)
        (tmp_path / f"{name}.toml").chmod(mode)
        return settings.load(f"{name}.service")

    return load


def test_settings_are_read(load):
    assert settings.load("app.service") == load("") == Settings()
    found = load('ttl = "2500ms"\nstop_time = 0\n[check]\ntcp = 80\ngrace = "2min"')
    assert found == Settings(Margins(2.5, 0), CheckSettings("tcp", "localhost:80", grace_s=120))
    assert load('max_crashes = 0\ncrash_window = "1m"').crashes == (0, 60)
    assert load("\ufefffence = true\r\n") == Settings(Margins(30, fences=True))


@pytest.mark.parametrize(
    "text, units, ttl_s, reserve_s",
    [
        ("", [TEN], 2.4, 0.16),
        ("fence = false\n[check]\ntcp = 80", ["lb.target", TEN, ELEVEN], 2.4, 0.16),
        ('ttl = "1.5s"', [TEN], 1.5, 0.1),
        ('ttl = "15s"', [TEN], 15, 1),
        ("stop_time = 4", [TEN], 15, 5),
        ("fence = true", [TEN], 30, 14),
        ("[check]\ntcp = 80\nexclusive = true", [TEN], 15, 1),
        ("", ["app.service", TEN], 15, 5),
        ("ttl = 3", ["app.service", TEN], 3, 1),
        ("", ["lb.target"], 15, 5),
    ],
)
def test_only_a_set_of_addresses_gets_the_short_default(load, text, units, ttl_s, reserve_s):
    margins = load(text).margins_for(units)
    assert (margins.ttl_s, margins.term_s) == pytest.approx((ttl_s, reserve_s))


@pytest.mark.parametrize(
    "text, units, expected",
    [
        ('tcp = "192.0.2.100:80"', [TEN], True),
        ('tcp = "192.0.2.10:80"', [TEN], False),
        ("tcp = 80", ["lb.target", "inner.target", TEN, ELEVEN], True),
        ('tcp = "192.0.2.11:80"', ["lb.target", TEN, ELEVEN], False),
        ("tcp = 80", ["lb.target", TEN, "app.service"], False),
        ("tcp = 80", ["lb.target"], False),
        ("tcp = 80\nstandby = false", [TEN], False),
        ("tcp = 80\nstandby = true", ["app.service"], True),
    ],
)
def test_the_check_of_a_set_of_addresses_also_runs_on_standbys(load, text, units, expected):
    assert load(f"[check]\n{text}").check.runs_on_standbys(units) is expected


@pytest.mark.parametrize(
    "text, words",
    [
        ("ttl = ", "Invalid value"),
        ("ttl = 20\nttl = 30", "given twice, in lines 1 and 2"),
        ("ttl\u00a0= 20", "NO-BREAK SPACE"),
        ("fence = true\nttl = 24", "at least 25"),
        ("fence = true\nstop_time = 20", "below ttl"),
        ("[check]\ntcp = 1\nfence = true", "fence must come before"),
        ("max_crashes = -1", "max_crashes must be a whole number from 0 to 100"),
        ("crash_window = 1", "crash_window must be from 5"),
        ("tll = 3", "unknown setting 'tll'"),
        ('ttl = "61s"', "ttl must be from 1 to 60"),
        ("ttl = nan", "ttl must be from 1 to 60"),
        ("ttl = true", "ttl: "),
        ("stop_time = 30", "below ttl"),
        ('check = "true"', "a section"),
        ('[check]\ntcp = 1\ncommand = "true"', "exactly one"),
        ("[check]\ntcp = 65536", "localhost:80"),
        ('[check]\nhttp = "localhost"', "http://localhost/"),
        ("[check]\ntcp = 1\nfailures = 0", "failures must"),
        ('[check]\ntcp = 1\nverify = "no"', "verify must"),
    ],
)
def test_a_wrong_setting_is_named_with_its_file(load, text, words):
    with pytest.raises(Failure, match=rf"app\.toml: .*{words}"):
        load(text)


@pytest.mark.parametrize("seed", range(3))
def test_no_error_quotes_a_check_however_the_file_is_damaged(load, seed):
    chance, errors = random.Random(seed), []
    for _ in range(150):
        key = chance.choice((*settings.CHECK_NAMES, *settings.NAMES, *["http", "command"] * 5))
        value = chance.choice(("http://a:{}@b/", "ftp://b/?key={}", "db -p{} x")).format(SECRET)
        text = chance.choice(("", "[check]\n", "[check]\ntcp = 1\n")) + f'{key} = "{value}"\n'
        for _ in range(chance.randrange(3)):
            at = chance.randrange(len(text))
            text = text[:at] + chance.choice(("", text, *'"\n\\=[\u201c')) + text[at + 1 :]
        try:
            load(text)
        except Failure as failure:
            errors.append(str(failure))
    assert len(errors) > 100
    assert [each for each in errors if SECRET in each] == []


def test_root_runs_no_command_that_others_could_have_written(load):
    with pytest.raises(Failure, match="writable by non-root users"):
        load('[check]\ncommand = "true"', mode=0o664)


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
def test_a_port_must_accept_connections(probe):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{server.getsockname()[1]}"
        assert probe("tcp", address) == "Connection refused"
        server.listen()
        assert probe("tcp", address) == ""
        assert probe("http", f"http://{address}", 0.2) == "no answer in 0.2 s"


@pytest.mark.system
@pytest.mark.parametrize("status, failure", [(200, ""), (301, ""), (503, "HTTP status 503")])
def test_a_url_must_answer_without_an_error(probe, status, failure):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(int(self.path.partition("?")[2]))
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        assert probe("http", f"http://127.0.0.1:{server.server_port}/x?{status}") == failure


@pytest.mark.system
def test_a_certificate_must_be_trusted_and_for_the_name(probe, tmp_path, monkeypatch):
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
