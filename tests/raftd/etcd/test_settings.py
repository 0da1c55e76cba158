"""The table [etcd], the libraries that it needs, and the URLs that clients are given."""

import subprocess
import sys
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.api.kv.endpoints import Endpoint
from raftd.config.config import ConfigError, load
from raftd.config.urls import parse_url
from raftd.etcd.cluster import client_urls
from raftd.http.connection import Client
from raftd.setting_table import InvalidSetting


def written(directory, table):
    file = directory / "node1.toml"
    top = f'data_dir = "{directory}/data"\nsocket = "{directory}/s"\nallow_plaintext = true\n'
    file.write_text(f'{top}[members]\nnode1 = ""\n[etcd]\n{table}\n')
    return file


@pytest.mark.parametrize(
    "listen", ['"HTTP://a:1/, http://[::1]:2"', '["http://a:1", "http://[::1]:2"]']
)
def test_listen_takes_several_urls(tmp_path, listen):
    config = load(written(tmp_path, f"listen = {listen}\nallow_plaintext = true"))
    assert config.etcd.advertised == ["http://a:1", "http://[::1]:2"]


@pytest.mark.parametrize(
    ("table", "problem"),
    [
        (
            'listen = "http://127.0.0.1:2379"',
            "every user of this host .* allow_plaintext = true in",
        ),
        ('listen = "https://a:2379"\ncert_file = "/c"', "etcd.key_file: is required"),
        ("listen = 2379", "etcd.listen: 2379 is not a URL"),
        ('listen = "https://a"', 'the port is missing; use "https://HOST:PORT"'),
        ('listen = ["https://a:1", "http://a:1"]', "given twice"),
        ('lissen = ""', "did you mean listen"),
    ],
)
def test_mistakes_are_explained(tmp_path, table, problem):
    with pytest.raises(ConfigError, match=problem):
        load(written(tmp_path, table))


@given(st.sampled_from(["", "http://", "https://["]), st.text("a1.:]/ é\0"), st.integers(0, 70_000))
def test_any_text_is_a_url_or_wrong(start, host, port):
    with suppress(InvalidSetting):
        url = parse_url(f"{start}{host}:{port}")
        assert parse_url(str(url)) == url


def python(program, *arguments):
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


@pytest.mark.system
def test_the_daemon_imports_neither_the_port_nor_its_libraries():
    program = "import sys, raftd.cli, raftd.daemon.daemon; print(*sys.modules)"
    modules = python(program).stdout.split()
    assert "raftd.varlink" in modules
    port = {"raftd.etcd.port", "raftd.http.listener", "raftd.http.nghttp2"}
    assert not {*port, "h11", "google.protobuf"}.intersection(modules)


@pytest.mark.system
@pytest.mark.parametrize(
    ("removal", "remedy"),
    [
        ("sys.modules['h11'] = None", "pip install h11"),
        ("sys.modules['google'] = None", "pip install protobuf"),
        ("ctypes.PyDLL = lambda name: ctypes.CDLL(name + '0')", "apt install libnghttp2-14"),
    ],
)
def test_a_missing_library_is_named(tmp_path, removal, remedy):
    file = written(tmp_path, 'listen = "http://127.0.0.1:1"\nallow_plaintext = true')
    program = f"import ctypes, sys; {removal}; from raftd.cli import main; main()"
    done = python(program, "run", "--config", file)
    assert (done.returncode, done.stderr.count("\n")) == (78, 1)
    assert remedy in done.stderr


def test_a_client_gets_only_urls_that_it_can_use():
    urls = [
        ("http://127.0.0.1:1", "https://127.0.0.1:2", "https://a:2"),
        ("http://127.0.0.1:1", "https://0.0.0.0:2"),
        ("https://localhost:2", "nonsense"),
    ]
    members = [
        Endpoint(n, f"n{n}", f"tls+tcp://192.0.2.{n}:7", True, each)
        for n, each in enumerate(urls, 1)
    ]
    for client in (Client("192.0.2.9", "192.0.2.1", True), Client("::1", "::1", True)):
        expected = {"n1": ["https://a:2"], "n2": ["https://192.0.2.2:2"], "n3": []}
        assert client_urls(members, "n1", client) == expected
    plain = Client("127.0.0.1", "127.0.0.1", False)
    assert client_urls(members, "n1", plain) == {"n1": ["http://127.0.0.1:1"], "n2": [], "n3": []}
