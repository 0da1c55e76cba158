"""The findings about services, jobs and reboots. raftd.workloads has the rules.

`reading` fetches the records. `services` and `rules` put what is wrong into words.
"""
