"""raftd.pem reads what OpenSSL reads, and every file in the configuration goes through it."""

import shutil
import ssl
import subprocess
from contextlib import suppress
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd import pem
from raftd.api.auth.clients import certificates_in
from raftd.config import port_tls, revocation, x509
from raftd.config.credentials import CredentialsError
from raftd.config.etcd import Etcd
from raftd.config.urls import urls
from tests.support.certificates import make, needs_openssl, of

pytestmark = needs_openssl

BOM = b"\xef\xbb\xbf"
FILES = ("ca.pem", "node1.pem", "node1.key", "crl.pem")


def _rewrap(data, width):
    begin, *body, end = data.splitlines()
    joined = b"".join(body)
    lines = [joined[at : at + width] for at in range(0, len(joined), width)]
    return b"\n".join([begin, *lines, end, b""])


HARMLESS = {
    "byte order mark": lambda data: BOM + data,
    "UTF-8 comment": lambda data: "# Zürich – 東京\n".encode() + data,  # noqa: RUF001
    "Latin-1 comment": lambda data: b"# Z\xfcrich \x85\n" + data + b"# Z\xfcrich\n",
    "marker in a comment": lambda data: data.split(b"\n")[0] + b" starts a block\n" + data,
    "CRLF": lambda data: data.replace(b"\n", b"\r\n"),
    "trailing whitespace": lambda data: data.replace(b"\n", b" \t\n"),
    "no final newline": lambda data: data.rstrip(),
    "end-of-file character": lambda data: data + b"\x1a",
    "lines of 76 characters": lambda data: _rewrap(data, 76),
    "one long line": lambda data: _rewrap(data, 10_000),
    "empty line after BEGIN": lambda data: data.replace(b"-----\n", b"-----\n\n", 1),
    "other block": lambda data: b"-----BEGIN OTHER-----\nAAAA\n-----END OTHER-----\n" + data,
}
"""Changes to a file with one block that make no difference to OpenSSL."""
LENIENT = {
    "indented": lambda data: b"  " + data.replace(b"\n", b"\n  "),
    "CR": lambda data: data.replace(b"\n", b"\r"),
    "spaces for line breaks": lambda data: data.replace(b"\n", b" "),
    "double spacing": lambda data: data.replace(b"\n", b"\n\n"),
}
"""OpenSSL rejects these, but `raftctl clients add` and the etcd port of 0.3.0 accept them."""


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    place = tmp_path_factory.mktemp("pem")
    make(place, "node1", "node2", "node3")
    make(place, "--revoke", "node3")
    return place


@pytest.fixture
def place(made, tmp_path):
    return shutil.copytree(made, tmp_path / "tls")


def openssl(words, data):
    return subprocess.check_output(["openssl", *words.split()], input=data)


def read_port(place):
    files = {"ca_file": "ca.pem", "cert_file": "node1.pem", "key_file": "node1.key"}
    paths = {setting: place / name for setting, name in files.items()}
    return port_tls.read(Etcd(listen=urls("https://127.0.0.1:2379"), **paths), None)


@pytest.mark.long
@pytest.mark.parametrize("name", [*HARMLESS, *LENIENT])
def test_the_form_of_a_file_makes_no_difference(place, name):
    before = of(place, "node1"), read_port(place)
    client = certificates_in((place / "node1.pem").read_text())
    for file in FILES:
        (place / file).write_bytes((HARMLESS | LENIENT)[name]((place / file).read_bytes()))
    assert (of(place, "node1"), read_port(place)) == before
    assert certificates_in((place / "node1.pem").read_bytes().decode(errors="replace")) == client
    if name in HARMLESS:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(place / "node1.pem", place / "node1.key")
        context.load_verify_locations(place / "ca.pem")
        context.load_verify_locations(place / "crl.pem")


