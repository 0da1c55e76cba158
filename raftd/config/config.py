"""Reads a node's configuration file. `load` returns a `Config` or reports every problem.

The settings of a `Config` are consistent. Neither the network nor the data directory is checked.

Each setting is declared once, as an annotated field of `Config` or of the struct for its table.
`TABLES` collects the declarations for the parser, `raftd check-config` and raftd.config.shared.
etc/raftd.toml describes the settings to users, and a test compares it with `TABLES`.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import msgspec

from raftd import setting_table, toml_file
from raftd.config import places, settings, toml_text
from raftd.config.credentials import TlsFiles
from raftd.config.etcd import Etcd
from raftd.config.join import Join
from raftd.config.metrics import Metrics
from raftd.setting_table import InvalidSetting, Setting, Tables, count, duration, flag, show, size
from raftd.wire import address

KiB = 1 << 10
MiB = 1 << 20
GiB = 1 << 30
ENTRY_OVERHEAD_BYTES = 4 << 10  # more than what is added to a command on its way to the log


class ConfigError(Exception):
    """The file cannot be used. `problems` has lines like "FILE: KEY: what is wrong; what to do"."""

    def __init__(self, problems: list[str]) -> None:
        super().__init__("\n".join(problems))
        self.problems = problems


_EARLY_ENTRY_BYTES = 1 * MiB
"""The default of entry_bytes is lowered as far as this, its value in release 0.1.0, so that the
other limits in files from that release still fit."""


class Limits(msgspec.Struct, frozen=True):
    """The [limits] table."""

    entry_bytes: Annotated[int, Setting(size(1 * KiB, 32 * MiB), is_shared=True)] = 2 * MiB
    append_bytes: Annotated[int, Setting(size(16 * KiB, 32 * MiB), is_shared=True)] = 1 * MiB
    in_flight: Annotated[int, Setting(count(1, 64))] = 2
    uncommitted_bytes: Annotated[int, Setting(size(64 * KiB, 4 * GiB))] = 64 * MiB
    log_memory_bytes: Annotated[int, Setting(size(64 * KiB, 16 * GiB))] = 4 * MiB
    segment_bytes: Annotated[int, Setting(size(64 * KiB, 1 * GiB))] = 64 * MiB
    snapshot_log_bytes: Annotated[int, Setting(size(64 * KiB, 1024 * GiB))] = 256 * MiB
    log_tail_bytes: Annotated[int, Setting(size(0, 1024 * GiB))] = 64 * MiB
    history_bytes: Annotated[int, Setting(size(1 * MiB, 1024 * GiB), is_shared=True)] = 64 * MiB
    history_days: Annotated[int, Setting(duration(1, 36_500, "days"), is_shared=True)] = 30
    connections: Annotated[int, Setting(count(1, 65_536))] = 1024


def _display_join(join: Join | None) -> str:
    return f"cluster {join.cluster_id.hex()}, admitted by entry {join.index}" if join else ""


def _display_listen(url: str) -> str:
    return url or "nowhere: no other node can connect"


def _display_if_true(is_set: bool) -> str:
    return "true" if is_set else ""


def _display_group(group: str | None) -> str:
    return group or "the group of the process"


def _display_range(ends: tuple[int, int]) -> str:
    return f"{ends[0]} to {ends[1]}"


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a node, in the order in which `raftd check-config` prints them.

    Paths are absolute, and addresses are in their normal form."""

    name: Annotated[str, Setting(settings.name)]
    cluster: Annotated[str, Setting(settings.label)] = ""
    join: Annotated[Join | None, Setting(settings.join, display=_display_join)] = None
    """Set only for a node that was added to an existing cluster."""
    members: dict[str, str]
    """The initial members, name -> address. They are used to create the data directory, and to
    find members that have moved. A single node may have an empty address."""
    listen: Annotated[str, Setting(settings.url, display=_display_listen)]
    """Empty if the node opens no port for other nodes."""
    advertise: Annotated[str, Setting(settings.dialable_url, display=None)]
    allow_plaintext: Annotated[bool, Setting(flag, display=None)] = False
    own_keys: Annotated[bool, Setting(flag, display=_display_if_true)] = False
    tls: TlsFiles | None = None
    """The files for encrypted connections, or None if no address needs them."""
    data_dir: Annotated[Path, Setting(settings.path)]
    socket: Annotated[Path, Setting(settings.socket_path)]
    socket_group: Annotated[str | None, Setting(settings.group, display=_display_group)] = None
    election_timeout_ms: Annotated[
        tuple[int, int], Setting(settings.election_timeout, display=_display_range, is_shared=True)
    ] = (1000, 2000)
    heartbeat_interval_ms: Annotated[int, Setting(duration(1, 60_000, "ms"), is_shared=True)] = 100
    check_interval_ms: Annotated[int, Setting(duration(100, 86_400_000, "ms"))] = 10_000
    priority: Annotated[int, Setting(count(0, 100))] = 1
    log: Annotated[str, Setting(settings.log_levels)] = "info"
    limits: Limits = Limits()
    etcd: Etcd = Etcd()
    metrics: Metrics = Metrics()
    source: Path
    """The path of the configuration file."""
    warnings: tuple[str, ...] = ()
    """Settings that are valid but probably unintended, in the form of ConfigError.problems."""

    @property
    def peers_ca(self) -> Path | None:
        return None if self.tls is None or self.own_keys else self.tls.ca_file


