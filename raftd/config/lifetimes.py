"""Warns about certificates and revocation lists that expire soon or are not valid.

A warning is due in the last quarter of the validity period, but no earlier than 30 days before the
expiry. No warning is due if a valid renewal is also present.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache

import msgspec

from raftd.config import x509

_DAY = 86_400
_NOTICE = 30 * _DAY
_NAMED = 3
_RELOAD = "renew it, then run `raftctl reload`"


class Lifetime(msgspec.Struct, frozen=True):
    """The validity period of a certificate or revocation list, in Unix seconds.

    Its renewals have the same `identity`. `what` and `remedy` are the subject and the advice of the
    warning."""

    identity: Hashable
    what: str
    start: float
    end: float
    remedy: str = _RELOAD
    is_essential: bool = True
    """Whether the node's connections fail outside the period. That is not so for a revocation list
    or a client's certificate, which are also accepted before `start`."""

    def is_valid(self, now: float) -> bool:
        return now <= self.end and (self.start <= now or not self.is_essential)

    def has_failed(self, now: float) -> bool:
        return self.is_essential and not self.is_valid(now)

    def warning(self, now: float) -> str | None:
        left = self.end - now
        if left < 0:
            return f"{self.what} has expired: {self.remedy}; or correct the host's clock"
        if not self.is_valid(now):
            return f"{self.what} is not yet valid: correct the host's clock, or wait"
        if left > min(_NOTICE, (self.end - self.start) / 4):
            return None
        when = f"{left / _DAY:.0f} days" if left >= 2 * _DAY else f"{math.ceil(left / 3600)} h"
        return f"{self.what} expires in {when}: {self.remedy}"


def warnings(lifetimes: Iterable[Lifetime], now: float) -> list[str]:
    """Return the warnings that are due: first the failures, and otherwise ordered by expiry."""
    current = _best_renewals(lifetimes, now)
    current.sort(key=lambda lifetime: (not lifetime.has_failed(now), lifetime.end))
    messages = []
    for lifetime in current:
        message = lifetime.warning(now)
        if message:
            messages.append(message)
    return messages


def any_failed(lifetimes: Iterable[Lifetime], now: float) -> bool:
    """Return whether one of the node's certificates or CAs is invalid, and has no valid renewal."""
    return any(lifetime.has_failed(now) for lifetime in _best_renewals(lifetimes, now))


def _best_renewals(lifetimes: Iterable[Lifetime], now: float) -> list[Lifetime]:
    """Return the best renewal of each certificate: a valid one with the latest expiry."""
    worst_first = sorted(lifetimes, key=lambda lifetime: (lifetime.is_valid(now), lifetime.end))
    best = {lifetime.identity: lifetime for lifetime in worst_first}
    return list(best.values())


def summary(messages: list[str]) -> str | None:
    """Join the first few warnings into the cause of one finding. Return None if there are none."""
    more = [f"And {len(messages) - _NAMED} more"] if len(messages) > _NAMED else []
    return ". ".join([*messages[:_NAMED], *more]) or None


@lru_cache(maxsize=8)
def of_chain(file: str, pem: str, remedy: str = _RELOAD) -> tuple[Lifetime, ...]:
    """Return the lifetimes of this node's certificate and of the CAs that follow it in its file."""
    certificates = _certificates(pem)
    if not certificates:
        return ()
    own, *signers = certificates
    lifetimes = [Lifetime(file, f"{file}: certificate", own.start, own.end, remedy)]
    lifetimes += [_of_authority(file, signer) for signer in signers]
    return tuple(lifetimes)


@lru_cache(maxsize=8)
def of_authorities(file: str, pem: str) -> tuple[Lifetime, ...]:
    return tuple(_of_authority(file, each) for each in _certificates(pem))


def _of_authority(file: str, ca: x509.Certificate) -> Lifetime:
    """Return the lifetime of a CA. A CA with another key does not count as its renewal, because it
    has not signed the old CA's certificates."""
    return Lifetime((file, ca.subject, ca.key), f'{file}: the CA "{ca.title}"', ca.start, ca.end)


@lru_cache(maxsize=8)
def of_lists(file: str, pem: str) -> tuple[Lifetime, ...]:
    remedy = "it stays in use; create a new one, then run `raftctl reload`"
    return tuple(
        Lifetime(each.issuer, _list_in(file, each), each.start, each.end, remedy, False)
        for each in _lists(pem)
    )


def of_client(name: str, certificates: Iterable[bytes]) -> Iterator[Lifetime]:
    """Yield the lifetimes of a client's certificates. Those with the same common name count as
    renewals of each other."""
    what = f'a certificate of the client "{name}"'
    remedy = "register a new one with `raftctl clients add`, or remove the client"
    for der in certificates:
        with suppress(ValueError):  # an administrator can put anything into the list
            each = x509.certificate(der)
            yield Lifetime((name, each.title), what, each.start, each.end, remedy, False)


@lru_cache(maxsize=8)
def stray_lists(file: str, pem: str, authorities: str) -> tuple[str, ...]:
    """Return a warning for each revocation list in `pem` from none of the `authorities`."""
    known = {each.subject for each in _certificates(authorities)}
    return tuple(
        f"{_list_in(file, each)} belongs to no CA in ca_file: it stays in use; add its CA, or"
        " remove the list, then run `raftctl reload`"
        for each in _lists(pem)
        if each.issuer not in known
    )


def _list_in(file: str, revoked: x509.RevocationList) -> str:
    return f'{file}: the revocation list of "{revoked.title}"'


def _certificates(pem: str) -> list[x509.Certificate]:
    with suppress(ValueError):  # OpenSSL reads more than DER
        return [x509.certificate(each) for each in x509.blocks(pem, "CERTIFICATE")]
    return []


def _lists(pem: str) -> list[x509.RevocationList]:
    with suppress(ValueError):  # the code that loads the file reports the error
        return [x509.revocation_list(each) for each in x509.blocks(pem, "X509 CRL")]
    return []
