"""Own keys: each member generates its key, and the log lists the certificates. There is no CA.

    keyring.py   the file with this node's key and its roster
    trusted.py   decides which certificates this node accepts
    tokens.py    creates join tokens, and the initial membership of a new cluster
    joining.py   responds to joining hosts and to removed hosts
    rotation.py  rotates this node's key
    keys.py      runs these components

A node learns certificates from the log, but accepts the log only from a certificate that it knows.
This circular dependency could leave a majority of nodes running but unable to trust each other.
Three rules prevent that:

1. A learner is promoted only when all voters of the new configuration have saved its certificate
   (raftd.raft.membership).
2. A node presents a new certificate only when all members have saved it.
3. A node without a leader asks the members that it trusts for their newest committed list. Rule 1
   cannot wait for a voter that is being replaced, because that is usually dead. If it comes back
   during the joint configuration, its successor may need its vote.
"""
