"""High availability: the programs that run services, addresses, disks and jobs on one host.

They are clients of the node, and run in their own processes. ARCHITECTURE.md lists the folders.
"""