TABLES: Tables = {
    "": settings.table_of(Config),
    "members": {},  # Its keys are the names of nodes.
    "limits": settings.table_of(Limits),
    "tls": dict.fromkeys(TlsFiles.__struct_fields__, Setting(settings.path)),
    "etcd": settings.table_of(Etcd),
    "metrics": settings.table_of(Metrics),
}


def load(path: Path) -> Config:
    """Read and check the file at `path`. Raises ConfigError."""
    return _Reading(Path(os.path.abspath(path))).config()  # noqa: PTH100 - keeps symlinks


def from_settings(path: Path, top: Mapping[str, Any]) -> Config:
    """Check the settings that a file at `path` is going to have. Raises ConfigError."""
    return _Reading(path.absolute()).config(dict(top))


def cluster_id(config: Config) -> bytes:
    """Return the 16-byte cluster ID for a new data directory. All messages and files contain it.

    A node that joins a cluster uses that cluster's ID. A single node gets a random ID, because
    many hosts have the same file from the package. Otherwise the ID is derived from the label and
    the initial members.
    """
    if config.join is not None:
        return config.join.cluster_id
    if len(config.members) == 1:
        return os.urandom(16)
    members = sorted(f"{name}={url}" for name, url in config.members.items())
    return hashlib.sha256("\n".join([config.cluster, *members]).encode()).digest()[:16]


_FITS = (  # the smaller limit, what must be added to it, the larger limit, why
    ("entry_bytes", ENTRY_OVERHEAD_BYTES, "segment_bytes", "an entry must fit into a segment"),
    ("entry_bytes", ENTRY_OVERHEAD_BYTES, "uncommitted_bytes", "large entries would be rejected"),
    (
        "append_bytes",
        0,
        "log_memory_bytes",
        "the leader would have to read the log from disk for its followers",
    ),
    ("segment_bytes", 0, "snapshot_log_bytes", "a snapshot frees whole segments only"),
)


