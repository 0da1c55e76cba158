"""Which commands count as clients, what is reported about them, and which processes are spared."""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.ha.local.clients import clients_in
from raftd.ha.local.external_workloads import FIRST_POLL_S, RECHECK_S, ExternalWorkloads
from raftd.ha.systemd.processes import stop_commands
from raftd.ha.systemd.unit import Unit
from raftd.ha.systemd.unit_set import SetUnit, discover
from tests.raftd.ha.agent.elections_host import FakeProbe
from tests.raftd.ha.unit_graph import APP, graph

SLICE = "machine-app.slice"
PARENT = f"--cgroup-parent={SLICE}"
ALONE = [SetUnit(APP, "elected", group=f"/system.slice/{APP}")]
WITH_SLICE = [*ALONE, SetUnit(SLICE, "part", group=f"/machine.slice/{SLICE}")]
IN_SLICE = [SetUnit(APP, "elected", group=f"/machine.slice/{SLICE}/{APP}"), WITH_SLICE[1]]


class Host(SimpleNamespace):
    """`listed` is Docker's list of containers, or None if Docker hangs."""

    time, pids, listed, forks = 0.0, (1,), "", 0

    def now(self):
        return self.time

    def processes(self, group):
        return self.pids

    def fork(self, work):
        self.forks += 1
        probe = FakeProbe(None if self.listed is None else 0)
        probe.close = lambda: self.listed or ""
        return probe

    def load_spared(self, name):
        return {}

    def save_spared(self, name, spared):
        pass


def examine(members, command, host=None):
    external = ExternalWorkloads(APP, host or Host())
    external.read(members, {APP: [command]})
    return external


@pytest.mark.parametrize(
    "text, expected",
    [
        ("/usr/bin/docker --context x container run --rm app", ["docker run"]),
        ("/bin/sh -c docker pull a && exec docker start -a a", ["docker start"]),
        ("docker compose -f /srv/compose.yml up -d", ["docker compose up"]),
        ("/usr/local/bin/docker-compose up", ["docker-compose up"]),
        ("virsh -c qemu:///system start vm", ["virsh start"]),
        ("ctr -n web run --rm app:1 app", ["ctr run"]),
        ("#!/bin/sh\n# docker run a\nID=$(podman \\\n run -d a)", ["podman run"]),
        ('subprocess.run(["docker", "run", "app"])', ["docker run"]),
        ("docker network create a; docker exec db start; docker rm -f a", []),
        ("/usr/bin/backup /var/lib/docker start", []),
        ("traefik --providers.docker run", []),
        ("/usr/sbin/dockerd start", []),
    ],
)
def test_only_commands_that_start_a_workload_are_clients(text, expected):
    assert [*map(str, clients_in(text))] == expected


WORDS = ["docker", "podman", "run", "compose", "--cgroup-parent", "--restart", "$A", "=", "\\", ";"]


@given(st.lists(st.sampled_from(WORDS) | st.text(max_size=3)))
def test_the_problems_reported_for_any_command_line_are_printable(words):
    assert all(each.isprintable() for each in examine(WITH_SLICE, " ".join(words)).problems)


@pytest.mark.parametrize(
    "members, command, problem, is_spared",
    [
        (ALONE, "nginx", "", False),
        (ALONE, "virsh start vm", "no separate slice", True),
        (ALONE, f"docker run {PARENT} app", "no separate slice", True),
        (IN_SLICE, f"docker run {PARENT} app", "no separate slice", True),
        (ALONE, "podman run --cgroups split app", "", False),
        (WITH_SLICE, f"docker run {PARENT} --restart=no app", "", False),
        (WITH_SLICE, "docker run $OPTIONS app", "", False),
        (WITH_SLICE, "docker compose run app", "", False),
        (WITH_SLICE, "docker run app", f"without {PARENT}", True),
        (WITH_SLICE, "podman run --cgroup-parent other.slice app", f"without {PARENT}", True),
        (WITH_SLICE, f"docker run {PARENT} --restart always app", "restart policy always", False),
    ],
)
def test_a_command_line_that_leaves_its_container_unprotected_is_reported(
    members, command, problem, is_spared
):
    external = examine(members, command)
    assert [problem in each for each in external.problems] == [True] * bool(problem)
    assert (APP in external.spared) == is_spared


