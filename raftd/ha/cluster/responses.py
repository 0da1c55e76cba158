"""Types of the daemon's responses, as defined in raftd/varlink/interfaces/*.varlink.

A nullable field may also be absent, so read it with `.get`. Import this module only for type
checking, because creating these classes takes 7 ms.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict


class Member(TypedDict):
    name: str
    address: str
    voter: bool
    role: str
    reachable: bool
    last_contact_ms: NotRequired[int | None]
    match_index: NotRequired[int | None]
    behind: NotRequired[int | None]
    term: NotRequired[int | None]
    first_index: NotRequired[int | None]
    last_index: NotRequired[int | None]
    commit_index: NotRequired[int | None]
    applied_index: NotRequired[int | None]
    snapshot_index: NotRequired[int | None]
    disk_used_bytes: NotRequired[int | None]
    uptime_ms: NotRequired[int | None]
    version: NotRequired[str | None]
    problem: NotRequired[str | None]
    membership: str
    drained: NotRequired[bool | None]
    priority: NotRequired[int | None]
    clock_ms: NotRequired[int | None]
    warnings: list[str]
    why_not_spare: NotRequired[str | None]


class Finding(TypedDict):
    code: str
    severity: str
    subject: str
    cause: str
    command: str
    host: NotRequired[str | None]
    blocks_reboot: bool
    muted: NotRequired[bool]
    never_muted: NotRequired[bool]


class Status(TypedDict):
    node: str
    cluster_id: str
    role: str
    term: int
    leader: NotRequired[str | None]
    leader_since_ms: NotRequired[int | None]
    writable: bool
    reason: NotRequired[str | None]
    voters: int
    quorum: int
    failures_tolerated: int
    must_not_stop: list[str]
    members: list[Member]
    joint: bool
    removed: bool
    findings: NotRequired[list[Finding]]
    grace_ms: NotRequired[int]
    restore_wait_ms: NotRequired[int]


class Quorum(TypedDict):
    voters: list[str]
    learners: list[str]
    quorum: int
    tolerates: int
    answering: list[str]
    may_fail: int
    caught_up: NotRequired[list[str] | None]


class Change(TypedDict):
    before: Quorum
    after: Quorum
    refused: NotRequired[str | None]
    forcible: bool
    already: bool
    warnings: list[str]
    index: NotRequired[int | None]
    configuration_file: NotRequired[str | None]


class Entry(TypedDict):
    index: int
    term: int
    time_ms: int
    kind: str
    uid: NotRequired[int | None]
    node: NotRequired[str | None]
    what: str
    size: int
    state: str


class Segment(TypedDict):
    file: str
    first_index: NotRequired[int | None]
    last_index: NotRequired[int | None]
    first_term: NotRequired[int | None]
    last_term: NotRequired[int | None]
    used_bytes: int
    size_bytes: int


class LogInfo(TypedDict):
    first_index: int
    last_index: int
    last_term: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    snapshot_term: int
    used_bytes: int
    size_bytes: int
    segments: list[Segment]


class Item(TypedDict):
    key: str
    value: str
    created: int
    modified: int
    version: int
    lease: NotRequired[int | None]
    revision: int


class Event(TypedDict):
    revision: int
    key: str
    value: NotRequired[str | None]
    created: int
    version: int
    lease: NotRequired[int | None]
    uid: int
    client: NotRequired[str | None]
    node: str
    time_ms: int


class Claim(TypedDict):
    """A request for a lock, either granted or waiting. Keys and values are in base64."""

    lock: str
    lease: int
    token: int
    before: int
    since_ms: int
    node: str
    uid: int
    process: str
    closed: NotRequired[str | None]
    client: NotRequired[str | None]
