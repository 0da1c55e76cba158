"""Handlers that describe the cluster: members, status, alarms and version."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec

from raftd.api.kv.endpoints import Endpoint
from raftd.config.settings import InvalidSetting
from raftd.config.urls import Url, parse_url
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, Grpc, Status
from raftd.http.connection import Client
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
    found = {each.name: _reachable(each, client, is_own=each.name == own) for each in members}
    # If this node advertises only the other scheme, it is behind a proxy.
    schemes = {url.is_encrypted for url in found.get(own, ())}
    is_encrypted = schemes.pop() if len(schemes) == 1 else client.is_encrypted
    chosen = {}
    for name, urls in found.items():
        usable = [url for url in urls if url.is_encrypted == is_encrypted]
        chosen[name] = [*map(str, [url for url in usable if not url.is_loopback] or usable)]
    return chosen


def _reachable(member: Endpoint, client: Client, *, is_own: bool) -> list[Url]:
    if not member.urls:
        return []
    peer = address.parse(member.address) if member.address else None
    host, is_here = client.local_host, True
    if peer is not None and not (peer.path or peer.is_loopback):
        host, is_here = peer.host, is_own
    is_local = client.host == client.local_host or Url(client.host, 0).is_loopback
    return [
        msgspec.structs.replace(url, host=host) if url.is_wildcard else url
        for url in _parsed(member.urls)
        if not url.is_loopback or (is_here and is_local)
    ]


def _parsed(urls: Sequence[str]) -> Iterator[Url]:
    for url in urls:
        with suppress(InvalidSetting):  # an administrator can write anything into the key
            yield parse_url(url)


def node_status(call: Call, _: Message) -> None:
    endpoints = call.api.endpoints
    report = endpoints.report(caller=call.caller)
    problems = [report.problem, None if report.leader else status.NO_LEADER.text]
    response = pb.StatusResponse(
        header=call.port.header(),
        version=call.port.version,
        dbSize=report.disk_used_bytes,
        dbSizeInUse=report.disk_used_bytes,
        leader=endpoints.id_of(report.leader) if report.leader else 0,
        raftIndex=report.commit_index,
        raftTerm=report.term,
        raftAppliedIndex=report.applied_index,
        errors=[each for each in problems if each],
        isLearner=report.role == "learner",
    )
    call.reply(response)


def alarm(call: Call, request: Message) -> None:
    """Report no alarms: raftd has no quota, so there is nothing to list or disarm."""
    if request.action == pb.AlarmAction.ACTIVATE:
        raise Failure(
            Status(Grpc.UNIMPLEMENTED, "raftd: alarms are not supported; use `raftctl status`")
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
