"""The findings about services, disks, jobs and reboots. raftd.workloads has the rules.

`reading` fetches the records. `services`, `disks` and `rules` put what is wrong into words.
"""
