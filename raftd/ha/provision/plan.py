"""`make`: validates a request against this host's units, and returns the changes that it needs.

Nothing is written. The agent's own rules examine a graph of units in which the elected unit already
has its future dependencies.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from raftd.ha.base.failure import refuse
from raftd.ha.local import settings
from raftd.ha.local.admission import enabled_units, unsaved_sets, validate_set, wrapper_of
from raftd.ha.local.files import Files
from raftd.ha.local.settings import Settings
from raftd.ha.provision.own_files import OwnFiles, as_toml
from raftd.ha.provision.request import Request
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
        return any(steps) or self.is_unfinished


def agent_unit(name: str) -> str:
    return f"{AGENT}{name.removesuffix('.service')}.service"


def make(request: Request, graph: Graph) -> Plan:
    """Return the plan, and leave the future dependencies in `graph`. Raises Failure."""
    name, files, own = request.unit, Files(request.unit), OwnFiles(request.unit)
    present, agent = own.found(), graph[agent_unit(name)]
    _check_unit(request, graph, own)
    check_loaded(agent_unit(name), agent.load)
    chosen = _settings(request, own)
    path = own.target if request.is_group else own.drop_in(name)
    listed = re.findall(r"(?m)^(?:Requires|Wants)=(.+)", present.get(path, ""))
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
        starts_agent=not agent.is_active,
        is_unfinished=own.pending.exists(),
    )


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
    for unit in (name, *parts):
        path = own.drop_in(unit)
        for disk in request.disks:
            check_loaded(disk.mount, graph[disk.mount].load)
            if own.is_foreign(path) and disk.mount not in graph[unit].requires:
                _refuse_foreign(path, f"lacks RequiresMountsFor={disk.record.directory}")
            if graph[unit].is_active and not graph[disk.mount].is_active:
                refuse(
                    f"{unit} is running without the disk {disk.name}, whose mount would hide its"
                    " files: first stop it, or move it to another host"
                )
        for each in directories:
            wanted[path] = (wanted.get(path) or "[Unit]\n") + f"RequiresMountsFor={each}\n"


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
        refuse(f"{name} is a group of addresses: specify all of its addresses, and --name {name}")
    if (real := graph.real_name(name)) != name:
        refuse(f"{name} is an alias: run the command with {real} instead")
    check_loaded(name, graph[name].load)


def _settings(request: Request, own: OwnFiles) -> Settings:
    """Return the future settings. An administrator's file applies if it satisfies the options."""
    wanted = settings.from_table(request.table)
    if not own.is_foreign(own.settings):
        return wanted
    found, units = settings.load(request.unit), [request.unit, *request.addresses]
    if "ttl" in request.table and found.margins_for(units).ttl_s != wanted.margins.ttl_s:
        _refuse_foreign(own.settings, "has another ttl")
    checks = {c and (c.kind, c.target, c.exclusive) for c in (wanted.check, found.check)}
    if wanted.check is not None and len(checks) > 1:
        _refuse_foreign(own.settings, "does not have this check")
    return found


def _refuse_foreign(path: Path, difference: str) -> None:
    refuse(
        f"{path} {difference}, and raftctl does not overwrite a file that was written or edited by"
        " hand: edit the file, move it away, or omit the option"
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
                refuse(
                    f"{ip_of(name) or name} already fails over with {root}: use the same service,"
                    " name, prefix length and interface as that set, or first run"
                    f" `raftctl units remove {quote(root)}` on its hosts"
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
