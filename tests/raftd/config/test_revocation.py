"""Lists of revoked certificates that would make nodes reject everybody are never sent."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftd.config import revocation
from raftd.config.credentials import CredentialsError
from tests.support.certificates import make, needs_openssl, of, revoke

pytestmark = needs_openssl


@pytest.fixture
def place(tmp_path: Path) -> Path:
    make(tmp_path, "node1", "node2", "node3")
    return tmp_path


def made(place: Path, *names: str) -> str:
    make(place, "--revoke", *names)
    text = (place / "crl.pem").read_text()
    (place / "crl.pem").unlink()
    return text


def refusal(place: Path, revoked: str) -> str:
    """Return the message, which must be one sentence."""
    with pytest.raises(CredentialsError) as caught:
        revocation.check(of(place, "node1"), revoked)
    assert len(f"raftctl: refused: {caught.value}") <= 160
    return str(caught.value)


def test_a_valid_list_is_accepted(place: Path) -> None:
    revocation.check(of(place, "node1"), made(place, "node3"))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "\ufffd",
        "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n",
        "-----BEGIN X509 CRL-----\nA\n-----END X509 CRL-----\n",
    ],
)
def test_text_that_is_not_a_list_is_refused(place: Path, text: str) -> None:
    assert refusal(place, text).startswith("this is not a revocation list")


def test_a_certificate_or_two_lists_are_refused(place: Path) -> None:
    """Nodes would use both parts."""
    assert refusal(place, (place / "ca.pem").read_text()).startswith(
        "this is not a revocation list"
    )
    assert refusal(place, 2 * made(place, "node3")).startswith("this is not a revocation list")


def test_a_damaged_list_is_refused(place: Path) -> None:
    good = made(place, "node3")
    middle = len(good) - 60
    damaged = good[:middle] + ("A" if good[middle] != "A" else "B") + good[middle + 1 :]
    assert refusal(place, damaged).startswith("nodes cannot use the list (CRL signature failure)")


def test_a_list_from_another_authority_is_refused(place: Path) -> None:
    make(place / "other", "node3")
    assert refusal(place, made(place / "other", "node3")).startswith("nodes cannot use the list (")


def test_a_list_that_expires_is_refused(place: Path) -> None:
    revoke(place, "node3")
    text = (place / "crl.pem").read_text()
    (place / "crl.pem").unlink()
    assert refusal(place, text).startswith("the list has an expiry date, so it would have")


def test_a_list_that_revokes_this_node_is_refused(place: Path) -> None:
    own = of(place, "node1")
    with pytest.raises(CredentialsError, match="the list would lock out the member node1"):
        revocation.check(own, made(place, "node1"))


def test_an_older_list_is_refused(place: Path) -> None:
    old, new = made(place, "node3"), made(place, "node2")
    own = revocation.newest(of(place, "node1"), new)
    with pytest.raises(CredentialsError, match="the nodes have a newer list"):
        revocation.check(own, old)
    revocation.check(own, new)
    assert revocation.newest(own, old) is own