def test_random_bundles_have_the_same_contents_as_for_openssl(made, tmp_path):
    originals = [(made / name).read_bytes() for name in (*FILES, "node2.pem")]
    changes = [*HARMLESS.values(), lambda data: b"#" + data]
    bundle, compared = tmp_path / "bundle", 0
    for seed in range(150):
        random = Random(seed)
        parts = [random.choice(changes)(each) for each in random.sample(originals, 4)]
        data = b"".join(each if each.endswith(b"\n") else each + b"\n" for each in parts)
        if b"\n#" in b"\n" + data or b"\x1a" in data:
            data = data[:3] + data[3:].replace(BOM, b"")  # OpenSSL allows none after a comment
        if random.random() < 0.3:
            data = data.replace(b"\n", b"\r\n")
        bundle.write_bytes(data)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        try:
            context.load_verify_locations(bundle)
        except ssl.SSLError:
            continue
        stats, text = context.cert_store_stats(), data.decode(errors="replace")
        certificates = x509.blocks(text, pem.CERTIFICATE)
        assert len(certificates) == stats["x509"], seed
        assert set(context.get_ca_certs(binary_form=True)) <= set(certificates), seed
        assert len(revocation.read(text)) == stats["crl"], seed
        compared += 1
    assert compared > 100


def test_a_certificate_and_a_traditional_key_can_share_a_file(place):
    key = openssl("ec", (place / "node1.key").read_bytes())
    parameters = openssl("ecparam -name prime256v1", b"")
    (place / "node1.key").write_bytes(parameters + key + (place / "node1.pem").read_bytes())
    shutil.copyfile(place / "node1.key", place / "node1.pem")
    own = of(place, "node1")
    assert (own.key, "KEY" in own.certificate) == (key.decode(), False)


@pytest.mark.parametrize(
    ("settings", "is_trusted"),
    [
        ("", True),
        ("-setalias ours -addreject emailProtection", True),
        ("-addtrust serverAuth -addtrust clientAuth", True),
        ("-addtrust anyExtendedKeyUsage", True),
        ("-addtrust serverAuth", False),
        ("-addreject clientAuth", False),
    ],
)
def test_trust_settings_are_never_widened(place, settings, is_trusted):
    plain = (place / "ca.pem").read_bytes()
    (place / "ca.pem").write_bytes(openssl(f"x509 -trustout {settings}", plain))
    if is_trusted:
        found = x509.blocks(of(place, "node1").authority, pem.CERTIFICATE)
        assert found == [openssl("x509 -outform DER", plain)]
    else:
        with pytest.raises(CredentialsError, match="its trust settings do not allow"):
            of(place, "node1")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda data: b"\n" + data[:200], r"at line 2 \(its END line is missing\)"),
        (lambda data: data[:200] + b"\n" + data, r"at line 1 \(its END line is missing\)"),
        (lambda data: data.replace(b"MII", b"M?I", 1), "it is not valid base64"),
        (lambda data: data.decode().encode("utf-16"), "it is in UTF-16"),
        (lambda data: openssl("x509 -outform DER", data), "openssl x509 -inform DER"),
        (lambda data: b"# " + data, "the BEGIN marker must be alone on its line"),
    ],
)
def test_the_error_names_the_cause(place, change, message):
    (place / "ca.pem").write_bytes(change((place / "ca.pem").read_bytes()))
    with pytest.raises(CredentialsError, match=f"ca.pem: .*{message}"):
        of(place, "node1")


def test_a_truncated_revocation_list_is_not_skipped(place):
    with (place / "ca.pem").open("a") as file:
        file.write((place / "crl.pem").read_text()[:100])
    with pytest.raises(CredentialsError, match="has a corrupt revocation list"):
        read_port(place)


_PIECES = [
    f"-----{marker} {label}-----".encode()
    for marker in ("BEGIN", "END")
    for label in (pem.CERTIFICATE, pem.TRUSTED_CERTIFICATE)
]


@given(st.lists(st.sampled_from([*_PIECES, b"\n", b"MAA=", b"AAAA", BOM]) | st.binary(max_size=3)))
def test_any_bytes_give_canonical_text_or_an_error(pieces):
    try:
        text = pem.extract(b"".join(pieces), pem.CERTIFICATE)
    except pem.PemError:
        return
    assert pem.extract(text.encode("ascii"), pem.CERTIFICATE) == text
    with suppress(ValueError):
        x509.blocks(text, pem.CERTIFICATE)
