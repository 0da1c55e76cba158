"""`run`: rounds of seeded tasks. Many tasks reach only some hosts, and each round ends by making
all hosts agree."""

from __future__ import annotations

import json
import random
import re
import shlex
import time

from tests.hosts.chaos.properties import Violation
from tests.hosts.chaos.routine.lab import RoutineLab
from tests.hosts.chaos.routine.properties import Place, named_in
from tests.hosts.chaos.routine.setups import BARE, IPS, PORTS, SETS, Setup, short_name
from tests.hosts.chaos.shapes import NOTIFIED
from tests.hosts.package.hosts import ADDRESSES

NODES = tuple(ADDRESSES)
NOT_FOUND, REFUSED = 5, 6
TASKS_PER_ROUND = 8
RETIREMENTS = (
    ("drain", "units", "member", "purge"),
    ("member", "units", "purge"),
    ("purge", "member"),
    ("drain", "member", "purge"),
)
"""The manual's order of the steps that retire a host, and shortcuts that must be safe too."""
_OPTIONS = {
    "ttl": ["--ttl=10s", "--ttl=12s", "--ttl=15s"],  # A busy machine would miss shorter ones.
    "stop-time": ["", "--stop-time=2s", "--stop-time=3s"],
    "check": ["", "--check-command=true", '--check-command=test -n "it\'s $PATH"'],
    "check-grace": ["", "--check-grace=40s", "--check-grace=2m"],
    "notify": ["", "--notify=true", f'--notify=echo "$RAFTD_EVENT" >>{NOTIFIED}'],
    "preflight": ["", "--preflight=true", "--preflight=setsid -f sleep 600; sleep 1"],
}


