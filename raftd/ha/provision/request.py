"""`Request`: the arguments of `raftctl units add` and `set`. Invalid ones raise Failure."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn

from raftd.ha.address.errors import AddressError
from raftd.ha.address.name import Wanted, parse
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.disk.copy import Copy, load
from raftd.ha.local import settings
from raftd.ha.local.settings import OPTIONS
from raftd.ha.systemd.unit import ADDRESS, elected_name, ip_of, unescaped
from raftd.setting_table import InvalidSetting

_MAX_NAME_LENGTH = 200
"""The names of the agent and its files are longer, and must not exceed 255 bytes."""
_MAX_TEXT_LENGTH = 8000
_CLEARED_BY = {
    "notify": ("notify",),
    "preflight": ("preflight",),
    "check": (*settings.KINDS, "exclusive", "grace"),
}
"""The settings that --no-notify, --no-preflight and --no-check remove."""
_UNSAFE_IN_INSTANCE = rb"[^\w.-]|\.(?=(?:service|target|timer)$)"
"""Finds the bytes that need an escape in a unit's name, and a dot that would look like a suffix."""


class Request(NamedTuple):
    """The setup that the administrator wants for one set on this host."""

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
    """The IP addresses that `set` removes. None for `add`, which lists all that stay."""
    may_drop: bool = False
    """The set may lose addresses and settings, as with `set` and `add --replace`."""


class AddressParts(NamedTuple):
    """The parts of an address such as 192.0.2.10/24/eth1. An omitted part is an empty string."""

    ip: str
    """The IP address in its canonical form."""
    length: str
    """The prefix length or the netmask, which has not been validated."""
    interface: str


def for_units(
    words: Sequence[str], addresses: Sequence[str], interface: str | None, name: str | None
) -> Request:
    """Return the request for at most one service and any number of addresses.

    `words` are the command's arguments, and the other parameters are the values of --address,
    --interface and --name. The elected unit is the service if there is one. Otherwise, it is a new
    target with the given name, or the only address."""
    services = [word for word in words if not is_address(word)]
    positional_addresses = [word for word in words if is_address(word)]
    units = address_units([*positional_addresses, *addresses], interface)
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
    """Return the sorted names of the raftd-address@ services for the addresses in `texts`.
    `interface` applies to each address that does not name its own."""
    units = {_address_unit(text, interface) for text in texts}
    ips = {ip_of(unit) for unit in units}
    if len(ips) < len(units):
        _invalid("an address is given twice, with different prefix lengths or interfaces: keep one")
    if interface is not None and not units:
        _invalid("--interface applies to floating addresses: also specify --address")
    return tuple(sorted(units))


