"""Whole clusters in virtual time, everything from one seed, in the spirit of TigerBeetle's VOPR.

    python -m tests.simulation SEED              one seed, with its trace
    python -m tests.simulation --seeds 10000     many, over all cores
    python -m tests.simulation --mutations       which invariant catches which deliberate bug

What is real: the whole node (raftd.node), with the algorithm and the storage, on trio. What is
simulated lies below it: the disk (tests/raftd/storage/simulation.py), the network, the threads, the
clocks, and the file of the state machine, whose tables are the real ones in SQLite's memory.

    simulator/   runs the cluster, and injects the faults
    checks/      has the properties that every run must satisfy
    scenarios/   has the clients and situations that a seed can add
    stories/     has scripted scenarios, which need no seed
    mutants/     has deliberate bugs, which the checks must catch
    model/       has small models for the model checker spin
"""
