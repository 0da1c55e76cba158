"""Moving from etcd, with its snapshot files.

bbolt.py reads the container, and snapshot.py what etcd keeps in it. importing.py fills the
key-value tables from that. The writers are in raftd.etcd, because the port needs them too.
"""