@pytest.mark.parametrize(
    "state, problems",
    [
        ({"listed": f"/a|true|{SLICE}|no|p\n/other|true||always|q\n/old|false|||p"}, []),
        ({"listed": f"/a|true|{SLICE}||\n/other|true||always|\nError: no such object"}, []),
        (
            {"listed": f"/a|false|{SLICE}|always|"},
            ["the container a has the restart policy always"],
        ),
        (
            {"listed": f"/a|true|{SLICE}||p\n/b|true|||p"},
            [f"the container b lacks cgroup_parent: {SLICE}"],
        ),
        ({"pids": ()}, [f"nothing runs in {SLICE}"]),
        ({"pids": (), "listed": None}, [f"nothing runs in {SLICE}"]),
    ],
)
def test_the_holder_examines_its_containers_rarely_and_notices_a_repair(state, problems):
    host = Host(**state)
    external = examine(WITH_SLICE, "docker compose up", host)

    def run(seconds):
        for _ in range(int(seconds)):
            external.poll("noon")
            host.time += 1

    run(FIRST_POLL_S + RECHECK_S + 1)
    assert [*external.problems] == problems
    host.listed, host.pids = "", (1,)
    run(2 * RECHECK_S + 1)
    assert external.problems == ()
    run(3600)
    assert host.forks < 15


def test_a_service_without_processes_is_spared_unless_a_slice_has_its_workload():
    active, stopping = {APP: Unit("active")}, {APP: Unit("deactivating")}
    for pids, spared in (((1,), {}), ((), {APP: True})):
        compose = examine(WITH_SLICE, "docker compose up -d", Host(pids=pids))
        compose.prepare_stop(active, [APP])
        assert compose.spared == spared

    tunnel = examine(WITH_SLICE, "wg-quick up wg0")
    tunnel.prepare_stop(active, [APP])
    tunnel.prepare_stop(stopping, [])  # as the next agent process does
    assert tunnel.spared == {APP: True}
    tunnel.prepare_start({APP: Unit("inactive")})
    assert tunnel.spared == {}


@pytest.mark.parametrize("name", ["-.slice", "system.slice", r"system-raftd\x2delect.slice"])
def test_a_slice_with_the_agent_in_it_is_never_in_a_set(name):
    facts = graph(f"{name} part_of {APP}", f"{SLICE} part_of {APP}")
    assert [each.name for each in discover(facts, APP)] == [APP, SLICE]


@pytest.mark.system
def test_a_stop_command_is_recognized_by_its_environment_and_includes_its_descendants():
    service = {"PATH": os.defpath, "INVOCATION_ID": "1"}
    script = "exec 3<&0; env -i sh -c 'echo $$; read a' <&3 & wait"
    with ExitStack() as stack:
        families = []
        for environment in (service, service | {"SERVICE_RESULT": "success"}):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            shell = subprocess.Popen(["sh", "-c", script], env=environment, **pipes)
            stack.enter_context(shell)
            families.append({shell.pid, int(shell.stdout.readline())})
        for was_empty in (False, True):
            assert stop_commands(families[0] | families[1], was_empty=was_empty) == families[1]


@pytest.mark.parametrize("status", [1, None])
def test_a_known_container_problem_stays_reported_after_an_inspection_fails(status):
    host = Host(listed=f"/a|true|{SLICE}|always|")
    external = examine(WITH_SLICE, "docker compose up", host)
    for _ in range(int(4 * RECHECK_S)):
        external.poll("noon")
        host.time += 1
        if external.problems:
            host.fork = lambda _: FakeProbe(status)
    assert external.problems == ("the container a has the restart policy always",)
