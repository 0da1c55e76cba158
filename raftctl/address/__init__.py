"""Floating addresses: the program behind the service raftd-address@192.0.2.10-24.

`main` gives the address to this host and keeps it there. `name` reads the name of the service,
`interface` chooses the network interface, `kernel` changes addresses, `neighbours` tells other
hosts where the address is, `deadline` reads until when this host may have it, and `keeper` decides
when to do what.

It starts within the time that clients wait for the address. So it needs only a few modules of the
standard library.
"""
