"""The messages of etcd 3.5's API that raftd uses, as protobuf classes: `pb.RangeRequest`.

A field is `TYPE NAME`, with `[]` if it is repeated, and `|` if it belongs to the message's oneof.
Fields are numbered from 1 on, unless `=NUMBER` follows. Code from protoc would tie raftd to the
versions of protobuf that accept it.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, TypeAlias

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

Message: TypeAlias = Any
ONEOF = "choice"

_ENUMS = {
    "SortOrder": "NONE ASCEND DESCEND",
    "SortTarget": "KEY VERSION CREATE MOD VALUE",
    "CompareResult": "EQUAL GREATER LESS NOT_EQUAL",
    "CompareTarget": "VERSION CREATE MOD VALUE LEASE",
    "EventType": "PUT DELETE",
    "FilterType": "NOPUT NODELETE",
    "AlarmAction": "GET ACTIVATE DEACTIVATE",
    "ServingStatus": "UNKNOWN SERVING NOT_SERVING SERVICE_UNKNOWN",
    "AlarmType": "NONE NOSPACE CORRUPT",
}
_MESSAGES = {
    "Empty": "",
    "Header": "uint64 cluster_id, uint64 member_id, int64 revision, uint64 raft_term",
    "HeaderResponse": "Header header",
    # KV
    "KeyValue": "bytes key, int64 create_revision, int64 mod_revision, int64 version, bytes value,"
    " int64 lease",
    "RangeRequest": "bytes key, bytes range_end, int64 limit, int64 revision, SortOrder sort_order,"
    " SortTarget sort_target, bool serializable, bool keys_only, bool count_only,"
    " int64 min_mod_revision, int64 max_mod_revision, int64 min_create_revision,"
    " int64 max_create_revision",
    "RangeResponse": "Header header, KeyValue[] kvs, bool more, int64 count",
    "PutRequest": "bytes key, bytes value, int64 lease, bool prev_kv, bool ignore_value,"
    " bool ignore_lease",
    "PutResponse": "Header header, KeyValue prev_kv",
    "DeleteRangeRequest": "bytes key, bytes range_end, bool prev_kv",
    "DeleteRangeResponse": "Header header, int64 deleted, KeyValue[] prev_kvs",
    "Compare": "CompareResult result, CompareTarget target, bytes key, |int64 version,"
    " |int64 create_revision, |int64 mod_revision, |bytes value, |int64 lease, bytes range_end=64",
    "RequestOp": "|RangeRequest request_range, |PutRequest request_put,"
    " |DeleteRangeRequest request_delete_range, |TxnRequest request_txn",
    "ResponseOp": "|RangeResponse response_range, |PutResponse response_put,"
    " |DeleteRangeResponse response_delete_range, |TxnResponse response_txn",
    "TxnRequest": "Compare[] compare, RequestOp[] success, RequestOp[] failure",
    "TxnResponse": "Header header, bool succeeded, ResponseOp[] responses",
    "CompactionRequest": "int64 revision, bool physical",
    # Watch
    "WatchRequest": "|WatchCreateRequest create_request, |WatchCancelRequest cancel_request,"
    " |Empty progress_request",
    "WatchCreateRequest": "bytes key, bytes range_end, int64 start_revision, bool progress_notify,"
    " FilterType[] filters, bool prev_kv, int64 watch_id, bool fragment",
    "WatchCancelRequest": "int64 watch_id",
    "Event": "EventType type, KeyValue kv, KeyValue prev_kv",
    "WatchResponse": "Header header, int64 watch_id, bool created, bool canceled,"
    " int64 compact_revision, string cancel_reason, bool fragment, Event[] events=11",
    # Lease
    "Lease": "int64 ID",
    "StoredLease": "int64 ID, int64 TTL",
    "LeaseGrantRequest": "int64 TTL, int64 ID",
    "LeaseResponse": "Header header, int64 ID, int64 TTL",
    "LeaseTimeToLiveRequest": "int64 ID, bool keys",
    "LeaseTimeToLiveResponse": "Header header, int64 ID, int64 TTL, int64 grantedTTL, bytes[] keys",
    "LeaseLeasesResponse": "Header header, Lease[] leases",
    # Lock and Election
    "LockRequest": "bytes name, int64 lease",
    "LockResponse": "Header header, bytes key",
    "UnlockRequest": "bytes key",
    "LeaderKey": "bytes name, bytes key, int64 rev, int64 lease",
    "CampaignRequest": "bytes name, int64 lease, bytes value",
    "CampaignResponse": "Header header, LeaderKey leader",
    "ProclaimRequest": "LeaderKey leader, bytes value",
    "ResignRequest": "LeaderKey leader",
    "LeaderRequest": "bytes name",
    "LeaderResponse": "Header header, KeyValue kv",
    # Cluster, Maintenance and Auth
    "Member": "uint64 ID, string name, string[] peerURLs, string[] clientURLs, bool isLearner",
    "MemberListResponse": "Header header, Member[] members",
    "AlarmRequest": "AlarmAction action, uint64 memberID, AlarmType alarm",
    "StatusResponse": "Header header, string version, int64 dbSize, uint64 leader,"
    " uint64 raftIndex, uint64 raftTerm, uint64 raftAppliedIndex, string[] errors,"
    " int64 dbSizeInUse, bool isLearner",
    "SnapshotResponse": "Header header, uint64 remaining_bytes, bytes blob",
    "HealthRequest": "string service",
    "HealthResponse": "ServingStatus status",
    "AuthStatusResponse": "Header header, bool enabled, uint64 authRevision",
    "AuthenticateRequest": "string name, string password",
    "AuthenticateResponse": "Header header, string token",
    "StoredUser": "bytes name, bytes password, bytes[] roles, StoredOptions options",
    "StoredOptions": "bool no_password",
    "StoredRole": "bytes name, StoredPermission[] permissions",
    "StoredPermission": "int64 kind, bytes key, bytes range_end",
}
REPEATED: set[str] = set()
"""The full names of repeated fields. The API to query this differs between protobuf versions."""


def _add_field(message: Any, position: int, text: str) -> None:
    marked, named = text.split()
    kind = marked.strip("|[]")
    name, _, number = named.partition("=")
    field = message.field.add(name=name, number=int(number or position), label="LABEL_OPTIONAL")
    if marked.endswith("[]"):
        field.label = field.LABEL_REPEATED
        REPEATED.add(f"{message.name}.{name}")
    if marked.startswith("|"):
        field.oneof_index = 0
    if kind in _ENUMS:
        field.type = field.TYPE_ENUM
        field.type_name = f".{kind}.Value"
    elif kind in _MESSAGES:
        field.type = field.TYPE_MESSAGE
        field.type_name = f".{kind}"
    else:
        field.type = getattr(field, f"TYPE_{kind.upper()}")


def _classes() -> dict[str, Any]:
    file = descriptor_pb2.FileDescriptorProto(name="etcd.proto", syntax="proto3")
    for name, values in _ENUMS.items():  # each in a scope of its own, as they share names
        enum = file.message_type.add(name=name).enum_type.add(name="Value")
        for number, value in enumerate(values.split()):
            enum.value.add(name=value, number=number)
    for name, fields in _MESSAGES.items():
        message = file.message_type.add(name=name)
        if "|" in fields:
            message.oneof_decl.add(name=ONEOF)
        for position, text in enumerate(filter(None, fields.split(",")), 1):
            _add_field(message, position, text)
    types = descriptor_pool.DescriptorPool().AddSerializedFile(file.SerializeToString())
    return {
        name: message_factory.GetMessageClass(kind)
        for name, kind in types.message_types_by_name.items()
    }


pb = SimpleNamespace(**_classes())