class _Reading:
    """Reads and validates one file. Later checks ignore a value that is already invalid."""

    def __init__(self, source: Path) -> None:
        self._source = source
        self._problems: list[str] = []
        self._warnings: list[str] = []

    def config(self, top: dict[str, Any] | None = None) -> Config:
        top = top or self._decode(self._content())
        declared = top.pop("members", None)
        limited = self._table("limits", top.pop("limits", {}))
        tls = self._table("tls", top.pop("tls")) if "tls" in top else None
        etcd = self._etcd(self._table("etcd", top.pop("etcd", {})))
        metrics = self._parse("metrics", self._table("metrics", top.pop("metrics", {})))
        if top.pop("state_trace", None):
            self._warn("state_trace", "has no effect, because raftd writes no traces; remove it")
        top.setdefault("name", self._source.stem)
        values = self._parse("", top)
        members = self._members(declared, joins=values.get("join") is not None)
        limits = self._limits(limited)
        self._check_times(values)
        if "name" in values:
            self._check_membership(values["name"], declared)
            self._add_places(values["name"], values, top)
            self._add_addresses(values["name"], values, members)
            values["tls"] = self._tls(
                values["name"], tls, [values.get("listen"), *members.values()]
            )
        if self._problems:
            raise ConfigError(self._problems)
        return Config(
            **values,
            members=members,
            limits=Limits(**limits),
            etcd=etcd,
            metrics=Metrics(**metrics),
            source=self._source,
            warnings=tuple(self._warnings),
        )

    def _line(self, key: str, text: str) -> str:
        plain = key if key.isprintable() and len(key) <= 100 else show(key)
        return f"{self._source}: {plain}: {text}"

    def _problem(self, key: str, text: str) -> None:
        self._problems.append(self._line(key, text))

    def _warn(self, key: str, text: str) -> None:
        self._warnings.append(self._line(key, text))

    def _unusable(self, text: str) -> ConfigError:
        return ConfigError([f"{self._source}: {text}"])

    def _content(self) -> str:
        try:
            return toml_file.read(self._source)
        except OSError as error:
            raise self._unusable(
                f"cannot be read ({error.strerror}); check the path and its permissions"
            ) from error
        except ValueError as error:
            raise self._unusable(str(error)) from None

    def _decode(self, text: str) -> dict[str, Any]:
        try:
            return toml_text.decode(text)
        except ValueError as error:
            raise self._unusable(str(error)) from None

    def _table(self, header: str, value: object) -> dict[str, Any]:
        """Return the contents of a table. Report any other value, and treat it as empty."""
        if isinstance(value, dict):
            return value
        self._problem(header, f"is not a table; write [{header}] on a line of its own")
        return {}

    def _parse(self, header: str, table: Mapping[str, object]) -> dict[str, Any]:
        """Return a table's valid values and the defaults of omitted ones, and report the others."""
        parsed = setting_table.parse(TABLES, header, table)
        for key, error in parsed.errors.items():
            self._problem(f"{header}.{key}" if header else key, str(error))
        return parsed.values

    def _limits(self, table: Mapping[str, object]) -> dict[str, Any]:
        limits = self._parse("limits", table)
        if "log_memory_bytes" not in table and "append_bytes" in limits:
            limits["log_memory_bytes"] = max(limits["log_memory_bytes"], limits["append_bytes"])
        for small, extra, large, why in _FITS:
            if small == "entry_bytes" and small not in table and large in limits:
                limits[small] = max(_EARLY_ENTRY_BYTES, min(limits[small], limits[large] - extra))
            if {small, large} <= limits.keys() and limits[small] + extra > limits[large]:
                self._problem(
                    f"limits.{large}",
                    f"{limits[large]} is too small for {small} = {limits[small]} ({why}); "
                    f"set it to {limits[small] + extra} or more",
                )
        self._fit_log_tail(limits, given="log_tail_bytes" in table)
        return limits

    def _fit_log_tail(self, limits: dict[str, Any], *, given: bool) -> None:
        """Limit the log tail to half of the size that triggers a snapshot.

        Otherwise snapshots would follow each other closely. A default that is too large is lowered,
        and a configured value that is too large is reported."""
        if not {"log_tail_bytes", "snapshot_log_bytes"} <= limits.keys():
            return
        tail = limits["log_tail_bytes"]
        whole = limits["snapshot_log_bytes"]
        if not given:
            limits["log_tail_bytes"] = min(tail, whole // 2)
        elif tail > whole // 2:
            self._problem(
                "limits.log_tail_bytes",
                f"{tail} is more than half of snapshot_log_bytes = {whole}; set it to {whole // 2} "
                f"or less, or raise snapshot_log_bytes to {tail * 2} or more",
            )

    def _tls(
        self, name: str, table: Mapping[str, object] | None, urls: list[str | None]
    ) -> TlsFiles | None:
        """Return the TLS files if there is a [tls] table or an encrypted address."""
        if table is None:
            if not any(url and address.parse(url).is_encrypted for url in urls):
                return None
            table = {}
        place = self._source.parent / "tls"
        usual = {
            "ca_file": place / "ca.pem",
            "cert_file": place / f"{name}.pem",
            "key_file": place / f"{name}.key",
        }
        return TlsFiles(**usual | self._parse("tls", table))

    def _etcd(self, table: Mapping[str, object]) -> Etcd:
        values = self._parse("etcd", table)
        etcd = Etcd(**values)
        is_each_valid = table.keys() <= values.keys()
        if is_each_valid:
            for key, text in etcd.problems():
                self._problem(f"etcd.{key}", text)
        return etcd

    def _members(self, table: object, *, joins: bool) -> dict[str, str]:
        if not isinstance(table, dict) or not table:
            example = '[members] on one line and node1 = "tls+tcp://192.0.2.1:7001" on the next'
            self._problem("members", f"no members are listed; write {example}, for all nodes")
            return {}
        alone = len(table) == 1 and not joins
        members: dict[str, str] = {}
        for key, value in table.items():
            try:
                member = settings.name(key)
                url = "" if value == "" and alone else settings.dialable_url(value)
            except InvalidSetting as wrong:
                text = str(setting_table.misplaced(TABLES, key) or wrong)
                if isinstance(value, dict):
                    text = 'is a table; quote a name that contains a dot, as in "node.1" = ...'
                self._problem(f"members.{key}", text)
                continue
            twin = next((name for name, other in members.items() if other == url), None)
            if twin is not None:
                self._problem(
                    f"members.{member}", f"{url} is also the address of {twin}; change one"
                )
            members[member] = url
        if joins:
            return members
        if len(members) % 2 == 0 and len(members) == len(table):
            self._warn(
                "members",
                f"{len(members)} nodes tolerate no more failures than {len(members) - 1}; "
                "use an odd number",
            )
        if len(members) > 7:
            self._warn("members", f"{len(members)} nodes make writes slow; use 3, 5 or 7")
        return members

    def _check_membership(self, name: str, declared: object) -> None:
        if isinstance(declared, dict) and declared and name not in declared:
            names = show(", ".join(declared))
            self._problem(
                "name", f"{name} is not listed in [members] ({names}); correct name or [members]"
            )

    def _check_times(self, values: dict[str, Any]) -> None:
        key = "heartbeat_interval_ms"
        if not {key, "election_timeout_ms"} <= values.keys():
            return
        heartbeat = values[key]
        shortest = values["election_timeout_ms"][0]
        if heartbeat >= shortest:
            self._problem(
                key,
                f"{heartbeat} must be below the shortest election timeout, {shortest}; "
                f"set it to {max(1, shortest // 10)}, or raise election_timeout_ms",
            )
        elif heartbeat * 3 > shortest:
            self._warn(
                key,
                f"{heartbeat} is over a third of the shortest election timeout, {shortest}: one "
                "late heartbeat may trigger an election; lower it, or raise election_timeout_ms",
            )

    def _add_places(self, name: str, values: dict[str, Any], given: Mapping[str, object]) -> None:
        system = places.is_system(self._source)
        if "data_dir" not in given:
            try:
                values["data_dir"] = places.data_directory(name, system=system)
            except places.NoHome as error:
                self._problem("data_dir", f"there is no default path ({error}); set one")
        if "socket" not in given:
            try:
                values["socket"] = settings.socket_path(str(places.socket(name, system=system)))
            except InvalidSetting as wrong:
                self._problem("socket", str(wrong))
            except OSError as error:
                self._problem("socket", f"there is no default path ({error}); set one")

    def _add_addresses(self, name: str, values: dict[str, Any], members: dict[str, str]) -> None:
        own = members.get(name)
        if own is None:
            return
        advertise = values.setdefault("advertise", own)
        if advertise != own:
            self._problem(
                "advertise",
                f"{advertise} differs from {own}, the address of {name} in [members]; use the same "
                "address in both",
            )
        url = values.setdefault("listen", advertise)
        if address.are_mixed([url, *members.values()]):
            self._problem(
                "members",
                "ipc:// addresses, which work on one host only, are mixed with network addresses; "
                "use one kind for all members",
            )
        if not url:
            return
        listen = address.parse(url)
        if listen.is_plaintext and values.get("allow_plaintext") is False:
            self._refuse_plaintext(url, values, alone=len(members) == 1 and not values.get("join"))
            return
        if own and listen.is_encrypted != address.parse(own).is_encrypted:
            self._warn("listen", f"{listen} and {own}: only one of them is encrypted")
        if own and listen.is_loopback and not address.parse(own).is_loopback:
            self._warn("listen", f"no other host can reach {listen}; use {own}, or remove listen")

    def _refuse_plaintext(self, url: str, values: dict[str, Any], *, alone: bool) -> None:
        """Report a plaintext address that is not allowed. A single node gets only a warning, and
        opens no port."""
        if not alone:
            self._problem(
                "listen",
                f"anyone who can reach {url} can read and change all data; use tls+tcp:// "
                "addresses, or set allow_plaintext = true",
            )
            return
        values["listen"] = ""
        self._warn(
            "listen",
            f"not listening on {url}, because it is not encrypted; before `raftctl members add`, "
            "use tls+tcp://, or set allow_plaintext = true",
        )
