"""`make test-lab LAB=chaos`: elected sets on three booted hosts, under seeded random actions.

shapes       the sets, and how they are installed
actions      what administrators and faults do to the hosts, and the repair of each
schedule     the actions of each round, for a seed
rounds       one round: some actions, then their repairs
observer     who has a part of each set, and when clients got an answer; it never asks raftd
network      the clients' own network, whose links can fail
memory       a disk for each host, and the eviction of the host's code
block        a program for the hosts that hangs file systems and fills sockets
watchdog     a stand-in device that cuts a host's power
properties   what must hold, given what was done
failover     the properties that only a real failover can check
explanations one fault at a time, and what `raftctl explain` must report about it
false_alarms which faults can explain a finding about the setup
lab          the hosts, with the observer and the properties at work
routine      a mode of its own, with an administrator's commands instead of faults
"""
