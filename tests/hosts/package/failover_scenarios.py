"""The failover benchmark's scenarios. Each takes a `Lab`, and returns what it has observed."""

import itertools
import time
from contextlib import ExitStack

from tests.hosts.package import faults
from tests.hosts.package.machine import Failed

RECOVERY_S = 3
"""How long a scenario still observes after its fault. Addresses can also move during recovery."""
STEP_S = 0.1
NEEDRESTART = """
library=$(realpath /lib/*/libc.so.6)
cp -p $library $library.new
mv $library.new $library
needrestart -l -r a 2>&1
"""
"""It restarts every service, as after an update of the C library."""
REINSTALL = "dpkg --install /shared/raftd.deb /var/cache/apt/archives/keepalived_*.deb"
RELOAD = "systemctl reload 'raftd-elect@*.service' keepalived"

# ---- Faults that must move the addresses


def prepare(lab, chance, *, leads):
    """Return the host that has all addresses, at a random phase of all periodic messages."""
    node = lab.gather()
    lab.lead(*([node] if leads else chance.sample(lab.others(node), 2)))
    lab.wait_out_grace()
    time.sleep(0.3 + chance.random())
    return node


def _wait_for_takeover(lab, node):
    for contender in lab.contenders:
        lab.probe.wait_for_takeover(contender.addresses[0], node)


def _with_gaps(reports, earlier):
    """Leave out gaps after the takeover: keepalived's second holder can cause one on its return."""
    return {each: reports[each]._replace(gap_s=earlier[each].gap_s) for each in reports}


def power_cut(lab, node):
    since = time.monotonic()
    lab.hosts.power_off(node)
    _wait_for_takeover(lab, node)
    takeover = lab.reports(since)
    lab.hosts.power_on(node)
    lab.note_start(node)
    lab.settle()
    return _with_gaps(lab.reports(since), takeover)


def partition(lab, node, pause=None):
    """Isolate the holder. `pause` is a fault for its agents, such as `faults.stopped`."""
    agents = [agent for each in lab.contenders for agent in each.agents if pause]
    groups = [faults.control_group(lab.hosts[node], agent) for agent in agents]
    since = time.monotonic()
    with ExitStack() as stack:
        for group in groups:
            stack.enter_context(pause(group))
        lab.hosts.cut(node)
        stack.callback(lab.hosts.heal, node)
        _wait_for_takeover(lab, node)
        takeover = lab.reports(since)
    lab.settle()
    return _with_gaps(lab.reports(since), takeover)


# ---- Faults that must move nothing


def _restart(lab, count, *, with_leader):
    """Restart raftd and keepalived on keepalived's holder, and with a `count` of 2 on a second
    host at the same time."""
    node = lab.deciding_holder()
    leader = lab.lead(node) if with_leader else lab.lead(*lab.others(node))
    nodes = [node, *(each for each in lab.others(node) if each != leader)][:count]
    lab.each(lambda each: lab.hosts[each].sh(f"systemctl restart raftd@{each} keepalived"), nodes)


def _needrestart(lab):
    def invocations():
        return set(lab.each(lambda node: lab.hosts[node].show(f"raftd@{node}", "InvocationID")))

    before = invocations()
    printed = lab.on_all(NEEDRESTART)
    if before & invocations():
        raise Failed("\n".join(["needrestart has not restarted all nodes", *printed]))


_TASKS = {
    "restart on a follower": lambda lab: _restart(lab, 1, with_leader=False),
    "restart on the leader": lambda lab: _restart(lab, 1, with_leader=True),
    "restart on both followers": lambda lab: _restart(lab, 2, with_leader=False),
    "restart on the leader and a follower": lambda lab: _restart(lab, 2, with_leader=True),
    "package upgrade on all hosts": lambda lab: lab.on_all(REINSTALL),
    "agent reload on all hosts": lambda lab: lab.on_all(RELOAD),
    "needrestart on all hosts": _needrestart,
}


def maintenance(lab):
    """Yield the title and the reports of each routine task.

    raftd's addresses are spread over the hosts, so each task meets holders and standbys."""
    units = [unit for each in lab.contenders for unit in each.units]
    for unit, node in zip(units, itertools.cycle(lab.hosts)):
        lab.move(unit, node)
    lab.settle()
    lab.wait_out_grace()
    for title, task in _TASKS.items():
        since = time.monotonic()
        task(lab)
        lab.note_start(*lab.hosts)
        lab.wait_out_grace()  # The grace could hide a failure, or help the next task.
        time.sleep(RECOVERY_S)
        lab.settle()
        yield title, lab.reports(since)


