"""Reads the existing setup of a set on this host, to change or repeat it. Raises Failure."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from pathlib import Path
from shlex import quote

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.ha.provision import directives, request
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.request import AddressParts, Request
from raftd.ha.systemd.unit import disk_of, elected_name, ip_of
from raftd.ha.systemd.unit_set import Graph, SetUnit, is_replicated

_NOT_BY_HAND = ("/lib/", "/usr/lib/", "/run/")
"""The files in these directories come from packages and generators, or do not survive a reboot."""


def local_unit(word: str, *, accepts_member: bool = False) -> str | None:
    """Return the elected unit of this host that the argument `word` means, or None if there is
    none. The word is an address, or a unit's name with or without its suffix. The name of a
    raftd-address@ service counts as an address. A unit with only leftover files also matches.

    If the word means another member of a set, return that set's elected unit if `accepts_member`,
    and otherwise raise Failure. An ambiguous word also raises Failure."""
    roots = _elected_or_pending()
    if request.is_address(word):
        address = request.address_parts(word)
        ip = address.ip
        candidates = _units_of_address(address, roots)
    else:
        ip = ""
        candidates = [request.unit_name(word), elected_name(f"{word}.target")]
    matches = [name for name in candidates if name in roots or OwnFiles(name).found()]
    if len(matches) == 1:
        return matches[0]
    if matches:
        # The user can choose among several units of one IP address by giving the unit's name.
        exact_matches = {word, f"{word}.service"}.intersection(matches)
        if ip and exact_matches:
            return exact_matches.pop()
        refuse(f"{word} could mean {' or '.join(matches)}: specify one of these units")
    root = _set_containing(roots, ip, candidates)
    if root is not None and not accepts_member:
        advice = f"run `raftctl units remove {quote(root)}` to remove the whole set"
        if ip:
            advice += f", or `raftctl units set {quote(root)} --remove-address {ip}`"
        refuse(f"{word} fails over with {root}: {advice}")
    return root


def _elected_or_pending() -> set[str]:
    """Return the elected units of this host, including those of interrupted commands."""
    elected = Files("").elected()
    run_directory = OwnFiles("").pending.parent
    return elected | {path.stem for path in run_directory.glob("*.pending")}


def _units_of_address(address: AddressParts, roots: Collection[str]) -> list[str]:
    """Return the raftd-address@ services for an IP address that are in `roots` or have a settings
    file. If some of them have the same interface as `address`, return only those."""
    names = set(roots)
    for path in Path(settings.DIRECTORY).glob("*.toml"):
        names.add(f"{path.stem}.service")
    same_ip = sorted(name for name in names if ip_of(name) == address.ip)
    same_interface = [
        name for name in same_ip if request.address_parts(name).interface == address.interface
    ]
    return same_interface or same_ip


def _set_containing(roots: Collection[str], ip: str, names: Collection[str]) -> str | None:
    """Return the first elected unit in `roots` whose saved set has the address `ip`. If `ip` is
    empty, look for one of the units in `names` instead."""
    files = Files("")
    for root in sorted(roots):
        for member in files.members(root):
            is_match = ip_of(member.name) == ip if ip else member.name in names
            if is_match:
                return root
    return None


def _as_request(name: str) -> Request:
    """Return a request with the present addresses and settings of the elected unit `name`."""
    own = OwnFiles(name)
    is_group = own.target in own.found()
    listed = own.listed(own.main_file(is_group=is_group))
    addresses = tuple(filter(ip_of, listed))
    return Request(name, addresses, is_group, settings.read(name))


def changed(word: str, added: Sequence[str], removed: Sequence[str]) -> Request:
    """Return the request for the existing setup of the set that `word` means, with other addresses.

    `added` are the names of raftd-address@ services. Each replaces any unit with the same IP
    address. `removed` are addresses as the user has typed them. The result keeps their IP
    addresses, so that the plan can refuse to drop any other address."""
    name = local_unit(word, accepts_member=True)
    if name is None or name not in Files(name).elected():
        message = f"{word} is not set up on this host: use `raftctl units add`"
        raise Failure(message, ExitCode.NOT_FOUND)
    present = _as_request(name)
    removed_ips = {request.address_parts(address).ip for address in removed}
    added_ips = [ip_of(unit) for unit in added]
    if contradictory := removed_ips.intersection(added_ips):
        message = f"{contradictory.pop()} is both added and removed: omit one option"
        raise Failure(message, ExitCode.USAGE)
    changed_ips = removed_ips.union(added_ips)
    kept = [unit for unit in present.addresses if ip_of(unit) not in changed_ips]
    # An address that is itself the elected unit needs no dependency, so adding it changes nothing.
    addresses = tuple(sorted({*kept, *added} - {name}))

    elected_ip = ip_of(name)  # empty unless the elected unit is itself an address
    if elected_ip in removed_ips or (present.is_group and not addresses):
        refuse(f"{name} would have no address left: run `raftctl units remove {quote(name)}`")
    if elected_ip and addresses:
        refuse(
            f"{elected_ip} is elected alone: remove it with `raftctl units remove`, and then add"
            " the addresses that should move together with `raftctl units add --name NAME`"
        )
    return present._replace(addresses=addresses, removed=removed_ips, may_drop=True)


def add_command(name: str, members: Sequence[SetUnit]) -> str:
    """Return the shell command that repeats this host's setup of the set `name` on another host.
    It omits what the administrator's own files configure, so `edited_files` must be copied too."""
    return " ".join(map(_quoted, add_words(name, members)))


