"""The etcd port with real clients, and against a real etcd: `make test-clients`."""