def frozen_disks(lab, seconds):
    """Freeze the data of all nodes. Returns the reports, and whether the service kept running."""
    node = lab.gather()
    lab.wait_out_grace()
    since, runs = time.monotonic(), lab.service_runs()
    with ExitStack() as stack:
        for host in lab.hosts.values():
            stack.enter_context(faults.frozen_disk(host))
        end = time.monotonic() + seconds
        # A node notices that its disk hangs only when it writes.
        write = ("raftctl", "--timeout", "2", "kv", "put", "frozen", "yes")
        if lab.hosts[node].run(*write, check=False).returncode == 0:
            raise Failed("a write has succeeded although all disks are frozen")
        time.sleep(max(0, end - time.monotonic()))
    return _recover(lab, since, runs)


def link_cut(lab, seconds):
    """Cut the holder off from the leader only. Returns the same as `frozen_disks`."""
    node = lab.gather()
    leader = lab.lead(*lab.others(node))
    lab.wait_out_grace()
    since, runs = time.monotonic(), lab.service_runs()
    with lab.hosts.link_cut(node, leader):
        time.sleep(seconds)
    return _recover(lab, since, runs)


def _recover(lab, since, runs):
    lab.each(lambda node: lab.hosts[node].until("raftctl kv put recovered yes"))
    time.sleep(RECOVERY_S)
    lab.settle()
    return lab.reports(since), lab.service_runs() == runs


def blackouts(lab, chance, seconds, longest_s):
    """Yield a description of each blackout, and its reports. Half of them last `longest_s`."""
    end = time.monotonic() + seconds
    while (since := time.monotonic()) < end:
        holders = [lab.probe.holder(each.addresses[0]) for each in lab.contenders]
        nodes = chance.choice([{*holders}, {chance.choice([*lab.hosts])}, {*lab.hosts}])
        duration_s = chance.choice([longest_s, chance.uniform(STEP_S, longest_s)])
        faults.blackout(lab.hosts, nodes, duration_s)
        time.sleep(RECOVERY_S + 2 * chance.random())
        for contender in lab.contenders:
            lab.probe.holder(contender.addresses[0])
        yield f"{duration_s:.2f} s of {', '.join(sorted(nodes))}", lab.reports(since)


# ---- Tolerance: short faults of the holder, each called with the lab, the holder and a duration


def blackout(lab, node, seconds):
    faults.blackout(lab.hosts, [node], seconds)


def _pause_units(host, units, seconds):
    groups = [faults.control_group(host, unit) for unit in units]
    with ExitStack() as stack:
        for group in groups:
            stack.enter_context(faults.stopped(group))
        time.sleep(seconds)


def pause_of_raftd(lab, node, seconds):
    _pause_units(lab.hosts[node], [f"raftd@{node}"], seconds)


def pause_of_agent(lab, node, seconds):
    _pause_units(lab.hosts[node], [each.agents[0] for each in lab.contenders], seconds)


def pause_of_host(lab, node, seconds):
    """The kernel of a paused virtual machine acknowledges no packets, so this drops them."""
    group = faults.control_group(lab.hosts[node])
    faults.begin_blackout(lab.hosts, [node], seconds)
    with faults.frozen(group):
        time.sleep(seconds)


def short_fault(lab, node, fault, seconds):
    """Return the reports. A lease or keepalived's timer can still run out after the fault."""
    since = time.monotonic()
    fault(lab, node, seconds)
    time.sleep(max(1, 4 - seconds))
    return lab.reports(since)


def idle_cpu(labs, seconds):
    """Return the share of one core that the hosts of each lab use together. The labs are measured
    simultaneously, so that other load on the machine affects them equally."""

    def used():
        return [sum(host.cpu_seconds() for host in lab.hosts.values()) for lab in labs]

    for lab in labs:
        lab.wait_out_grace()
    start, before = time.monotonic(), used()
    time.sleep(seconds)
    elapsed = time.monotonic() - start
    return [(last - first) / elapsed for first, last in zip(before, used(), strict=True)]
