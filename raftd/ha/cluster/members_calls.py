"""Typed requests that change the members or their keys, like those of `node_calls`."""

from __future__ import annotations

import msgspec

from raftd.client.call import Call, Parameters
from raftd.client.protocol import NODE
from raftd.ha.cluster.node_calls import field_as, reply_as
from raftd.reports import ChangeReport


class ChangeRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A membership change. The fields are the parameters of ChangeMembers."""

    action: str
    name: str
    new_name: str | None = None
    address: str | None = None
    learner: bool = False
    dry_run: bool = False
    force: bool = False

    @property
    def adds_member(self) -> bool:
        return self.action in {"add", "replace"}


class ReportedChange(ChangeReport, frozen=True):
    """A report as it appears on the socket, where a file replaces `join` and `addresses`."""

    configuration_file: str | None = None


class ChangeOutcome(msgspec.Struct, frozen=True):
    report: ReportedChange
    token: str | msgspec.UnsetType | None = msgspec.UNSET
    """The join token. It is None if nothing was changed, and UNSET if the change needs none."""


def change(request: ChangeRequest) -> Call[ChangeOutcome]:
    """Build a membership change. A new member whose address has no scheme gets a join token."""
    if request.adds_member and "://" not in (request.address or ""):
        return invite(request)
    return _change_call("ChangeMembers", msgspec.to_builtins(request), request)


def invite(request: ChangeRequest) -> Call[ChangeOutcome]:
    """Build a change that adds a member with a join token, even if its address has a scheme."""
    parameters: Parameters = msgspec.to_builtins(request)
    del parameters["action"]
    if request.action == "replace":
        parameters["replaces"] = request.name
        parameters["name"] = parameters.pop("new_name")
    return _change_call("InviteMember", parameters, request)


def _change_call(
    method: str, parameters: Parameters, request: ChangeRequest
) -> Call[ChangeOutcome]:
    return Call(
        f"{NODE}.{method}", parameters, reply_as(ChangeOutcome), changes=not request.dry_run
    )


class Token(msgspec.Struct, frozen=True):
    token: str
    joined: bool
    """Whether the member has already joined, so that the token only updates its certificates."""


def new_token(name: str) -> Call[Token]:
    return Call(f"{NODE}.NewToken", {"name": name}, reply_as(Token), changes=True)


class Renewal(msgspec.Struct, frozen=True):
    index: int | None = None
    """The log entry that starts the key rotation, or None if there was nothing to do."""


def renew_keys(*, first: bool) -> Call[Renewal]:
    return Call(f"{NODE}.RenewKeys", {"first": first}, reply_as(Renewal), changes=True)


def revoke_certificates(revoked: str) -> Call[int]:
    """Build the call that distributes a revocation list, and returns the index of its log entry."""
    parameters = {"revoked": revoked}
    return Call(f"{NODE}.RevokeCertificates", parameters, field_as("index", int), changes=True)
