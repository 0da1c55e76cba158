"""The names of the keys under raftd/. docs/store/keys.md has a table of their values.

Earlier releases treat every key under a prefix that they know as one of their own records. A new
kind of record therefore needs a new prefix.
"""

# The name of a unit follows these.
UNITS = "raftd/units/"
"""The lock of a unit. Each place in its queue is a key below that name: see `place_of`."""
AGENTS = "raftd/agents/"
"""See `report_of`."""
SERVICES = "raftd/services/"
HOLDERS = "raftd/holders/"
"""The value is the node that most recently began to start the set."""
FLAPS = "raftd/flaps/"
"""See `flaps_of`."""
DISK_USERS = "raftd/disk-users/"
"""See `disks_of`."""
SETS = "raftd/sets/"
"""See `needs_of`, `claim_of` and `hosts_of`."""
HOLDS = "raftd/holds/"
RESUMES = "raftd/resumes/"
"""An administrator has ended a hold of an earlier cluster. The key has a lease, so that no restore
can bring it back."""
MOVES = "raftd/moves/"
"""The value is the node that should run the unit next. An administrator's request has no lease. A
preferred host's request for failback has the lease of its agent."""
PREFERENCES = "raftd/preferences/"
STOPS = "raftd/stops/"

# The name of a node follows these.
DRAINED = "raftd/drained/"
"""If the key exists, the node should run no units. The value is empty or DRAIN_REQUESTED."""
BOOTS = "raftd/boots/"
BLOCKED_REBOOTS = "raftd/blocked-reboots/"
"""The value is the ID of the boot in which local data has blocked an automatic reboot."""
ETCD_MEMBERS = "raftd/etcd/members/"
ETCD_PORTS = "raftd/etcd/ports/"

# The name of a replicated disk follows these.
DISKS = "raftd/disks/"
REPLICAS = "raftd/replicas/"

JOBS = "raftd/jobs/"
JOB_HOSTS = "raftd/job-hosts/"
"""See raftd.workloads.host_records."""
MUTES = "raftd/mutes/"
CLIENTS = "raftd/clients/"
TOKENS = "raftd/etcd/tokens/"
ETCD_EXPORTED = "raftd/etcd/exported"
REBOOT = "raftd/reboot"
OLD_VOTERS = "raftd/old-voters"

DRAIN_REQUESTED = "requested"
"""The node was drained while it could not be reached, and has yet to save that state itself."""


def place_of(unit: str, lease: int) -> str:
    """Return the key of an agent, or of a hold, in the queue for a unit's lock."""
    return f"{UNITS}{unit}/{lease:x}"


def report_of(unit: str, lease: int) -> str:
    """Return the key of the report of the agent with this lease. Without the suffix, the key would
    be a claim for a lock, and a standby would count as a holder."""
    return f"{AGENTS}{unit}/{lease:x}.json"


def disks_of(unit: str) -> str:
    """Return the prefix of the keys for the replicated disks that a unit uses."""
    return f"{DISK_USERS}{unit}/"


def needs_of(unit: str) -> str:
    """Return the key that records what a unit's set needs."""
    return f"{SETS}{unit}/needs"


def claim_of(unit: str) -> str:
    """Return the key that records which host has the data of a unit's set."""
    return f"{SETS}{unit}/claim"


def hosts_of(unit: str) -> str:
    """Return the prefix of the keys for the nodes whose hosts should have a unit's set."""
    return f"{SETS}{unit}/hosts/"


def flaps_of(unit: str) -> str:
    """Return the prefix of the keys for the recent moves that a unit's health check has caused.
    Each value is the node that the unit has left."""
    return f"{FLAPS}{unit}/"
