"""The certificate that a node makes for its port, and the files that it refuses."""

import ssl
import time

import pytest

from raftd.api.auth.client_list import Client
from raftd.api.auth.clients import certificates_in
from raftd.config import authority, port_tls
from raftd.config.credentials import Credentials, CredentialsError, handshake
from raftd.config.etcd import Etcd
from raftd.config.urls import urls
from raftd.errors import NotPermitted, Refused
from raftd.http.client_tls import ClientTls
from raftd.http.own_certificate import FILE, OwnCertificate, hosts_for
from tests.raftd.api.callers import MEMBER, REMOTE, ROOT, serving
from tests.raftd.etcd.authority import Authority

pytestmark = pytest.mark.system
DAY = 86_400


def shown(own, trusted, host):
    tls = ClientTls(Credentials("", *own.pair, None), {})
    server = tls.context(ssl.PROTOCOL_TLS_SERVER, ssl.CERT_NONE)
    return handshake(server, ssl.create_default_context(cadata=trusted), host).getpeercert()


def test_the_ports_certificate_is_renewed_under_the_same_ca(tmp_path):
    trusted = OwnCertificate(tmp_path, 1).authority
    own, now = OwnCertificate(tmp_path, 1), time.time()
    renewed = [own.renew({"a"}, now + days * DAY) for days in (0, 59, 61, 62, 0)]
    assert renewed == [True, False, True, False, True]
    hosts = hosts_for(urls("https://0.0.0.0:1,https://db.example.:1"), "tcp://[2001:db8::1]:7")
    assert own.renew(hosts, now)
    for host in ("db.example", "2001:db8::1", "localhost"):
        ends = ssl.cert_time_to_seconds(shown(own, trusted, host)["notAfter"])
        assert round((ends - now) / DAY) == 90
    assert [(each.name, each.stat().st_mode & 0o77) for each in tmp_path.iterdir()] == [(FILE, 0)]
    assert OwnCertificate(tmp_path, 2).authority != trusted
    (tmp_path / FILE).write_text("nonsense")
    with pytest.raises(CredentialsError, match="corrupt; delete it"):
        OwnCertificate(tmp_path, 2)


def test_the_members_ca_is_refused_for_clients(tmp_path, tmp_path_factory):
    one, namesake = Authority(tmp_path), Authority(tmp_path_factory.mktemp("other"))
    below, _ = one.issue("below")
    bundle = tmp_path / "bundle.pem"
    bundle.write_text(namesake.file.read_text() + one.file.read_text())
    for clients, peers in [(bundle, one.file), (below, one.file), (one.file, below)]:
        with pytest.raises(CredentialsError, match="the members' CA"):
            port_tls.read(Etcd(urls("https://a:1"), ca_file=clients), peers)
    assert port_tls.read(Etcd(urls("https://a:1"), ca_file=namesake.file), one.file).authority


async def test_only_administrators_can_add_clients_and_never_with_a_members_certificate(
    autojump_clock, tmp_path
):
    authority.create(tmp_path)
    authority.issue(tmp_path, "n1", 1)
    async with serving(tmp_path) as (api, _):
        for who in (MEMBER, REMOTE):
            with pytest.raises(NotPermitted):
                await api.clients.add("app", Client(all=True), **who)
            with pytest.raises(NotPermitted):
                await api.clients.remove("app", **who)
        api.clients.peers_ca = tmp_path / "ca.pem"
        member = Client(certificates_in((tmp_path / "n1.pem").read_text()), all=True)
        with pytest.raises(Refused, match="members' CA"):
            await api.clients.add("app", member, **ROOT)
