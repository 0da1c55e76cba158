"""Reads the existing setup of a set on this host, to change or repeat it. Raises Failure."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from shlex import quote

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.provision import request
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.request import OPTIONS, Request
from raftd.ha.systemd.unit import disk_of, elected_name, ip_of
from raftd.ha.systemd.unit_set import Graph, SetUnit, is_replicated

_NOT_BY_HAND = ("/lib/", "/usr/lib/", "/run/")


def local_unit(word: str, *, accepts_member: bool = False) -> str | None:
    """Return the elected unit of this host that `word` means, or None if there is none."""
    files = Files("")
    known = files.elected() | {each.stem for each in OwnFiles("").pending.parent.glob("*.pending")}
    if request.is_address(word):
        ip, _, interface = request.address_parts(word)
        stems = [each.stem for each in Path(settings.DIRECTORY).glob("*.toml")]
        names = {*known, *(f"{each}.service" for each in stems)}
        meant = sorted(each for each in names if ip_of(each) == ip)
        meant = [each for each in meant if request.address_parts(each)[2] == interface] or meant
    else:
        ip, meant = "", [request.unit_name(word), elected_name(f"{word}.target")]
    found = [name for name in meant if name in known or OwnFiles(name).found()]
    if len(found) > 1:
        if exact := {word, f"{word}.service"}.intersection(found if ip else ()):
            return exact.pop()
        refuse(f"{word} could mean {' or '.join(found)}: specify one of these units")
    for root in () if found else sorted(known):
        if any(ip_of(m.name) == ip if ip else m.name in meant for m in files.members(root)):
            if accepts_member:
                return root
            one = f", or `raftctl units set {quote(root)} --remove-address {ip}`" if ip else ""
            refuse(
                f"{word} fails over with {root}: run `raftctl units remove {quote(root)}` to remove"
                f" the whole set{one}"
            )
    return next(iter(found), None)


def _as_request(name: str) -> Request:
    own = OwnFiles(name)
    is_group = own.target in own.found()
    listed = own.listed(own.target if is_group else own.drop_in(name))
    return Request(name, tuple(filter(ip_of, listed)), is_group, settings.read(name))


def changed(word: str, added: Sequence[str], removed: Sequence[str]) -> Request:
    """Return the request for the existing setup, with more address units and fewer addresses."""
    name = local_unit(word, accepts_member=True)
    if name is None or name not in Files(name).elected():
        message = f"{word} is not set up on this host: use `raftctl units add`"
        raise Failure(message, ExitCode.NOT_FOUND)
    found, ips = _as_request(name), {request.address_parts(each)[0] for each in removed}
    for ip in ips.intersection(map(ip_of, added)):
        raise Failure(f"{ip} is both added and removed: omit one option", ExitCode.USAGE)
    kept = [each for each in found.addresses if ip_of(each) not in {*ips, *map(ip_of, added)}]
    addresses = tuple(sorted({*kept, *added} - {name}))
    if ip_of(name) in ips or (found.is_group and not addresses):
        refuse(f"{name} would have no address left: run `raftctl units remove {quote(name)}`")
    if ip_of(name) and addresses:
        refuse(
            f"{ip_of(name)} is elected alone: remove it with `raftctl units remove`, and then add"
            " the addresses that should move together with `raftctl units add --name NAME`"
        )
    return found._replace(addresses=addresses, removed=ips)


def add_command(name: str, members: Sequence[SetUnit]) -> str:
    """Return the shell command that repeats this host's setup, once `edited_files` are copied."""
    found, own = _as_request(name), OwnFiles(name)
    words = ["--name", name.removesuffix(".target")] if found.is_group else [_as_typed(name)]
    for each in found.addresses:
        words += ["--address", _as_typed(each)]
    if "RequiresMountsFor=" in own.found().get(own.drop_in(name), ""):
        for disk in filter(None, (disk_of(each.name) for each in members if each.starts)):
            words += ["--disk", disk]
    for key, value in () if own.is_foreign(own.settings) else request.flat(found.table).items():
        if key in OPTIONS:
            words += [OPTIONS[key]] if value is True else [OPTIONS[key], str(value)]
    return " ".join(["raftctl units add", *map(_quoted, words)])


def _as_typed(unit: str) -> str:
    if ip_of(unit):
        return "/".join(filter(None, request.address_parts(unit)))
    return unit if unit.count(".") > 1 else unit.removesuffix(".service")


def _quoted(word: str) -> str:
    """Quote a word for any POSIX shell, on one line and without control characters."""
    if word.isprintable():
        return quote(word)
    plain = {*range(32, 127)} - {*b"\\'"}
    text = "".join(chr(byte) if byte in plain else f"\\0{byte:03o}" for byte in word.encode())
    return f"\"$(printf %b '{text}')\""


def edited_files(name: str, graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the set's files and links that neither a package nor `add_command` would create."""
    own = OwnFiles(name)
    units = [graph[each.name] for each in members if not is_replicated(graph[each.name])]
    paths = {str(own.settings), *(path for unit in units for path in (unit.path, *unit.drop_ins))}
    for each in members:
        paths.update(
            f"{own.target.parent}/{unit.id}.{kind}/{each.name}"
            for unit in units
            for kind in ("wants", "requires")
        )
    generated = (
        {own.settings} & own.found().keys() if own.is_foreign(own.drop_in(name)) else own.found()
    )
    paths -= set(map(str, generated))
    return sorted(p for p in paths if os.path.lexists(p) and not p.startswith(_NOT_BY_HAND))
