"""`Request`: the arguments of `raftctl units add` and `set`. Invalid ones raise Failure."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn

from raftd import quantities
from raftd.ha.address.errors import AddressError
from raftd.ha.address.name import Wanted, parse
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.disk.copy import Copy, load
from raftd.ha.local import settings
from raftd.ha.systemd.unit import ADDRESS, elected_name, ip_of, unescaped

_MAX_NAME_LENGTH = 200
"""The names of the agent and its files are longer, and must not exceed 255 bytes."""
_MAX_TEXT_LENGTH = 8000
OPTIONS = {
    "ttl": "--ttl",
    "stop_time": "--stop-time",
    "fence": "--fence",
    "notify": "--notify",
    "http": "--check",
    "tcp": "--check-tcp",
    "command": "--check-command",
    "exclusive": "--exclusive",
    "grace": "--check-grace",
}
"""The option for each setting."""
_TIMES = ("ttl", "stop_time", "grace")


class Request(NamedTuple):
    unit: str
    """The full name of the elected unit."""
    addresses: tuple[str, ...] = ()
    """The raftd-address@ services that the elected unit should start."""
    is_group: bool = False
    """The elected unit is a target that the command creates."""
    table: Mapping[str, Any] = {}
    """The contents of the settings file."""
    disks: tuple[Copy, ...] = ()
    """This host's copies of the replicated disks that the service should need."""
    given: Collection[str] = ()
    """The settings that options have set or cleared. An administrator's file must agree on them."""
    removed: Collection[str] | None = None
    """The IP addresses that `set` removes. None for `add`, which removes whatever is omitted."""


def for_units(
    words: Sequence[str], addresses: Sequence[str], interface: str | None, name: str | None
) -> Request:
    """Return the request for at most one service and any number of addresses."""
    services = [each for each in words if not is_address(each)]
    units = address_units([*filter(is_address, words), *addresses], interface)
    if len(services) > 1:
        _invalid("specify one service, or a target that groups several. Quote a check's command")
    if services:
        if name is not None:
            _invalid("--name is for addresses without a service: omit it")
        return Request(unit_name(services[0]), units)
    if not units:
        _invalid("specify a service such as nginx, or an address such as 192.0.2.10/24")
    if name is not None:
        bare = name.removesuffix(".target")
        if not re.fullmatch(r"[A-Za-z][\w-]*", bare, re.ASCII):
            _invalid("--name must begin with a letter, followed by letters, digits, - and _")
        return Request(unit_name(f"{bare}.target"), units, is_group=True)
    if len(units) > 1:
        _invalid("several addresses without a service need a name: add --name NAME")
    return Request(units[0])


def address_units(texts: Sequence[str], interface: str | None) -> tuple[str, ...]:
    units = tuple(sorted({_address_unit(each, interface) for each in texts}))
    if len(set(map(ip_of, units))) < len(units):
        _invalid("an address is given twice, with different prefix lengths or interfaces: keep one")
    if interface is not None and not units:
        _invalid("--interface applies to floating addresses: also specify --address")
    return units


