"""Sets a cluster up as 0.2.0 began to: `form` with tokens, and `admit_client` at the etcd port.

The client "app" may write below /app/. Its files are in the cluster's directory.
"""

import json
import ssl
import tomllib

from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.releases import raftctl, run_python
from tests.raftd.etcd.clients import Json, Refusal, b64, url_of
from tests.support.daemons.cluster import free_port
from tests.support.waiting import wait_until

LEASE = 4711
"""The client has chosen this id. The key /app/leased belongs to it."""
DAY_S = 86_400
DENIED = 7, "etcdserver: permission denied"
_LEASE_EXISTS = 9, "etcdserver: lease already exists"
_RAFTD = """
import pathlib, raftd.cli, raftd.config.places
raftd.config.places.configuration_directory = pathlib.Path.cwd
raftd.cli.cli()
"""
_MADE_BY_SET_UP = ("members", "advertise", "listen", "cluster", "allow_plaintext")


class Patient(Json):
    """A client of the etcd port that repeats calls which an election has interrupted."""

    def __init__(self, url, context=None, token=None):
        super().__init__(url, context)
        if token is not None:
            self._headers["Authorization"] = token

    def call(self, method, **request):
        return despite_elections(super().call, method, **request)

    def keep_alive(self, lease):
        return despite_elections(lambda: next(self.stream("LeaseKeepAlive", {"ID": lease})))


def form(release, cluster):
    """`raftd init --tokens` for the first node, and `raftd join` for the others."""
    first, *others = cluster
    members = [f"{node.name}=127.0.0.1:{free_port()}" for node in cluster]
    tokens = json.loads(set_up(release, first, "init", "--tokens", "-o", "json", *members))[
        "tokens"
    ]
    first.start()
    cluster.wait_for_leader()
    for node in others:
        set_up(release, node, "join", text=tokens[node.name])
        node.start()

    def all_vote():
        return all(node.wait_until_up()["failures_tolerated"] for node in cluster)

    wait_until(all_vote, "all nodes vote")


def set_up(release, node, *words, text=""):
    """Run a command of raftd that completes the node's settings."""
    for name in _MADE_BY_SET_UP:
        node.settings.pop(name, None)
    port = {"listen": f"https://127.0.0.1:{free_port()}"}
    node.settings["etcd"] = node.settings.get("etcd", {}) | port
    node.config = node.directory / f"{node.name}.toml"
    node.write_config()
    output = run_python(release, node, "-c", _RAFTD, *words, text=text)
    node.settings = tomllib.loads(node.config.read_text())
    return output


def admit_client(release, cluster):
    node = cluster["node1"]

    def has_all_authorities():
        (cluster.directory / "nodes.pem").write_text(text := raftctl(release, node, "clients ca"))
        return text.count("-BEGIN") == len(cluster.nodes)

    raftctl(release, node, "clients key app")
    raftctl(release, node, "clients add app app.pem --write /app/")
    for name in ("app.pem", "app.key"):
        (node.directory / name).rename(cluster.directory / name)
    wait_until(has_all_authorities, "all nodes have published their ports")
    with client(cluster.directory, url_of(node)) as app:
        try:
            app.call("LeaseGrant", ID=LEASE, TTL=DAY_S)
        except Refusal as refusal:
            if refusal.args != _LEASE_EXISTS:  # An interrupted attempt may have granted it.
                raise
        app.call("Put", key=b"/app/leased", value=b"kept", lease=LEASE)


def client(directory, url):
    context = ssl.create_default_context(cafile=f"{directory}/nodes.pem")
    context.load_cert_chain(f"{directory}/app.pem", f"{directory}/app.key")
    return Patient(url, context)


def check_client(directory, url):
    """It has the same rights, key and lease as after `admit_client`."""
    with client(directory, url) as app:
        (item,) = app.call("Range", key=b"/app/leased")["kvs"]
        assert (item["value"], item["lease"]) == (b64(b"kept"), str(LEASE))
        lease = app.call("LeaseTimeToLive", ID=LEASE, keys=True)
        assert (lease["grantedTTL"], lease["keys"]) == (str(DAY_S), [item["key"]])
        assert app.keep_alive(LEASE)["TTL"] == str(DAY_S)
        unchanged = {"key": b"/app/leased", "target": "VALUE", "value": b"kept"}
        put = {"request_put": {"key": b"/app/plain"}}
        assert app.call("Txn", compare=[unchanged], success=[put])["succeeded"]
        assert app.outcome("Put", key=b"/other") == DENIED
