"""`make`: validates a request against this host's units, and returns the changes that it needs.

Nothing is written. The agent's own rules examine a graph of units in which the elected unit already
has its future dependencies. A *foreign* file is one that an administrator has written or edited.
A set's *main file* is the generated target or drop-in that makes the elected unit start its
addresses and triggers. A unit's `pulls` are the units that it starts.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any, NamedTuple

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.local import settings
from raftd.ha.local.admission import enabled_units, validate_set, wrapper_of
from raftd.ha.local.files import Files
from raftd.ha.local.settings import Settings
from raftd.ha.provision import dependencies, directives
from raftd.ha.provision.own_files import OwnFiles, as_toml, refuse_foreign
from raftd.ha.provision.request import Request
from raftd.ha.systemd.unit import AGENT, DISK, TRIGGERS, check_loaded, ip_of
from raftd.ha.systemd.unit_set import Graph, SetUnit, lock_names


class Plan(NamedTuple):
    """The changes that `raftctl units add` or `set` needs on this host."""

    unit: str
    """The elected unit."""
    members: list[SetUnit]
    """The future units of the set."""
    settings: Settings
    writes: dict[Path, str]
    """The text of each file that is new or changes."""
    deletes: list[Path]
    kept: list[Path]
    """The administrator's files that take the place of the command's own."""
    disables: list[str]
    """The units that must no longer start at boot."""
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
        return [member.name for member in self.members]

    @property
    def disks(self) -> list[str]:
        """The set's raftd-disk@ services."""
        return [name for name in self.names if name.startswith(DISK)]

    @property
    def changes(self) -> bool:
        """Whether the command has anything to do."""
        changes_files = bool(self.writes or self.deletes)
        changes_units = bool(self.disables or self.former)
        changes_agent = self.enables_agent or self.starts_agent
        return changes_files or changes_units or changes_agent or self.is_unfinished


class Membership(NamedTuple):
    """The set of the elected unit `root` contains the unit `member`."""

    root: str
    member: str


def agent_unit(name: str) -> str:
    """Return the full name of the agent's service for the elected unit `name`, such as
    raftd-elect@nginx.service or raftd-elect@web.target.service."""
    return f"{AGENT}{name.removesuffix('.service')}.service"


def make(request: Request, graph: Graph) -> Plan:
    """Return the plan, and leave the future dependencies in `graph`. Raises Failure."""
    name = request.unit
    files = Files(name)
    own = OwnFiles(name)
    present = own.found()
    agent = graph[agent_unit(name)]
    _check_unit(request, graph, own)
    check_loaded(agent_unit(name), agent.load)
    table = _future_table(request, own)
    future_settings = settings.from_table(table)

    # Discover the set as if the elected unit already had its future dependencies.
    main_file = own.main_file(is_group=request.is_group)
    old_directives = directives.parse(present.get(main_file, ""))
    listed = directives.started_units(old_directives)
    pulls = _lasting_pulls(name, graph, own, listed)
    # An address that only the administrator's files start is not repeated in the main file.
    addresses = [unit for unit in request.addresses if unit in listed or unit not in pulls]
    mounts = [disk.mount for disk in request.disks]
    future_pulls = (*sorted(pulls), *addresses, *mounts)
    graph.units[name] = graph[name]._replace(load="loaded", pulls=future_pulls)
    members = _members(name, graph, files, future_settings)
    disables = _units_to_disable(name, graph, members)
    # The triggers no longer start at boot, so they must start with the set.
    triggers = sorted({unit for unit in listed + disables if unit.endswith(TRIGGERS)})

    # Decide the text of each file, and compare it with what is present.
    mount_points = directives.mount_points(old_directives)
    wanted = _unit_files(request, graph, members, addresses, triggers, mount_points)
    if own.is_foreign(main_file):
        if missing := sorted({*addresses, *triggers} - pulls):
            refuse_foreign(main_file, f"does not start {' and '.join(missing)}")
        wanted = _with_present_files(wanted, present, main_file)
    wanted[own.settings] = as_toml(request.table)
    kept = [path for path in wanted if own.is_foreign(path)]
    generated = {path: text for path, text in wanted.items() if text and path not in kept}
    if own.settings in present and present[own.settings] == generated.get(own.settings):
        settings.load(name)  # The file is not rewritten, so fail if its permissions are unsafe.
    return Plan(
        name,
        members,
        future_settings,
        writes={path: text for path, text in generated.items() if text != present.get(path)},
        deletes=[path for path in present if path not in generated],
        kept=kept,
        disables=disables,
        enables_agent=not files.is_enabled(),
        starts_agent=not agent.is_active and request.removed is None,  # `set` starts no agent
        is_unfinished=own.pending.exists(),
        has_agent=agent.is_active,
        table=table,
        old_table=_old_table(name, own),
        former=_former_addresses(request, graph, listed, members),
    )


