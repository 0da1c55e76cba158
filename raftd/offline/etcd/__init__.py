"""Imports etcd snapshot files, for migrating from etcd.

bbolt.py reads the database file, and snapshot.py reads etcd's data in it. importing.py fills the
key-value tables from that data. The writers are in raftd.etcd, because the etcd port also uses
them.
"""
