"""Direct leases: the leases of sessions, which a majority of the voters renews without the leader.

A renewal needs no leader and no disk, so neither an election nor a hanging disk interrupts a
holder, and a TTL can be shorter than an election. From feature level 4, each new session gets such
a lease. All other leases are renewed by the leader (raftd.node.requests.leases).

* **The holder's node** (renewals.py) sends each renewal to all voters. If a majority accepts it,
  the holder may rely on the lease for one TTL after it was *sent*. After a network outage, it also
  sends renewals over spare connections (raftd.transport.spares).
* **Each voter** (voter.py) notes in memory when it last accepted a renewal of each lease.
* **The leader** (expiry.py) asks the voters about leases that look overdue. If a majority has not
  renewed one for its TTL, the leader closes it with a log entry. When that entry is committed, the
  leader asks again, and each voter that responds refuses the lease from then on. If a majority
  still reports it as overdue, the leader ends it.

No lease expires before the time that its holder was told, because any two majorities share a voter.
That voter has either accepted the renewal before the second question, and does not report the lease
as overdue, or it refuses the renewal. Terms play no part, so any later leader can finish the work.

A voter forgets its notes when it restarts, and a new voter has none. voter.py explains how it makes
up for that, and evidence.py how a lease expires although a voter keeps restarting. voter_changes.py
prepares the holders for a change of voters. tests/simulation/model checks these rules with spin.

A node that only makes outgoing calls keeps its leases too. handovers.py lets it pass a lock on.
A voter that only receives calls keeps renewing leases. read_relay.py lets it do so after a restart.
"""
