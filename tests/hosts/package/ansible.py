"""`Site`: three fresh hosts, and a control host that runs the package's example playbooks."""

import json
import re
import subprocess
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from tests.hosts.package import debian
from tests.hosts.package.hosts import ADDRESSES, CLIENT, Hosts, set_address
from tests.hosts.package.machine import Machine
from tests.hosts.package.pages import DOCS, section_of

PACKAGES = ("ansible-core", "python3-apt", "openssh-server", "rsync", "curl", "iproute2", "nginx")
PAGE = DOCS / "install/ansible.md"
DIRECTORY = "/root/raftd-ansible"
TOKEN_PREFIX = "raftd1_"
_ENVIRONMENT = "LC_ALL=C.UTF-8 ANSIBLE_PRIVATE_KEY_FILE=/root/key ANSIBLE_LOG_PATH=/root/log"
_TIMEOUT_S = 600
_FILES = """
find /etc /var/cache/raftd.deb /var/lib/dpkg/status -printf '%p %T@\\n' 2>/dev/null | sort
systemctl show 'raftd@*' 'raftd-elect@*' nginx --property=Id,InvocationID | sort
"""


class Run(NamedTuple):
    status: int
    output: str

    @property
    def changed(self):
        """The hosts for which the recap reports a change."""
        recap = self.output.partition("PLAY RECAP")[2]
        assert recap, self.output
        return set(re.findall(r"^(\w+) +: ok=\d+ +changed=[1-9]", recap, re.MULTILINE))

    def changed_by(self, task):
        """Return the hosts that the tasks whose names begin with `task` have changed, in order."""
        sections = [each for each in self.output.split("\nTASK [") if each.startswith(task)]
        return re.findall(r"^changed: \[(\w+)", "\n".join(sections), re.MULTILINE)


class Site:
    def __init__(self, hosts, control, shared, logs, stack):
        self.hosts = hosts
        self.control = control
        self._shared = shared
        self._logs = logs
        self._stack = stack

    @classmethod
    @contextmanager
    def boot(cls, system, shared, logs):
        """Boot the hosts, and copy the example to the control host as the manual describes."""
        tree = debian.system(system.name.partition("-")[0], *PACKAGES)
        with ExitStack() as stack:
            hosts = stack.enter_context(Hosts.boot(tree, shared, logs))
            log = logs / "control.log"
            control = Machine(tree, shared, log, network=hosts.network, name="control")
            stack.enter_context(control)
            set_address(control, CLIENT)
            control.sh("ssh-keygen -q -N '' -t ed25519 -f /root/key")
            control.sh("cp /shared/raftd.deb /root/raftd_0_all.deb")
            site = cls(hosts, control, shared, logs, stack)
            for node in hosts:
                site._allow_ssh(node)
            copying = re.findall(r"```sh\n(.*?)```", section_of(PAGE, "Create"), re.DOTALL)[0]
            control.sh(f"cd /root\n{copying}")
            yield site

    def _allow_ssh(self, node):
        key = self.control.sh("cat /root/key.pub")
        self.hosts[node].sh(f"mkdir -p /root/.ssh; echo {key} >/root/.ssh/authorized_keys")
        self.control.until(f"ssh-keyscan {ADDRESSES[node]} | grep . >>/root/.ssh/known_hosts")

    def disconnect(self):
        """Close Ansible's persistent SSH connections, which would hang after a host has gone."""
        self.control.sh(
            'for each in /root/.ansible/cp/*; do ssh -S "$each" -O exit host || true; done'
        )

    def reinstall(self, node):
        self.disconnect()
        log = self._logs / f"{node}-reinstalled.log"
        self._stack.enter_context(self.hosts.reinstalled(node, self._shared, log))
        self.control.sh("ip neighbor flush all")
        self._allow_ssh(node)

    def run(self, *options, playbook="raftd.yml", fails=False, **variables):
        """Run a playbook. `variables` replace those of the example."""
        script = f'cd {DIRECTORY}; HOME=/root {_ENVIRONMENT} exec ansible-playbook "$@" 2>&1'
        arguments = ("-i", "hosts.ini", playbook, "-e", json.dumps(variables), *options)
        command = self.control.inside("sh", "-ec", script, "sh", *arguments)
        done = subprocess.run(
            command, input="", capture_output=True, text=True, timeout=_TIMEOUT_S, check=False
        )
        with (self._logs / "ansible.log").open("a") as log:
            log.write(f"$ ansible-playbook {' '.join(arguments)}\n{done.stdout}\n")
        assert (done.returncode != 0) == fails, done.stdout[-6000:]
        assert TOKEN_PREFIX not in done.stdout
        return Run(done.returncode, done.stdout)

    def run_without_effect(self, *options, **keywords):
        """Run a playbook, and verify that it changes no file and restarts nothing."""
        before = self._files()
        run = self.run(*options, **keywords)
        changes = self._files() ^ before
        assert not changes, sorted(changes)
        return run

    def _files(self):
        running = {node: host for node, host in self.hosts.items() if not host.is_off()}
        return {
            (node, line) for node, host in running.items() for line in host.sh(_FILES).splitlines()
        }

    def status(self, node):
        return json.loads(self.hosts[node].until("raftctl status -o json"))

    def wait_until_healthy(self):
        for host in self.hosts.values():
            host.until("raftctl status --check | grep 'OK.*tolerates'")