def flat(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return all settings of a file, including those of its [check] section."""
    return {key: table[key] for key in table if key != "check"} | dict(table.get("check", {}))


def with_settings(request: Request, options: Mapping[str, Any]) -> Request:
    """Apply the command's options to the request's settings. None means that one is omitted."""
    given = {key: _value(key, options[key]) for key in OPTIONS if options.get(key) is not None}
    for name, keys in (("notify", ["notify"]), ("check", [*settings.KINDS, "exclusive", "grace"])):
        if options.get(f"no_{name}"):
            for key in given.keys() & keys:
                _invalid(f"{OPTIONS[key]} contradicts --no-{name}: omit one of them")
            given |= dict.fromkeys(keys, False)
    old = flat(request.table)
    if given.keys() & settings.KINDS:
        old |= dict.fromkeys(settings.KINDS, False)
    values = {key: each for key, each in (old | given).items() if each is not False}
    table = {key: values[key] for key in settings.NAMES if key in values}
    check = {key: values[key] for key in settings.KINDS if key in values}
    if len(check) > 1 or (not check and values.keys() & {"exclusive", "grace"}):
        _invalid("specify exactly one of --check, --check-tcp and --check-command")
    if check:
        if request.is_group or ip_of(request.unit):
            check |= {"interval": "1s", "failures": 2}
            check |= {"exclusive": True} if "exclusive" in values else {"required": False}
        elif "exclusive" in values:  # the check must choose the host before the service starts
            check |= {"exclusive": True, "standby": True}
        table["check"] = check | ({"grace": values["grace"]} if "grace" in values else {})
    try:
        settings.from_table(table)
    except ValueError as error:
        named = re.sub(r"\b(ttl|stop_time|grace)\b|^\w+", _as_option, str(error))
        _invalid(named.replace("fence = true", "--fence"))
    return request._replace(table=table, given=tuple(given))


def _as_option(word: re.Match[str]) -> str:
    return OPTIONS.get(word[0], word[0])


def _value(key: str, value: str | bool) -> str | bool:
    """Return an option's value for the settings file, or False for the default."""
    if isinstance(value, bool):
        return value
    if len(value) > _MAX_TEXT_LENGTH or re.search("[\ud800-\udfff]", value):
        _invalid(f"{OPTIONS[key]} must be UTF-8 text of at most {_MAX_TEXT_LENGTH} characters")
    if key in _TIMES:
        with suppress(ValueError):  # the validation of the whole file reports it
            return value != "default" and f"{round(quantities.duration_s(value), 3):.12g}s"
    return value


def with_disks(request: Request, names: Collection[str], known: Collection[str]) -> Request:
    """Add replicated disks to a request. `known` are the names of the cluster's disks."""
    if request.is_group or ip_of(request.unit):
        _invalid("--disk applies to a service: specify the service that uses the disk")
    if unknown := set(names) - set(known):
        message = f"there is no disk {min(unknown)!r}: `raftctl disks` lists the disks"
        raise Failure(message, ExitCode.NOT_FOUND)
    return request._replace(disks=tuple(map(load, names)))


def is_address(word: str) -> bool:
    """Return whether the word is meant as an address, even a mistyped one."""
    pattern = rf"{ADDRESS}|(\d+\.[\d.]+|[\da-fA-F]*:[\da-fA-F:.]*)($|[-/%])"
    return re.match(pattern, word) is not None


def unit_name(word: str) -> str:
    """Return the full name of a service or target."""
    if word.endswith((".socket", ".path", ".mount", ".automount", ".slice")):
        _invalid(f"{word} is not a service: specify the service that uses it")
    if word.startswith(("raftd-elect@", "raftd-fence@", "raftd-replica@", "raftd-nodes")):
        _invalid(f"{word} belongs to raftd: specify your own service, such as nginx")
    if len(word) > _MAX_NAME_LENGTH or not word.isascii() or word.startswith(("@", ".")):
        _invalid(f"{word[:60]!r} is not a valid unit name: see `systemctl list-unit-files`")
    return elected_name(word)


def address_parts(word: str) -> tuple[str, str, str]:
    """Split an address or its unit name into the canonical IP, the length and the interface."""
    if word.startswith(ADDRESS):
        word = unescaped(f"{word.removeprefix(ADDRESS).removesuffix('.service')}.service")
    text, length, interface, *_ = *re.split("[-/]", word, maxsplit=2), "", ""
    if "%" in text:
        _invalid(f"{word}: specify the interface with --interface instead of %")
    try:
        return str(ipaddress.ip_address(text)), length, interface.replace("/", "-")
    except ValueError:
        _invalid(f"{word!r} is not an IP address: use a form such as 192.0.2.10/24")


def wanted_by(unit: str) -> Wanted:
    """Parse the name of a raftd-address@ service, as its process does."""
    try:
        return parse(unescaped(unit.removeprefix(ADDRESS)))
    except AddressError as error:
        _invalid(str(error))


def _address_unit(word: str, default_interface: str | None) -> str:
    ip, length, own_interface = address_parts(word)
    try:
        instance = f"{ip}-{ipaddress.ip_interface(f'{ip}/{length}').network.prefixlen}"
    except ValueError:
        example = f"{ip}/{64 if ':' in ip else 24}"
        _invalid(f"{word} needs the prefix length of its network, as in {example}")
    if (interface := own_interface or default_interface) is not None:
        if not interface.isprintable() or not re.fullmatch(r"[^\s/:$\\]+", interface):
            _invalid(f"{interface!r} cannot be used as an interface name: see `ip link`")
        # Escape like systemd-escape, but keep dashes to match manually configured units.
        unsafe = rb"[^\w.-]|\.(?=(?:service|target|timer)$)"
        instance += (
            "-" + re.sub(unsafe, lambda m: b"\\x%02x" % m[0][0], interface.encode()).decode()
        )
    wanted_by(unit := unit_name(f"{ADDRESS}{instance}.service"))
    return unit


def _invalid(message: str) -> NoReturn:
    raise Failure(message, ExitCode.USAGE) from None
