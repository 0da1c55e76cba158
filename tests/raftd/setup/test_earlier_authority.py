"""An authority of the first release has the name "ca", and no database."""

import pytest

from raftd.config import openssl
from tests.raftd.setup.handshakes import copied, refusal
from tests.support.certificates import ask, make, needs_openssl

pytestmark = needs_openssl


@pytest.mark.long
def test_a_ca_of_the_first_release_renews_and_revokes_its_certificates(tmp_path):
    place = tmp_path / "tls"
    place.mkdir()
    words = "req -x509 -subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign,cRLSign"
    openssl.run(*words.split(), *openssl.NEW_KEY, directory=place)
    make(place, "node1", "node2")
    (place / "ca.issued").unlink()
    old = copied(place, "node2")
    assert "ca.issued from the certificates" in make(place, "--renew", "node2").stderr
    make(place, "--revoke", "node2")
    assert refusal(place, old, "node2") == "certificate revoked"
    assert refusal(place, place, "node1") is None


def test_the_lost_database_of_a_later_authority_is_not_made_again(tmp_path):
    make(tmp_path, "node1")
    (tmp_path / "ca.issued").unlink()
    assert "ca.issued is missing" in ask(tmp_path, "node2").stderr
