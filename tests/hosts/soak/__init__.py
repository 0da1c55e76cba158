"""`make test-lab LAB=soak`: shows that a host's resource use levels off over years of events.

workload  the service, address, job and backups, with small limits and short intervals
clients   the etcd clients
faults    the chaos test's actions that are used, and the host that they must not restart
usage     what raftd uses on that host
growth    decides whether a series of measurements has leveled off
"""
