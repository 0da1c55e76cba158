"""Whole clusters in virtual time, everything from one seed, in the spirit of TigerBeetle's VOPR.

    python -m tests.simulation SEED              one seed, with its trace
    python -m tests.simulation --seeds 10000     many, over all cores
    python -m tests.simulation --mutations       which invariant catches which deliberate bug

What is real: the whole node (raftd.node), with the algorithm and the storage, on trio. What is
simulated lies below it: the disk (tests/raftd/storage/simulation.py), the network, the threads, the
clocks, and the file of the state machine, whose tables are the real ones in SQLite's memory.

`world` runs it all, `plan` says what a seed decides. `hosts` starts nodes, and deals with how they
end; `process` is one life of one, and shows every step of it to `checker`, `sent` and `outcomes`.
`nemesis` breaks things, `operators` and `clients` ask for things, and `settling` has the last word.
Some seeds also have `locks`, with leases, or `accounts`, with transactions and watchers.
"""
