"""Findings about services, disks, jobs and reboots.

`reading` fetches the records from the store, and raftd.workloads evaluates them. `services`,
`disks` and `rules` turn the results into findings.
"""
