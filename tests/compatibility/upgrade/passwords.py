"""A client of the etcd port that logs in with a password, which 0.3.0 introduced.

The client has no certificate, and may write below /login/.
"""

import ssl

from tests.compatibility.upgrade import site
from tests.compatibility.upgrade.releases import raftctl
from tests.raftd.etcd.clients import b64, url_of

NAME, PASSWORD = "login", "größe 42"
WRONG_PASSWORD = 3, "etcdserver: authentication failed, invalid user ID or password"
INVALID_TOKEN = 16, "etcdserver: invalid auth token"


def admit(release, node):
    """Add the client, let it write a key, and return the token that it has used for that."""
    raftctl(release, node, f"clients add {NAME} --password --write /login/", text=PASSWORD)
    token = log_in(node)
    with client(node, token) as login:
        login.call("Put", key=b"/login/first", value=b"kept")
    return token


def client(node, token=None):
    """Return a client of the node. For https, `site.admit_client` has saved the authorities."""
    url, context = url_of(node), None
    if url.startswith("https:"):
        context = ssl.create_default_context(cafile=node.directory.parent / "nodes.pem")
    return site.Patient(url, context, token)


def log_in(node):
    """Return a new token."""
    with client(node) as stranger:
        return stranger.call("Authenticate", name=NAME, password=PASSWORD)["token"]


def check_token(node, token):
    """Check that the node accepts the token, with the rights that `admit` gave and no others."""
    with client(node, token) as login:
        (item,) = login.call("Range", key=b"/login/first")["kvs"]
        assert item["value"] == b64(b"kept")
        login.call("Put", key=b"/login/latest", value=node.name.encode())
        assert login.outcome("Put", key=b"/other") == site.DENIED
