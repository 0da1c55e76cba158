"""An administrator's CA as it ages, and passwords beside certificates, with a real daemon."""

import io
import json
import ssl
import sys
import time
from pathlib import Path

import pytest

from raftd.config import credentials, openssl
from raftd.etcd import status
from tests.raftd.etcd.clients import Json, url_of
from tests.raftd.etcd.desk import DENIED
from tests.support.certificates import files, make
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system
FORM = """\
[ca]
default_ca = own
[own]
database = index
unique_subject = no
new_certs_dir = .
serial = serial
default_md = sha256
policy = any
preserve = yes
[any]
commonName = supplied
[root]
basicConstraints = critical, CA:TRUE
[leaf]
subjectAltName = IP:127.0.0.1
[req]
distinguished_name = any
string_mask = nombstr
"""


def run(words):
    Path("form").write_text(FORM)
    Path("index").touch()
    return openssl.run(*words.split())


def when(days):
    return time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + days * 86_400))


def issue(name, subject=None, days=(-1, 365), root=None):
    """`root` is the name of the key with which it signs itself."""
    key = f"{root or name}.key"
    if not Path(key).exists():
        run(f"ecparam -name prime256v1 -genkey -noout -out {key}")
    run(f"req -new -config /dev/null -key {key} -subj /CN={subject or name} -out request")
    signer = f"-selfsign -keyfile {key} -extensions root"
    run(
        f"ca -batch -notext -config form -create_serial -in request -out {name}.pem"
        f" -startdate {when(days[0])} -enddate {when(days[1])}"
        f" {signer if root else '-cert ca.pem -keyfile ca.key -extensions leaf'}"
    )
    return Path(f"{name}.pem").read_text()


def list_of(subject, days):
    """Its issuer is a PrintableString, where certificates have a UTF8String."""
    run(f"req -x509 -config form -key ca.key -subj /CN={subject} -out lister.pem")
    times = f"-crl_lastupdate {when(days[0])} -crl_nextupdate {when(days[1])}"
    return run(f"ca -config form -cert lister.pem -keyfile ca.key -gencrl {times}")


def test_expiring_certificates_and_revocation_lists_are_enforced_and_reported(desk):
    authorities = issue("old", "Own", (-400, -1), "ca") + issue("ca", "Own", root="ca")
    for name, subject in [("app", None), ("revoked", "app"), ("two", "app/CN=bob")]:
        issue(name, subject)
    run("ca -config form -cert ca.pem -keyfile ca.key -revoke revoked.pem")
    trusted = Path("trusted.pem").absolute()
    trusted.write_text(authorities + list_of("OWN", (-31, -1)))
    desk.start(1, ca_file=str(trusted))
    desk.fetch_ca()
    desk.ctl("clients add app --read /app/")
    desk.admit("listed", "--all")

    def warned():
        findings = json.loads(desk.ctl("-o json doctor", status=None))["findings"]
        return "".join(each["cause"] for each in findings if each["code"] == "certificate")

    for name, outcome in [("app", "served"), ("revoked", "refused"), ("two", "refused")]:
        desk.until(name, outcome)
    assert 'the revocation list of "OWN" has expired: it stays in use' in warned()
    desk.ctl("clients add bob two.pem --read /app/")
    desk.until("two", "served")
    trusted.write_text(trusted.read_text() + list_of("Own", (-1, 30)))
    desk.ctl("reload")
    assert not warned()

    due = issue("due", "bob", (-90, 3))
    Path("both.pem").write_text(due + issue("renewal", "bob"))
    desk.ctl("clients add bob due.pem --all")
    warning = 'a certificate of the client "bob" expires in 3 days'
    wait_until(lambda: warning in warned(), "it warns")
    desk.ctl("clients add bob both.pem --all")
    wait_until(lambda: not warned(), "the warning ends")
    trusted.write_text(trusted.read_text() + list_of("Other", (-1, 30)))
    desk.ctl("reload")
    assert 'the revocation list of "Other" belongs to no CA' in warned()


def test_members_keep_using_an_expired_list(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    make(tmp_path, "n1", "n2")
    run("ca -config form -cert ca.pem -keyfile ca.key -revoke n2.pem")
    subject = run("x509 -in ca.pem -noout -subject").split("=")[-1].strip()
    Path("crl.pem").write_text(list_of(subject.upper(), (-9, -1)))
    own = credentials.load(files(tmp_path, "n1"), "n1")
    assert not own.untimely
    assert "has expired: it stays in use" in own.warning
    with pytest.raises(credentials.CredentialsError, match="certificate revoked"):
        credentials.load(files(tmp_path, "n2"), "n2")


def test_clients_with_passwords_and_with_certificates_share_a_port(desk, monkeypatch):
    def typed(data, words, code=0):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
        return desk.ctl(f"clients add {words} --password", code)

    issue("ca", root="ca")
    issue("app")
    issue("all")
    desk.start(1, ca_file=str(Path("ca.pem").absolute()), allow_no_certificate=True)
    desk.fetch_ca()
    for wrong in (b"", b"\n", b"two\nlines\n", b"\xff", b"a\0b", b"x" * 73):
        typed(wrong, "app --all", 2)
    said = typed("\ufeff pä ß \r\n".encode(), "app --write /app/")
    assert said == "added app (password): write /app/\n"
    assert desk.said.count("\n") == desk.said.count("begins or ends with whitespace") == 1
    desk.ctl("clients add all --all")
    desk.until("all", "served")
    desk.until("app", DENIED)
    bare = desk.enter_context(
        Json(url_of(desk.node), ssl.create_default_context(cafile="nodes.pem"))
    )
    assert bare.get("/health")[0] == 200
    assert bare.outcome("Put", key=b"/app/k", value=bytes(100_000)) == status.NO_LOGIN
    assert bare.outcome("Authenticate", name="all", password="x") == status.WRONG_PASSWORD
    assert "must be a string" in bare.outcome("Authenticate", name="app", password=1234)[1]
    certified = desk.client("all")
    assert certified.outcome("Authenticate", name="all", password="x") == status.NO_AUTHENTICATION
    token = bare.call("Authenticate", name="app", password=" pä ß ")["token"]
    for client in (bare, certified):
        client._headers["Authorization"] = token
        client.call("Put", key=b"/app/k")
        assert client.outcome("Put", key=b"/b") == DENIED
    assert "app" in desk.ctl("kv history /app/k").replace("/app/k", "")
    typed(b"new", "app --common-name")
    desk.until("app", "served")
    for client in (bare, certified):
        assert (client.outcome("Put", key=b"/app/k"), client.status) == (status.INVALID_TOKEN, 401)
    _, listed = map(json.loads, desk.ctl("clients list -o json").splitlines())
    assert (listed["password"], listed["common_name"], listed["write"]) == (True, True, ["/app/"])
