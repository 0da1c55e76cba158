"""`make`: validates a request against this host's units, and returns the changes that it needs.

Nothing is written. The agent's own rules examine a graph of units in which the elected unit already
has its future dependencies.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any, NamedTuple

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.local import settings
from raftd.ha.local.admission import enabled_units, unsaved_sets, validate_set, wrapper_of
from raftd.ha.local.files import Files
from raftd.ha.local.settings import Settings
from raftd.ha.provision.ordering import without_cycles
from raftd.ha.provision.own_files import OwnFiles, as_toml
from raftd.ha.provision.request import OPTIONS, Request
from raftd.ha.systemd.unit import AGENT, DISK, TRIGGERS, check_loaded, ip_of
from raftd.ha.systemd.unit_set import Graph, SetUnit, lock_names


class Plan(NamedTuple):
    unit: str
    members: list[SetUnit]
    settings: Settings
    writes: dict[Path, str]
    deletes: list[Path]
    kept: list[Path]
    """The administrator's files that take the place of the command's own."""
    disables: list[str]
    enables_agent: bool
    starts_agent: bool
    is_unfinished: bool
    """An earlier command was interrupted."""
    has_agent: bool
    """The agent is running."""
    table: Mapping[str, Any]
    """The future contents of the settings file."""
    old_table: Mapping[str, Any]
    former: list[str]
    """The raftd-address@ services that leave the set."""

    @property
    def names(self) -> list[str]:
        return [each.name for each in self.members]

    @property
    def disks(self) -> list[str]:
        """The set's raftd-disk@ services."""
        return [each for each in self.names if each.startswith(DISK)]

    @property
    def changes(self) -> bool:
        steps = (self.writes, self.deletes, self.disables, self.enables_agent, self.starts_agent)
        return any(steps) or self.is_unfinished or bool(self.former)


def agent_unit(name: str) -> str:
    return f"{AGENT}{name.removesuffix('.service')}.service"


def make(request: Request, graph: Graph) -> Plan:
    """Return the plan, and leave the future dependencies in `graph`. Raises Failure."""
    name, files, own = request.unit, Files(request.unit), OwnFiles(request.unit)
    present, agent = own.found(), graph[agent_unit(name)]
    _check_unit(request, graph, own)
    check_loaded(agent_unit(name), agent.load)
    chosen = settings.from_table(table := _table(request, own))
    path = own.target if request.is_group else own.drop_in(name)
    listed = own.listed(path)
    only_ours = {a for a in listed if ip_of(a) and name not in own.other_starters(a).values()}
    pulls = set(graph[name].pulls) - only_ours
    addresses = [each for each in request.addresses if each not in pulls or each in listed]
    mounts = [each.mount for each in request.disks]
    future = (*sorted(pulls), *addresses, *mounts)
    graph.units[name] = graph[name]._replace(load="loaded", pulls=future)
    members = _members(name, graph, files, chosen)
    disables = enabled_units(graph, members)
    if "/generator.late/" in graph[name].path and "multi-user.target" in graph[name].pulled_by:
        disables.insert(0, name)  # systemd reports an init script as generated, never as enabled
    # The triggers no longer start at boot, so they must start with the set.
    triggers = sorted({each for each in (*listed, *disables) if each.endswith(TRIGGERS)})
    if request.is_group:
        description = f"Floating addresses of {name.removesuffix('.target')}"
        wanted = {path: _section(Description=[description], Wants=[*addresses, *triggers])}
    else:
        # With BindsTo=, systemd would stop a running service because it lacks the address so far.
        wanted = {path: _section(Requires=addresses, After=addresses, Wants=triggers)}
        for part in _listeners(graph, members, addresses):
            wanted[own.drop_in(part)] = _section(After=addresses)
        _add_disks(request, graph, members, wanted)
    if own.is_foreign(path):  # the drop-ins of the parts were derived from its former contents
        wanted = present | {each: body for each, body in wanted.items() if body or each == path}
    wanted[own.settings] = as_toml(request.table)
    kept = [each for each in wanted if own.is_foreign(each)]
    if path in kept and (missing := sorted({*addresses, *triggers} - pulls)):
        _refuse_foreign(path, f"does not start {' and '.join(missing)}")
    wanted = {each: body for each, body in wanted.items() if body and each not in kept}
    if own.settings in present and present[own.settings] == wanted.get(own.settings):
        settings.load(name)  # its permissions may have changed
    return Plan(
        name,
        members,
        chosen,
        writes={each: body for each, body in wanted.items() if body != present.get(each)},
        deletes=[each for each in present if each not in wanted],
        kept=kept,
        disables=disables,
        enables_agent=not files.is_enabled(),
        starts_agent=not agent.is_active and request.removed is None,
        is_unfinished=own.pending.exists(),
        has_agent=agent.is_active,
        table=table,
        old_table=_old_table(name, own),
        former=_former(request, graph, listed, members),
    )