def flat(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return all settings of a file in one dictionary, including those of its [check] section."""
    values = dict(table)
    check = values.pop("check", {})
    values.update(check)
    return values


def with_settings(request: Request, options: Mapping[str, Any]) -> Request:
    """Apply the command's options to the request's settings, and validate the result. An option
    that is None or missing leaves its setting unchanged."""
    given = _given_values(options)
    values = flat(request.table)
    if any(kind in given for kind in settings.KINDS):  # A new check replaces a check of any kind.
        for kind in settings.KINDS:
            values.pop(kind, None)
    values.update(given)
    values = {key: value for key, value in values.items() if value is not False}

    table = {key: values[key] for key in settings.TOP if key in values}
    if check := _check_section(request, values):
        table["check"] = check
    try:
        settings.from_table(table, has_options=True)
    except ValueError as error:
        _invalid(str(error))
    return request._replace(table=table, given=tuple(given))


def _given_values(options: Mapping[str, Any]) -> dict[str, str | bool]:
    """Return the value of each setting that an option changes. False removes the setting."""
    given = {}
    for key in OPTIONS:
        if options.get(key) is not None:
            given[key] = _value(key, options[key])
    for name, cleared_keys in _CLEARED_BY.items():
        if not options.get(f"no_{name}"):
            continue
        if contradicted := given.keys() & cleared_keys:
            _invalid(
                f"{OPTIONS[contradicted.pop()].name} contradicts --no-{name}: omit one of them"
            )
        for key in cleared_keys:
            given[key] = False
    return given


def _check_section(request: Request, values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the [check] section for the settings in `values`, or an empty one without a check.
    The section also gets the settings that suit the kind of set, and that have no option."""
    check = {kind: values[kind] for kind in settings.KINDS if kind in values}
    is_exclusive = "exclusive" in values
    needs_check = is_exclusive or "grace" in values
    if not check and not needs_check:
        return {}
    if len(check) != 1:
        _invalid("specify exactly one of --check, --check-tcp and --check-command")
    if request.is_group or ip_of(request.unit):
        # The check of an address is faster than the default. Unless it is exclusive, it only
        # chooses between hosts, so that the address stays up if the check fails on all of them.
        check["interval"] = "1s"
        check["failures"] = 2
        if is_exclusive:
            check["exclusive"] = True
        else:
            check["required"] = False
    elif is_exclusive:
        check["exclusive"] = True
        check["standby"] = True  # The check must choose the host before the service starts.
    if "grace" in values:
        check["grace"] = values["grace"]
    return check


def _value(key: str, value: str | bool) -> str | bool:
    """Return an option's value for the settings file, or False if the setting is to be removed.
    A duration is converted to seconds, as in "90s"."""
    if isinstance(value, bool):
        return value
    option = OPTIONS[key]
    # Python decodes the bytes of an argument that are not valid UTF-8 as surrogates.
    is_utf8 = re.search("[\ud800-\udfff]", value) is None
    if len(value) > _MAX_TEXT_LENGTH or not is_utf8:
        _invalid(f"{option.name} must be UTF-8 text of at most {_MAX_TEXT_LENGTH} characters")
    if option.metavar != "TIME":
        return value
    if value == "default":
        return False
    with suppress(InvalidSetting):  # The validation of the whole file reports an invalid duration.
        seconds = settings.ALL[key].check(value)
        return f"{seconds:.12g}s"
    return value


def with_disks(request: Request, names: Collection[str], known: Collection[str]) -> Request:
    """Add this host's copies of the replicated disks `names` to a request. `known` are the names of
    the cluster's disks."""
    if request.is_group or ip_of(request.unit):
        _invalid("--disk applies to a service: specify the service that uses the disk")
    if unknown := set(names) - set(known):
        message = f"there is no disk {min(unknown)!r}: `raftctl disks` lists the disks"
        raise Failure(message, ExitCode.NOT_FOUND)
    return request._replace(disks=tuple(map(load, names)))


def is_address(word: str) -> bool:
    """Return whether the word is meant as an address, even a mistyped one, or names its unit."""
    if word.startswith(ADDRESS):
        return True
    like_ipv4 = r"\d+\.[\d.]+"
    like_ipv6 = r"[\da-fA-F]*:[\da-fA-F:.]*"
    end_of_ip = r"$|[-/%]"
    return re.match(f"({like_ipv4}|{like_ipv6})({end_of_ip})", word) is not None


def unit_name(word: str) -> str:
    """Return the full name of a service or target. Raises Failure for a name that is invalid, has
    another type, or belongs to raftd itself."""
    if word.endswith((".socket", ".path", ".mount", ".automount", ".slice")):
        _invalid(f"{word} is not a service: specify the service that uses it")
    if word.startswith(("raftd-elect@", "raftd-fence@", "raftd-replica@", "raftd-nodes")):
        _invalid(f"{word} belongs to raftd: specify your own service, such as nginx")
    if len(word) > _MAX_NAME_LENGTH or not word.isascii() or word.startswith(("@", ".")):
        _invalid(f"{word[:60]!r} is not a valid unit name: see `systemctl list-unit-files`")
    return elected_name(word)


def address_parts(word: str) -> AddressParts:
    """Split an address such as 192.0.2.10/24/eth1, or the name of its raftd-address@ service."""
    if word.startswith(ADDRESS):
        instance = word.removeprefix(ADDRESS).removesuffix(".service")
        word = unescaped(f"{instance}.service")
    fields = re.split("[-/]", word, maxsplit=2)
    while len(fields) < 3:
        fields.append("")
    ip_text, length, interface = fields
    if "%" in ip_text:
        _invalid(f"{word}: specify the interface with --interface instead of %")
    try:
        ip = ipaddress.ip_address(ip_text)
    except ValueError:
        _invalid(f"{word!r} is not an IP address: use a form such as 192.0.2.10/24")
    # `unescaped` turns each dash into a slash, including those in a name such as br-lan.
    return AddressParts(str(ip), length, interface.replace("/", "-"))


def wanted_by(unit: str) -> Wanted:
    """Parse the name of a raftd-address@ service, as its process does."""
    try:
        return parse(unescaped(unit.removeprefix(ADDRESS)))
    except AddressError as error:
        _invalid(str(error))


def _address_unit(word: str, default_interface: str | None) -> str:
    """Validate an address, and return the canonical name of its raftd-address@ service."""
    ip, length, own_interface = address_parts(word)
    try:
        network = ipaddress.ip_interface(f"{ip}/{length}").network
    except ValueError:
        example = f"{ip}/64" if ":" in ip else f"{ip}/24"
        _invalid(f"{word} needs the prefix length of its network, as in {example}")
    instance = f"{ip}-{network.prefixlen}"
    interface = own_interface or default_interface
    if interface is not None:
        instance += f"-{_escaped_interface(interface)}"
    unit = unit_name(f"{ADDRESS}{instance}.service")
    wanted_by(unit)  # This fails for an address that its process would reject.
    return unit


def _escaped_interface(interface: str) -> str:
    """Validate the name of an interface, and escape it for a unit's name. Unlike systemd-escape,
    this keeps dashes, so that the name matches that of a manually configured unit."""
    if not interface.isprintable() or not re.fullmatch(r"[^\s/:$\\]+", interface):
        _invalid(f"{interface!r} cannot be used as an interface name: see `ip link`")

    def escape(match: re.Match[bytes]) -> bytes:
        return b"\\x%02x" % ord(match[0])

    return re.sub(_UNSAFE_IN_INSTANCE, escape, interface.encode()).decode()


def _invalid(message: str) -> NoReturn:
    """Raise the Failure for an invalid command line."""
    raise Failure(message, ExitCode.USAGE) from None