def add_words(name: str, members: Sequence[SetUnit]) -> tuple[str, ...]:
    """Return the words of `add_command`, without quotes."""
    present = _as_request(name)
    own = OwnFiles(name)
    words = ["--name", name.removesuffix(".target")] if present.is_group else [_as_typed(name)]
    for address in present.addresses:
        words += ["--address", _as_typed(address)]
    # The disks come from --disk only if the generated drop-in mounts them.
    if directives.mount_points(own.directives(own.drop_in(name))):
        for member in members:
            disk = disk_of(member.name)
            if disk and member.starts:
                words += ["--disk", disk]
    if not own.is_foreign(own.settings):
        for key, value in request.flat(present.table).items():
            if key not in settings.OPTIONS:  # The command derives this setting from the others.
                continue
            words.append(settings.OPTIONS[key].name)
            if value is not True:  # A flag such as --fence has no value.
                words.append(str(value))
    return ("raftctl", "units", "add", *words)


def _as_typed(unit: str) -> str:
    """Return a unit's name as a command-line argument, such as nginx or 192.0.2.10/24/eth1."""
    if ip_of(unit):
        parts = [part for part in request.address_parts(unit) if part]
        return "/".join(parts)
    # Without its suffix, a name such as a.target.service would mean another unit.
    if unit.count(".") > 1:
        return unit
    return unit.removesuffix(".service")


def _quoted(word: str) -> str:
    """Quote a word for any POSIX shell, on one line and without control characters."""
    if word.isprintable():
        return quote(word)
    # `printf %b` restores the bytes from their octal escapes.
    escaped = ""
    for byte in word.encode():
        character = chr(byte)
        if " " <= character <= "~" and character not in "\\'":
            escaped += character
        else:
            escaped += f"\\0{byte:03o}"
    return f"\"$(printf %b '{escaped}')\""


def edited_files(name: str, graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the set's files and links that neither a package nor `add_command` would create."""
    own = OwnFiles(name)
    paths = {str(own.settings)}
    for member in members:
        unit = graph[member.name]
        if is_replicated(unit):  # The units of a replicated disk are managed by `raftctl disks`.
            continue
        paths.add(unit.path)
        paths.update(unit.drop_ins)
        # Links such as those of `systemctl add-wants` make this unit start another member.
        for other in members:
            paths.add(f"{own.target.parent}/{unit.id}.wants/{other.name}")
            paths.add(f"{own.target.parent}/{unit.id}.requires/{other.name}")
    paths -= {str(path) for path in recreated_files(name)}
    present = [path for path in paths if os.path.lexists(path)]
    return sorted(path for path in present if not path.startswith(_NOT_BY_HAND))


def recreated_files(name: str) -> set[Path]:
    """Return the set's files that `add_command` writes again."""
    own = OwnFiles(name)
    if own.is_foreign(own.drop_in(name)):
        # The command then has no addresses or disks, so it would not write the parts' drop-ins.
        return set(own.found()) & {own.settings}
    return set(own.found())