class Administrator:
    def __init__(self, lab: RoutineLab, chance: random.Random) -> None:
        self.lab, self.cluster, self.chance = lab, lab.cluster, chance

    def _hosts(self) -> list[str]:
        """Choose the hosts that a task reaches, in a random order."""
        return self.chance.sample(NODES, self.chance.choice((1, 2, 3, 3)))

    def _setup(self, unit: str) -> Setup:
        """Choose one host's setup of the set, or create a setup."""
        if setups := self.cluster.setups[unit]:
            return setups[self.chance.choice(sorted(setups))]
        free = [ip for ip in IPS[1:] if not self.cluster.owner(ip)]
        ip = IPS[0] if unit == BARE else self.chance.choice(free or IPS)
        return Setup(unit, frozenset({ip}), {"ttl": _OPTIONS["ttl"][0]})

    def _overdue(self, unit: str, holder: str) -> set[Place]:
        """Return what an earlier drain moves, now that the set can leave its holder."""
        if holder in self.cluster.drained:
            self.lab.await_records()
        stays = holder in self.cluster.candidates(unit)
        return set() if stays else named_in(unit, self.cluster, holder)

    # ---- single commands

    def configure(self, node: str, new: Setup) -> None:
        unit, setups, holder = new.unit, self.cluster.setups[new.unit], self.lab.holder(new.unit)
        words = node in setups and self.chance.random() < 0.7 and new.set_words(setups[node])
        line = shlex.join(["raftctl", "-ojson", "units", *(words or new.add_words())])
        if not words and node in setups and new.drops_from(setups[node]):
            self.lab.command(node, line, {REFUSED})
            line += " --replace"
        statuses = {0, REFUSED} if unit in self.cluster.held else {0}
        if any(self.cluster.owner(ip) not in {None, unit} for ip in new.addresses):
            statuses = {REFUSED}
        elif unit in PORTS and not setups and self.chance.random() < 0.5:
            line = f"systemctl start {unit}; {line}"  # The first host must keep it running.
        preview = None
        if setups and self.chance.random() < 0.1:
            preview = self.lab.command(node, f"{line} --dry-run", statuses)
        if (output := self.lab.command(node, line, statuses)) is None:
            return
        stopped = json.loads(output).get("stopped", [])
        if preview and json.loads(preview).get("stopped", []) != stopped:
            raise Violation(f"the dry run did not predict that {stopped} would stop")
        setups[node] = new
        named = {(node, each) for each in stopped if each not in new.resources}
        self.lab.settle(named | self._overdue(unit, holder))

    def remove_from(self, node: str, unit: str) -> None:
        setups = self.cluster.setups[unit]
        has_standbys = unit in PORTS and self.lab.holder(unit) == node and len(setups) > 1
        status = REFUSED if node in setups and (has_standbys or unit in self.cluster.held) else 0
        if output := self.lab.command(node, f"raftctl units remove {short_name(unit)}", {status}):
            named = named_in(output, self.cluster, node) & named_in(unit, self.cluster, node)
            setups.pop(node, None)
            self.lab.settle(named)

    def toggle_hold(self, unit: str) -> None:
        verb, holder = "resume" if unit in self.cluster.held else "hold", self.lab.holder(unit)
        self.lab.command(self.chance.choice(NODES), f"raftctl units {verb} {unit}")
        self.cluster.held ^= {unit}
        self.lab.settle(self._overdue(unit, holder))

    def toggle_drain(self, node: str) -> None:
        verb = "undrain" if node in self.cluster.drained else "drain"
        self.lab.await_records()
        output = self.lab.command(self.chance.choice(NODES), f"raftctl -ojson {verb} {node}")
        self.cluster.drained ^= {node}
        moved = [
            each["unit"] for each in json.loads(output).get("units", ()) if each["node"] != node
        ]
        self.lab.settle(named_in(" ".join(moved), self.cluster, node))

    # ---- tasks

    def change(self, unit: str) -> None:
        """Change up to two settings. Hosts that lack the set add it."""
        old = self._setup(unit)
        options = dict(old.options)
        for name in self.chance.sample(sorted(_OPTIONS), 2):
            choices = _OPTIONS[name]
            if name == "check" and (port := PORTS.get(unit)):
                choices = [*choices, f"--check-tcp={port}", f"--check=http://127.0.0.1:{port}/"]
            options[name] = self.chance.choice(choices)
        if not options.get("check"):
            options["check-grace"] = ""
        for node in self._hosts():
            self.configure(node, old._replace(options={k: v for k, v in options.items() if v}))

    def transfer(self, unit: str) -> None:
        """Take an address from its set, and give it to this set unless it came from there."""
        ip = IPS[0] if unit == BARE else self.chance.choice(IPS)
        if owner := self.cluster.owner(ip):
            for node in self._hosts():
                if (old := self.cluster.setups[owner].get(node)) and old.resources == {ip}:
                    self.remove_from(node, owner)
                elif old:
                    self.configure(node, old._replace(addresses=old.addresses - {ip}))
        if owner != unit:
            old = self._setup(unit)
            for node in self._hosts():
                self.configure(node, old._replace(addresses=old.addresses | {ip}))

    def remove(self, unit: str) -> None:
        for node in self._hosts():
            if node in self.cluster.setups[unit]:
                self.remove_from(node, unit)
            else:
                self.lab.command(node, f"raftctl units set {unit} --ttl 20s", {NOT_FOUND})

    def move(self, unit: str) -> None:
        holder = self.lab.holder(unit)
        if standbys := sorted(self.cluster.setups[unit].keys() - {holder}):
            node = self.chance.choice(standbys)
            self.lab.await_records()
            is_eligible = not (
                node in self.cluster.drained or self.cluster.lacks_address(node, unit)
            )
            status = 0 if is_eligible and unit not in self.cluster.held else REFUSED
            if output := self.lab.command(node, f"raftctl units move {unit} {node}", {status}):
                self.lab.settle(named_in(output, self.cluster, holder))

    def work(self) -> None:
        unit, draw = self.chance.choice(SETS), self.chance.random()
        if unit not in self.cluster.units:
            self.transfer(unit)
        elif draw < 0.1:
            self.toggle_hold(unit)
        elif draw < 0.2:
            self.toggle_drain(min(self.cluster.drained, default=self.chance.choice(NODES)))
        else:
            tasks = (self.change, self.transfer, self.remove, self.move)
            self.chance.choices(tasks, (3, 3, 1, 1))[0](unit)
        self.lab.pause(self.chance.choice((0, 0, 3)) * self.chance.random())

    def agree(self) -> None:
        """End the holds and drains, and finish or undo each change that some hosts lack."""
        for unit in sorted(self.cluster.held):
            self.toggle_hold(unit)
        for node in sorted(self.cluster.drained):
            self.toggle_drain(node)
        for unit in self.cluster.units:
            setups, wanted = self.cluster.setups[unit], self._setup(unit)
            if len(setups) == 1:
                self.remove_from(min(setups), unit)
                continue
            for node in NODES:
                if setups.get(node) != wanted:
                    self.configure(node, wanted)
            self._check_setup(self.chance.choice(NODES), wanted)
            self._remove_unused_addresses(wanted)
        self.lab.check_clean()

    def _remove_unused_addresses(self, wanted: Setup) -> None:
        """An address stays in the record if its last host has dropped it as a standby, or has
        removed the whole set."""
        self.lab.await_records()
        for ip in sorted(self.cluster.recorded[wanted.unit] - wanted.addresses):
            self.lab.command(NODES[0], f"raftctl units record {wanted.unit} --remove {ip}")

    def _check_setup(self, node: str, wanted: Setup) -> None:
        """Whichever commands have led to a setup, the equivalent `add` must have nothing to do."""
        words = ("raftctl", "-ojson", "units", *wanted.add_words(), "--dry-run")
        if json.loads(output := self.lab.hosts[node].out(*words))["changed"]:
            raise Violation(f"{node} lacks the setup of `{shlex.join(words)}`: {output}")

    def retire(self, node: str, survivor: str, steps: tuple[str, ...]) -> None:
        lines = {
            "member": (survivor, f"raftctl members remove {node} 2>&1"),
            "purge": (node, "dpkg --purge raftd 2>&1"),
        }
        for step in steps:
            if step == "drain":
                self.toggle_drain(node)
            elif step == "units":
                for unit in self.cluster.units:
                    self.remove_from(node, unit)
            else:
                named = named_in(self.lab.command(*lines[step]), self.cluster, node)
                for setups in self.cluster.setups.values():
                    setups.pop(node, None)
                self.lab.settle(named)
            if step in {"units", "purge"}:
                self.lab.check_retired(node)
        self.cluster.drained.discard(node)

    def replace_host(self, steps: tuple[str, ...]) -> None:
        """Retire a host, and set it up again as a new member. All hosts must be in agreement."""
        lab, (node, survivor) = self.lab, self.chance.sample(NODES, 2)
        self.retire(node, survivor, steps)
        lab.command(node, f"dpkg --install {lab.packages[node]}")
        output = lab.command(survivor, f"raftctl members add {node} {ADDRESSES[node]}")
        token = re.findall(r"raftd1_\S+", output)[0]
        lab.command(node, f"echo {token} | raftd join")
        for unit in self.cluster.units:
            shown = json.loads(lab.hosts[survivor].out("raftctl", "-ojson", "units", "show", unit))
            lab.command(node, shown["add_command"])
            self.cluster.setups[unit][node] = self.cluster.setups[unit][survivor]
            self._check_setup(node, self.cluster.setups[unit][node])
        lab.check_clean()
        lab.counts.update(replacements=1)


def run(lab: RoutineLab, seed: int, commands: int) -> str:
    """Run at least this many commands, and return a summary. Raises Violation."""
    lab.hosts.form_cluster("--tokens")
    start, number = time.monotonic(), 0
    with lab.observed():
        while lab.counts["commands"] < commands:
            number += 1
            lab.note(f"round {number}, after {lab.counts['commands']} commands")
            administrator = Administrator(lab, random.Random(f"{seed} {number}"))
            for _ in range(TASKS_PER_ROUND):
                administrator.work()
            administrator.agree()
            if number % 2 == 0:
                administrator.replace_host(RETIREMENTS[(seed + number // 2) % len(RETIREMENTS)])
    counts = ", ".join(f"{count} {name}" for name, count in sorted(lab.counts.items()))
    return f"{counts} in {(time.monotonic() - start) / 60:.1f} minutes"