def _lasting_pulls(name: str, graph: Graph, own: OwnFiles, listed: Sequence[str]) -> set[str]:
    """Return the units that the elected unit starts, except the addresses that it starts only
    because its generated file lists them. `listed` are all units in that file."""
    pulls = set(graph[name].pulls)
    for address in filter(ip_of, listed):
        if name not in own.other_starters(address).values():
            pulls.discard(address)
    return pulls


def _units_to_disable(name: str, graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the members that would start the set `name` at boot."""
    units = enabled_units(graph, members)
    # systemd reports the service of an init script as generated, and never as enabled.
    is_init_script = "/generator.late/" in graph[name].path
    if is_init_script and "multi-user.target" in graph[name].pulled_by:
        units.insert(0, name)
    return units


def _unit_files(
    request: Request,
    graph: Graph,
    members: Sequence[SetUnit],
    addresses: Sequence[str],
    triggers: Sequence[str],
    mount_points: Sequence[str],
) -> dict[Path, str]:
    """Return the text of a group's target, or of the drop-ins of any other set. An empty text means
    that the file is not needed. `dependencies.of_service` describes the arguments."""
    own = OwnFiles(request.unit)
    if request.is_group:
        target = dependencies.of_group(request.unit, addresses, triggers)
        return {own.target: directives.render(target)}
    drop_ins = dependencies.of_service(
        request, graph, members, addresses=addresses, triggers=triggers, mount_points=mount_points
    )
    return {own.drop_in(unit): directives.render(lines) for unit, lines in drop_ins.items()}


def _with_present_files(
    wanted: Mapping[Path, str], present: Mapping[Path, str], main_file: Path
) -> dict[Path, str]:
    """Return the `wanted` files for a set whose main file is foreign.

    The `present` drop-ins of the parts were derived from the former contents of the main file,
    which may still apply. A new text replaces such a drop-in, but an empty one does not."""
    replacements = {path: text for path, text in wanted.items() if text or path == main_file}
    return {**present, **replacements}


def _former_addresses(
    request: Request, graph: Graph, listed: Sequence[str], members: Sequence[SetUnit]
) -> list[str]:
    """Return the addresses that leave the set, except those that another set of this host starts.

    An address belongs to the set so far if it is `listed` in the generated file, or if it is a
    saved member and has not stopped. Raises Failure if `set` would not do what it was asked to."""
    files = Files(request.unit)
    taken: set[str] = set()
    for other_members in files.other_sets().values():
        taken.update(member.name for member in other_members if member.starts)
    current = set(filter(ip_of, listed))
    for member in files.members():
        if ip_of(member.name) and not graph[member.name].has_ended:
            current.add(member.name)
    future = {member.name for member in members}
    former = sorted(current - future - taken)
    if request.removed is not None:
        _check_removals(request.unit, request.removed, former, future)
    return former


def _check_removals(
    name: str, removed_ips: Collection[str], former: Collection[str], future: Collection[str]
) -> None:
    """Refuse if `raftctl units set` would keep one of the `removed_ips`, or would drop another IP
    address. `former` are the units that leave the set `name`, and `future` are its members."""
    for unit in future:
        if ip_of(unit) in removed_ips:
            paths = " and ".join(map(str, OwnFiles(name).other_starters(unit)))
            refuse_foreign(paths or "a unit file", f"starts {ip_of(unit)}")
    expected_ips = {*removed_ips, *map(ip_of, future)}
    if lost_ips := set(map(ip_of, former)) - expected_ips:
        refuse(
            f"{lost_ips.pop()} is in use, but is missing from the files of {name}: also specify it"
            " with --address or --remove-address"
        )


def _check_unit(request: Request, graph: Graph, own: OwnFiles) -> None:
    """Raise Failure if the requested name cannot be used for this kind of set."""
    name = request.unit
    has_generated_target = own.target in own.found()
    if request.is_group:
        is_taken = graph[name].load != "not-found" and not has_generated_target
        if is_taken and not set(request.addresses).issubset(graph[name].pulls):
            refuse(
                f"{name} already exists, and raftctl does not manage its file: choose another"
                f" --name, or run `raftctl units add {name}` with --address"
            )
        return
    if has_generated_target:
        refuse(
            f"{name} is a group of addresses: use `raftctl units set`, or specify all of its"
            f" addresses and --name {name}"
        )
    real_name = graph.real_name(name)
    if real_name != name:
        refuse(f"{name} is an alias: run the command with {real_name} instead")
    check_loaded(name, graph[name].load)


def _future_table(request: Request, own: OwnFiles) -> Mapping[str, Any]:
    """Return the future settings. A foreign settings file takes the place of the requested
    settings. Raises Failure if that file contradicts one of the given options."""
    if not own.is_foreign(own.settings):
        return request.table
    table = settings.read(request.unit)
    units = [request.unit, *request.addresses]
    in_file = _effective_values(table, units)
    requested = _effective_values(request.table, units)
    for key in request.given:
        if in_file.get(key) != requested.get(key):
            refuse_foreign(own.settings, f"does not match {settings.OPTIONS[key].name}")
    return table


def _effective_values(table: Mapping[str, Any], units: Collection[str]) -> dict[str, object]:
    """Return the effect of each setting that has an option, in a form that can be compared. The
    defaults depend on the set's `units`."""
    parsed = settings.from_table(table)
    margins = parsed.margins_for(units)
    values: dict[str, object] = {
        "ttl": margins.ttl_s,
        "stop_time": margins.stop_s,
        "fence": margins.fences,
        "notify": parsed.notify,
        "preflight": parsed.preflight,
    }
    check = parsed.check
    if check is not None:
        values[check.kind] = (check.target, check.exclusive)
        values["exclusive"] = check.exclusive
        # The agent may extend the default grace, but never an explicit one of the same length.
        is_explicit = "grace" in table["check"]
        values["grace"] = (is_explicit, check.grace_s)
    return values


def _old_table(name: str, own: OwnFiles) -> Mapping[str, Any]:
    """Return the settings that are in effect before the change, or an empty table if unknown."""
    if own.settings not in own.found():
        # The file is foreign or missing, so the running agent may still use other settings. The
        # text is empty, and thus invalid JSON, if no agent has saved any.
        with suppress(ValueError):
            return dict(json.loads(Files(name).state("settings")))
    with suppress(Failure):
        return settings.read(name)
    return {}


def _members(name: str, graph: Graph, files: Files, future_settings: Settings) -> list[SetUnit]:
    """Return the future members of the set. Raises Failure if the agent would refuse them."""
    other_sets = files.other_sets()
    taken = []
    for root, members in other_sets.items():
        taken += [Membership(root, member.name) for member in members if member.starts]
    check_overlap([name, *filter(ip_of, graph[name].pulls)], taken)

    verdict = validate_set(graph, name, other_sets, fences=future_settings.margins.fences)
    # `at_boot` means that units are enabled, which is no obstacle because the plan disables them.
    if verdict.refusal is not None and not verdict.at_boot:
        raise verdict.refusal
    # However, `systemctl disable` has no effect on an instance that a wrapper service starts.
    if wrapper := wrapper_of(graph[name]):
        advice = f"run the command with {wrapper} instead"
        if wrapper == "postgresql.service":
            advice += ", or write `manual` to its start.conf and run `systemctl daemon-reload`"
        refuse(f"{wrapper} starts {name} on each host: {advice}")
    _check_distinct_addresses(name, verdict.members)
    return verdict.members


def _check_distinct_addresses(name: str, members: Sequence[SetUnit]) -> None:
    """Refuse a set that has one IP address under two unit names, which then share a lock."""
    addresses = [member.name for member in members if ip_of(member.name)]
    for index, address in enumerate(addresses):
        for other in addresses[:index]:
            if lock_names(address) & lock_names(other):
                refuse(
                    f"{name} would have the same address as {address} and as {other}: use the"
                    f" prefix length and interface that `systemctl cat {quote(name)}` shows"
                )


def check_overlap(names: Collection[str], taken: Collection[Membership]) -> None:
    """Refuse if a service or address in `names` needs the same lock as a member of another set.
    `taken` has the members of the other sets."""
    services = [name for name in names if name.endswith(".service")]
    for root, member in taken:
        for name in services:
            if lock_names(name).isdisjoint(lock_names(member)):
                continue
            if ip_of(member) and member != root:
                step = f"set {quote(root)} --remove-address {ip_of(member)}"
            else:
                step = f"remove {quote(root)}"
            refuse(
                f"{ip_of(name) or name} already fails over with {root}: use the same service,"
                " name, prefix length and interface as that set, or first run"
                f" `raftctl units {step}` on all of its hosts"
            )
