"""Moving from etcd and back, with its snapshot files.

bbolt.py reads and writes the container, and snapshot.py what etcd keeps in it. importing.py and
exporting.py translate between that and the key-value tables.
"""