def _former(
    request: Request, graph: Graph, listed: Sequence[str], members: Sequence[SetUnit]
) -> list[str]:
    """Return the addresses that leave the set. `set` drops only those that it was asked to."""
    name, files, names = request.unit, Files(request.unit), {each.name for each in members}
    taken = {m.name for each in files.other_sets().values() for m in each if m.starts}
    running = {m.name for m in files.members() if ip_of(m.name) and not graph[m.name].has_ended}
    former = sorted({*filter(ip_of, listed), *running} - names - taken)
    if request.removed is not None:
        for each in (n for n in names if ip_of(n) in request.removed):
            paths = " and ".join(map(str, OwnFiles(name).other_starters(each)))
            _refuse_foreign(paths or "a unit file", f"starts {ip_of(each)}")
        for ip in set(map(ip_of, former)) - {*request.removed, *map(ip_of, names)}:
            refuse(
                f"{ip} is in use, but is missing from the files of {name}: also specify it with"
                " --address or --remove-address"
            )
    return former


def _add_disks(
    request: Request, graph: Graph, members: Sequence[SetUnit], wanted: dict[Path, str]
) -> None:
    """Add the requested disks, and those of earlier commands, to the `wanted` drop-ins. Each
    service needs its own dependency, because parts start before their wrapper or target."""
    name, own = request.unit, OwnFiles(request.unit)
    earlier = re.findall(r"(?m)^RequiresMountsFor=(.+)", own.found().get(own.drop_in(name), ""))
    directories = sorted({*earlier, *(each.record.directory for each in request.disks)})
    parts = [m.name for m in members if m.role in {"part", "triggered"} and not ip_of(m.name)]
    parts = [p for p in parts if p.endswith(".service") and "network.target" not in graph[p].before]
    paths = {unit: own.drop_in(unit) for unit in (name, *parts)}
    for path in paths.values():
        for each in directories:
            wanted[path] = (wanted.get(path) or "[Unit]\n") + f"RequiresMountsFor={each}\n"
    wanted |= without_cycles(name, graph, wanted)
    for unit, path in paths.items():
        for disk in (d for d in request.disks if f"={d.record.directory}\n" in wanted[path]):
            check_loaded(disk.mount, graph[disk.mount].load)
            if own.is_foreign(path) and disk.mount not in graph[unit].requires:
                _refuse_foreign(path, f"lacks RequiresMountsFor={disk.record.directory}")
            if graph[unit].is_active and not graph[disk.mount].is_active:
                refuse(
                    f"{unit} is running without the disk {disk.name}, whose mount would hide its"
                    " files: first stop it, or move it to another host"
                )


def _check_unit(request: Request, graph: Graph, own: OwnFiles) -> None:
    name = request.unit
    if request.is_group:
        is_taken = graph[name].load != "not-found" and own.target not in own.found()
        if is_taken and not {*request.addresses} <= {*graph[name].pulls}:
            refuse(
                f"{name} already exists, and raftctl does not manage its file: choose another"
                f" --name, or run `raftctl units add {name}` with --address"
            )
        return
    if own.target in own.found():
        refuse(
            f"{name} is a group of addresses: use `raftctl units set`, or specify all of its"
            f" addresses and --name {name}"
        )
    if (real := graph.real_name(name)) != name:
        refuse(f"{name} is an alias: run the command with {real} instead")
    check_loaded(name, graph[name].load)


