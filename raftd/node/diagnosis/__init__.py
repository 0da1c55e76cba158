"""The findings about members.

Each node examines itself, and sends the result with its report:

    examination        collects the facts of the node's components
    own_health         findings about the node's disk, state and elections
    disk_checks        runs the checks that access files: `host`, `units` and `lags`
    new_connections    probes the links to the other members

The node that was asked for a status then compares the reports:

    cluster_facts      what the reports contain
    cluster            collects the findings, and omits those that others imply
    quorum             whether the cluster can write
    tolerance          whether it has a voter to spare
    members, links     members that fail or cannot be reached
    other_cluster      members whose hosts run a node of another cluster
    differences        clocks, versions and settings that differ
"""
