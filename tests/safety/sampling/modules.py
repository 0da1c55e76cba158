"""The modules in which a bug can lose data, or run a set, a job or a locked command twice."""

_MODULES_BY_FOLDER = {
    # Consensus, and the data on disk
    "raftd/raft": """append_entries changes commit_notice configuration install_snapshot log
        membership overlap persistent progress promises quorum raft read_index request_vote roles
        state timeout_now update""",
    "raftd/storage": """backup change directory disk document files hard_state index losses opening
        reader received recovery replay running_checksum scan segment set_aside snapshots supply
        verification wal""",
    "raftd/state_machine": "answers batches copies database replay sqlite state_hash state_machine",
    "raftd/state_machine/kv": "compaction guards leases locks tables transacting",
    "raftd/node": "algorithm clock commit_history loop saver",
    "raftd/node/admin": "old_cluster reseeding spares trimming",
    "raftd/node/applying": "applier restoring snapshots",
    "raftd/node/integrity": "comparison monitor repair",
    "raftd/node/peers": "admission clones duplicates old_voters",
    "raftd/node/requests": "batches forwarding keep_alives lease_times leases reads tickets writes",
    "raftd/api/admin": "barrier",
    "raftd/offline": """founding lost_leases migration old_cluster overlay recover repair replacing
        restore salvage stopped""",
    # Leases and locks
    "raftd/node/sessions": """ballot evidence expiry handovers read_relay renewals voter
        voter_changes""",
    "raftd/api/leases": """confirmation leases lock_queue locks renewal renewer session_files
        sessions""",
    "raftd/client": "continuity leases locks",
    "raftctl/commands/store": "lock_child lock_descendants",
    # Sets, disks and jobs
    "raftd/ha/agent": """agent clearance election former_locks holder lock queue recorded_set
        stop_request suspension switchover tenure tenure_states""",
    "raftd/ha/address": "deadline maintainer",
    "raftd/ha/fence": "device feeder files",
    "raftd/ha/local": "disk_processes runner set_state shared_disks stopper uuids",
    "raftd/ha/cluster": "conditional records",
    "raftd/ha/disk": "choosing release replica store",
    "raftd/ha/jobs": "claims periods permits",
    "raftd/ha/provision": "recording safety",
    "raftd/workloads": "disk_rules set_records stops vetoes",
    "raftd/api/auth": "lost_runs",
    "raftctl/commands/ha": "eviction units_record",
}

MODULES = [
    f"{folder}/{name}.py" for folder, names in _MODULES_BY_FOLDER.items() for name in names.split()
]
