"""The findings of the cluster, which `health` collects.

`reading` fetches the records of services, disks, jobs and reboots from the store, and
raftd.workloads evaluates them. `rules` turns the results into findings, with these modules:

    service_facts       what is known about one service
    services            whether a service runs, and whether it can fail over
    service_setup       faults in a service's configuration and network
    disks, disk_users   replicated disks, and the services that use them
    jobs                failed, lost and overdue jobs

`missing_setup` compares the records with what the members have found on their hosts.
"""
