"""Runs a cluster of real nodes on simulated hosts, in virtual time.

world         runs one seed: first with faults, then without, and then the final checks
plan          derives the cluster, its settings and its faults from the seed
stage         runs a story instead of random faults
hosts, host   start and stop the nodes, and keep their disks and clocks
process       runs one node process, and reports each of its steps to the checks
network       delivers, delays and drops messages
nemesis       injects and repairs faults, with help from `coincidences`
operators     makes an administrator's calls
settling      checks that the cluster recovers after the last fault
"""
