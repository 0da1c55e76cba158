"""`run_batch` injects a seeded sequence of overlapping faults. The seed does not fix the timing."""

import random
import time

from tests.hosts.disks.lab import note

BATCH = 5
"""The number of faults after which the cluster must recover, and all writes are checked."""
_KILL = "systemctl kill --signal=KILL"
_DAEMONS = "raftd-elect@writer raftd-replica@log"
_FAULTS = {
    "replication link": (5, lambda lab, guest: guest.cut("drbd")),
    "cluster link": (2, lambda lab, guest: guest.cut("raft")),
    "both links": (4, lambda lab, guest: guest.cut("raft", "drbd")),
    "pause": (4, lambda lab, guest: guest.pause()),
    "device failure": (3, lambda lab, guest: guest.set_disk("offline")),
    "power cut": (3, lambda lab, guest: guest.power_off()),
    "power cut of both": (1, lambda lab, guest: [each.power_off() for each in lab.guests]),
    "shutdown": (1, lambda lab, guest: guest.shut_down()),
    "third node killed": (1, lambda lab, guest: lab.stop_third()),
    "node killed": (1, lambda lab, guest: guest.attempt(f"{_KILL} raftd@{guest.name}")),
    "daemons killed": (1, lambda lab, guest: guest.attempt(f"{_KILL} {_DAEMONS}")),
}


def run_batch(lab, seed):
    choose, since = random.Random(seed), time.monotonic()
    for _ in range(BATCH):
        (name,) = choose.choices([*_FAULTS], [weight for weight, _ in _FAULTS.values()])
        hits_primary, duration_s = choose.random() < 0.65, choose.choice([1, 3, 6, 12, 25])
        recovery_s = choose.choice([None, None, 1, 4, 8, 15])
        last = lab.writers(0)[0]
        guests = sorted(lab.guests, key=lambda each: (each is last) != hits_primary)
        if not (running := [each for each in guests if each.is_on and not each.is_paused]):
            lab.restore()
        guest = (running or guests)[0]
        then = "stays" if recovery_s is None else f"then {recovery_s} s without faults"
        note(f"  {name} on {guest.name} for {duration_s} s, {then}")
        _FAULTS[name][1](lab, guest)
        time.sleep(duration_s)
        if recovery_s is not None:
            lab.restore()
            time.sleep(recovery_s)
    lab.verify(since)
