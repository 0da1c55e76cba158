"""The reader of certificates and revocation lists."""

import random
import subprocess
import time
from contextlib import suppress

import pytest

from raftd.config import x509
from tests.support.certificates import make, needs_openssl, revoke

pytestmark = needs_openssl


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    place = tmp_path_factory.mktemp("x509")
    make(place, "a", "b")
    revoke(place, "a")
    labels = {"a": "CERTIFICATE", "b": "CERTIFICATE", "crl": "X509 CRL"}
    return [x509.blocks((place / f"{n}.pem").read_text(), label)[0] for n, label in labels.items()]


def test_a_list_names_certificates_by_issuer_and_serial_number(made):
    a, b, revoked = *map(x509.certificate, made[:2]), x509.revocation_list(made[2])
    said = subprocess.check_output(
        ["openssl", "x509", "-inform", "DER", "-noout", "-serial"], input=made[0]
    )
    assert int.from_bytes(a.serial) == int(said.removeprefix(b"serial="), 16)
    assert revoked.contains(a)
    assert not revoked.contains(b)
    assert not revoked.contains(x509.Certificate(a.serial, b"another", a.subject, a.key))
    assert 7299 < (revoked.end - time.time()) / 86_400 < 7301


def test_damaged_bytes_give_a_value_or_a_value_error(made):
    dice = random.Random(1)
    for read, der in ((x509.certificate, made[0]), (x509.revocation_list, made[2])):
        for at in range(len(der)):
            with pytest.raises(ValueError):
                read(der[:at])
            for byte in (0, 0x80, 0xFF, dice.randrange(256)):
                with suppress(ValueError):
                    read(der[:at] + bytes([byte]) + der[at + 1 :])
