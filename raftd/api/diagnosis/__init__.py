"""The findings of the cluster, which `health` collects.

`reading` fetches the records of services, disks, jobs and reboots from the store, and
raftd.workloads evaluates them. `services`, `disks` and `rules` turn the results into findings.
"""
