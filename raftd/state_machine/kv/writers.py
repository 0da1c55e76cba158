"""Encodes who created an event or a lease in the columns `uid` and `node`: `stored` and `parts`.

    uid       node
    1000      node1            a local user of that node
    NO_USER   node1/patroni    the remote client "patroni", through that node
    998       node1/           only in leases: the user that the daemon runs as on that node

Only the command `OnBehalf` writes the forms with a slash, which no node has in its name. The last
one exists because the daemon's user has another uid on each host.
"""

from __future__ import annotations

ROOT = 0
NO_USER = 2**32 - 1
"""(uid_t) -1, which Linux gives to no user."""
IMPORTED = "(imported)"
"""The client name for data that was imported from etcd, where leases have no owner."""


def is_administrator(uid: int, daemon_uid: int) -> bool:
    return uid in (ROOT, daemon_uid)


def stored(node: str, client: str = "") -> str:
    """Return the column `node` for a remote client, or, without one, for the daemon's user."""
    return f"{node}/{client}"


def parts(column: str) -> tuple[str, str, bool]:
    """Split the column into the node, the remote client or "", and whether it is the daemon's."""
    node, slash, client = column.partition("/")
    return node, client, bool(slash) and not client
