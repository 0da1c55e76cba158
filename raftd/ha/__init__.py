"""High availability: the programs that run services, addresses, disks and jobs on one host."""
