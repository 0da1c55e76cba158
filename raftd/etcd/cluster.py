"""Handlers that describe the cluster: members, status, alarms and version."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec

from raftd.api.kv.endpoints import Endpoint
from raftd.config.urls import Url, parse_url
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.http.connection import Client
from raftd.setting_table import InvalidSetting
from raftd.wire import address


async def member_list(call: Call, _: Message) -> Message:
    """List the members. This works without a leader."""
    members = await call.api.endpoints.members(caller=call.caller, timeout=call.timeout)
    response = pb.MemberListResponse(header=call.port.header(0))
    urls = client_urls(members, call.api.cluster.name, call.exchange.connection.client)
    for member in members:
        response.members.add(
            ID=member.id,
            name=member.name,
            peerURLs=[member.address] if member.address else [],
            clientURLs=urls[member.name],
            isLearner=not member.is_voter,
        )
    return response


def client_urls(members: Sequence[Endpoint], own: str, client: Client) -> dict[str, list[str]]:
    """Return each member's client URLs, limited to those that `client` can use.

    Clients replace their endpoints with these URLs. `own` is the name of this node."""
    reachable = {}
    for member in members:
        reachable[member.name] = _reachable(member, client, is_own=member.name == own)
    # If this node advertises only the other scheme, it is behind a proxy.
    schemes = {url.is_encrypted for url in reachable.get(own, ())}
    is_encrypted = schemes.pop() if len(schemes) == 1 else client.is_encrypted
    chosen = {}
    for name, urls in reachable.items():
        usable = [url for url in urls if url.is_encrypted == is_encrypted]
        external = [url for url in usable if not url.is_loopback]
        chosen[name] = [str(url) for url in external or usable]
    return chosen


def _reachable(member: Endpoint, client: Client, *, is_own: bool) -> list[Url]:
    """Return the member's URLs that `client` can reach, with a real host instead of a wildcard."""
    if not member.urls:
        return []
    peer = address.parse(member.address) if member.address else None
    if peer is None or peer.path or peer.is_loopback:
        # A member without a network address runs on this host.
        host = client.local_host
        member_is_local = True
    else:
        host = peer.host
        member_is_local = is_own
    client_is_local = client.host == client.local_host or Url(client.host, 0).is_loopback
    urls = []
    for url in _parsed(member.urls):
        if url.is_loopback and not (member_is_local and client_is_local):
            continue
        urls.append(msgspec.structs.replace(url, host=host) if url.is_wildcard else url)
    return urls


def _parsed(urls: Sequence[str]) -> Iterator[Url]:
    for url in urls:
        with suppress(InvalidSetting):  # an administrator can write anything into the key
            yield parse_url(url)


def node_status(call: Call, _: Message) -> None:
    endpoints = call.api.endpoints
    report = endpoints.report(caller=call.caller)
    problems = []
    if report.problem:
        problems.append(report.problem)
    if not report.leader:
        problems.append(status.NO_LEADER.text)
    response = pb.StatusResponse(
        header=call.port.header(),
        version=call.port.version,
        dbSize=report.disk_used_bytes,
        dbSizeInUse=report.disk_used_bytes,
        leader=endpoints.id_of(report.leader) if report.leader else 0,
        raftIndex=report.commit_index,
        raftTerm=report.term,
        raftAppliedIndex=report.applied_index,
        errors=problems,
        isLearner=report.role == "learner",
    )
    call.reply(response)


def alarm(call: Call, request: Message) -> None:
    """Report no alarms: raftd has no quota, so there is nothing to list or disarm."""
    if request.action == pb.AlarmAction.ACTIVATE:
        raise Failure(
            GrpcStatus(Grpc.UNIMPLEMENTED, "raftd: alarms are not supported; use `raftctl status`")
        )
    call.reply(pb.HeaderResponse(header=call.port.header()))


def defragment(call: Call, _: Message) -> None:
    """Report success without doing anything, because SQLite reuses free pages."""
    call.reply(pb.HeaderResponse())


def version(call: Call, _: Message) -> None:
    """Serve /version, which clients use to select features. As in etcd, the cluster version always
    has the patch level 0."""
    own = call.port.version
    body = {"etcdserver": own, "etcdcluster": f"{own.rpartition('.')[0]}.0"}
    call.reply_encoded(msgspec.json.encode(body))
