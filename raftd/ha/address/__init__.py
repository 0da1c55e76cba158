"""Floating addresses (virtual IPs): the program behind the service raftd-address@192.0.2.10-24.

`main` assigns the address to this host and maintains it. `name` parses the service name,
`interface` chooses the network interface, `kernel` adds and removes addresses through `netlink`,
`neighbours` announces the address to other hosts, `deadline` reads how long this host may keep it,
and `maintainer` schedules these actions. Only `raftctl units add` and the agent use `probe` and
`reachability`.

The program's startup time is part of the failover time, so it imports only a few modules of the
standard library. To avoid typing, re and enum, it uses `records`, and the C modules behind socket
and signal.
"""
