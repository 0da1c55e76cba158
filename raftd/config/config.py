"""Reads a node's configuration file. `load` returns a `Config` or reports every problem.

The settings of a `Config` are consistent. Neither the network nor the data directory is checked.
etc/raftd.toml describes each setting, and raftd.config.settings checks single values.
"""

from __future__ import annotations

import difflib
import hashlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from raftd import toml_file
from raftd.config import places, settings, toml_text
from raftd.config.credentials import TlsFiles
from raftd.config.etcd import CHECKS as ETCD
from raftd.config.etcd import Etcd
from raftd.config.join import Join
from raftd.config.metrics import CHECKS as METRICS
from raftd.config.metrics import Metrics
from raftd.config.settings import InvalidSetting, show
from raftd.wire import address

ENTRY_OVERHEAD_BYTES = 4 << 10  # more than what is added to a command on its way to the log


class ConfigError(Exception):
    """The file cannot be used. `problems` has lines like "FILE: KEY: what is wrong; what to do"."""

    def __init__(self, problems: list[str]) -> None:
        super().__init__("\n".join(problems))
        self.problems = problems


_EARLY_ENTRY_BYTES = 1 << 20
"""The default entry_bytes of release 0.1.0, which rejects larger entries unless configured."""


class Limits(msgspec.Struct, frozen=True):
    """The [limits] table. etc/raftd.toml describes each setting."""

    entry_bytes: int = 2 << 20
    append_bytes: int = 1 << 20
    in_flight: int = 2
    uncommitted_bytes: int = 64 << 20
    log_memory_bytes: int = 4 << 20
    segment_bytes: int = 64 << 20
    snapshot_log_bytes: int = 256 << 20
    log_tail_bytes: int = 64 << 20
    history_bytes: int = 64 << 20
    history_days: int = 30
    connections: int = 1024


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of a node. Paths are absolute, and addresses are in their normal form."""

    name: str
    data_dir: Path
    listen: str
    """Empty if the node opens no port for other nodes."""
    advertise: str
    members: dict[str, str]
    """The initial members, name -> address. They are used to create the data directory, and to
    find members that have moved. A single node may have an empty address."""
    cluster: str = ""
    join: Join | None = None
    """Set only for a node that was added to an existing cluster."""
    priority: int = 1
    election_timeout_ms: tuple[int, int] = (1000, 2000)
    heartbeat_interval_ms: int = 100
    check_interval_ms: int = 10_000
    log: str = "info"
    socket: Path
    socket_group: str | None = None
    allow_plaintext: bool = False
    own_keys: bool = False
    tls: TlsFiles | None = None
    """The files for encrypted connections, or None if no address needs them."""
    limits: Limits = Limits()
    etcd: Etcd = Etcd()
    metrics: Metrics = Metrics()
    early_entry_bytes: int = _EARLY_ENTRY_BYTES
    """The limit that replaces limits.entry_bytes while a member may run release 0.1.0."""
    source: Path
    """The path of the configuration file."""
    warnings: tuple[str, ...] = ()
    """Settings that are valid but probably unintended, in the form of ConfigError.problems."""

    @property
    def peers_ca(self) -> Path | None:
        return None if self.tls is None or self.own_keys else self.tls.ca_file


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


_TABLES = ("members", "tls", "limits", "etcd", "metrics")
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
        limited = top.pop("limits", {})
        tls = top.pop("tls", None)
        etcd = self._etcd(top.pop("etcd", {}))
        metrics = self._metrics(top.pop("metrics", {}))
        if top.pop("state_trace", None):
            self._warn("state_trace", "has no effect, because raftd writes no traces; remove it")
        top.setdefault("name", self._source.stem)
        values = self._checked("", top, settings.SETTINGS, _defaults(Config))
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
            metrics=metrics,
            early_entry_bytes=limits["entry_bytes"]
            if "entry_bytes" in limited
            else _EARLY_ENTRY_BYTES,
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

    def _checked(
        self,
        prefix: str,
        table: Mapping[str, object],
        checks: Mapping[str, settings.Check],
        defaults: Mapping[str, Any],
    ) -> dict[str, Any]:
        values = dict(defaults)
        for key, value in table.items():
            if key not in checks:
                self._problem(prefix + key, _unknown(key, checks))
                continue
            try:
                values[key] = checks[key](value)
            except InvalidSetting as wrong:
                self._problem(prefix + key, str(wrong))
                values.pop(key, None)
        return values

    def _limits(self, table: object) -> dict[str, Any]:
        if not isinstance(table, dict):
            self._problem("limits", "is not a table; write [limits] on a line of its own")
            return {}
        limits = self._checked("limits.", table, settings.LIMITS, _defaults(Limits))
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

    def _tls(self, name: str, table: object, urls: list[str | None]) -> TlsFiles | None:
        """Return the TLS files if there is a [tls] table or an encrypted address."""
        if table is None:
            if not any(url and address.parse(url).is_encrypted for url in urls):
                return None
            table = {}
        if not isinstance(table, dict):
            self._problem("tls", "is not a table; write [tls] on a line of its own")
            return None
        place = self._source.parent / "tls"
        usual = {
            "ca_file": place / "ca.pem",
            "cert_file": place / f"{name}.pem",
            "key_file": place / f"{name}.key",
        }
        files = self._checked("tls.", table, settings.TLS, usual)
        return TlsFiles(**files) if files.keys() == usual.keys() else None

    def _etcd(self, table: object) -> Etcd:
        if not isinstance(table, dict):
            self._problem("etcd", "is not a table; write [etcd] on a line of its own")
            return Etcd()
        values = self._checked("etcd.", table, ETCD, {})
        if values.keys() == table.keys():
            for key, text in Etcd(**values).problems():
                self._problem(f"etcd.{key}", text)
        return Etcd(**values)

    def _metrics(self, table: object) -> Metrics:
        if not isinstance(table, dict):
            self._problem("metrics", "is not a table; write [metrics] on a line of its own")
            return Metrics()
        return Metrics(**self._checked("metrics.", table, METRICS, {}))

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
                is_setting = key in settings.SETTINGS | settings.LIMITS | ETCD
                text = _unknown(key, {}) if is_setting else str(wrong)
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


def _defaults(struct: type[Config | Limits]) -> dict[str, Any]:
    known = settings.SETTINGS.keys() | settings.LIMITS.keys()
    return {
        field.name: field.default
        for field in msgspec.structs.fields(struct)
        if field.name in known and field.default is not msgspec.NODEFAULT
    }


def _unknown(key: str, known: Mapping[str, object]) -> str:
    """Return the error message for an unexpected `key` in a table whose keys are `known`."""
    for name, table in (("limits", settings.LIMITS), ("tls", settings.TLS)):
        if key in table:
            return f"belongs in the table [{name}]; move it there"
    if key in settings.SETTINGS:
        return "does not belong in a table; move it above the first table header"
    if key in ETCD:
        return "belongs in the table [etcd]; move it there"
    near = difflib.get_close_matches(key, [*known, *_TABLES], n=1)
    return f"unknown setting; did you mean {near[0]}?" if near else "unknown setting; remove it"