def _table(request: Request, own: OwnFiles) -> Mapping[str, Any]:
    """Return the future settings. An administrator's file applies if it satisfies the options."""
    if not own.is_foreign(own.settings):
        return request.table
    table, units = settings.read(request.unit), [request.unit, *request.addresses]
    found, wanted = (_effects(each, units) for each in (table, request.table))
    for key in request.given:
        if found.get(key) != wanted.get(key):
            _refuse_foreign(own.settings, f"does not match {OPTIONS[key]}")
    return table


def _effects(table: Mapping[str, Any], units: Collection[str]) -> dict[str, object]:
    """Return the effective value of each setting that has an option."""
    chosen = settings.from_table(table)
    margins, check = chosen.margins_for(units), chosen.check
    found: dict[str, object] = {"ttl": margins.ttl_s, "stop_time": margins.stop_s}
    found |= {"fence": margins.fences, "notify": chosen.notify}
    if check is not None:
        found |= {check.kind: (check.target, check.exclusive), "exclusive": check.exclusive}
        found["grace"] = ("grace" in table["check"], check.grace_s)
    return found


def _old_table(name: str, own: OwnFiles) -> Mapping[str, Any]:
    """Return the present settings. The agent may still use those of an edited or deleted file."""
    if own.settings not in own.found():
        with suppress(ValueError):
            return dict(json.loads(Files(name).state("settings")))
    with suppress(Failure):
        return settings.read(name)
    return {}


def _refuse_foreign(path: Path | str, difference: str) -> None:
    refuse(
        f"{path} {difference}, and raftctl does not overwrite a file that was written or edited by"
        " hand: edit the file, omit the option, or move the file away and run `raftctl units add`"
    )


def _members(name: str, graph: Graph, files: Files, chosen: Settings) -> list[SetUnit]:
    """Return the future members of the set. Raises Failure if the agent would refuse them."""
    others = {**files.other_sets(), **unsaved_sets(graph, files)}
    check_overlap(
        [name, *filter(ip_of, graph[name].pulls)],
        [(root, each.name) for root in others for each in others[root] if each.starts],
    )
    verdict = validate_set(graph, name, others, fences=chosen.margins.fences)
    if verdict.refusal is not None and not verdict.at_boot:
        raise verdict.refusal
    if wrapper := wrapper_of(graph[name]):
        advice = f"run the command with {wrapper} instead"
        if wrapper == "postgresql.service":
            advice += ", or write `manual` to its start.conf and run `systemctl daemon-reload`"
        refuse(f"{wrapper} starts {name} on each host: {advice}")
    addresses = [each.name for each in verdict.members if ip_of(each.name)]
    for index, address in enumerate(addresses):
        for other in addresses[:index]:
            if lock_names(address) & lock_names(other):
                refuse(
                    f"{name} would have the same address as {address} and as {other}: use the"
                    f" prefix length and interface that `systemctl cat {quote(name)}` shows"
                )
    return verdict.members


def check_overlap(names: Collection[str], taken: Collection[tuple[str, str]]) -> None:
    """Refuse units that another set has. `taken` pairs elected units with their members."""
    for root, member in taken:
        for name in names:
            if name.endswith(".service") and lock_names(name) & lock_names(member):
                step = f"remove {quote(root)}"
                if ip_of(member) and member != root:
                    step = f"set {quote(root)} --remove-address {ip_of(member)}"
                refuse(
                    f"{ip_of(name) or name} already fails over with {root}: use the same service,"
                    " name, prefix length and interface as that set, or first run"
                    f" `raftctl units {step}` on all of its hosts"
                )


def _listeners(graph: Graph, members: Sequence[SetUnit], addresses: Collection[str]) -> list[str]:
    """Return the parts that may listen on the addresses, such as the instances of PostgreSQL.
    They start before their wrapper or target, so its After= does not apply to them."""
    parts = [each.name for each in members if each.role == "part" and each.starts]
    parts = [each for each in parts if each.endswith(".service") and not ip_of(each)]
    return [each for each in parts if {*addresses, "network.target"}.isdisjoint(graph[each].before)]


def _section(**values: Sequence[str]) -> str:
    lines = "".join(f"{key}={each}\n" for key in values for each in values[key])
    return lines and f"[Unit]\n{lines}"
