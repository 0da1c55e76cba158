"""`Agents`: the real `raftctl elect app` of any release, for each node of a cluster.

Each has its own /run and /etc, in the node's directory. Its systemctl is a script that knows one
service without processes, and notes when that starts and stops. A start fails while /run/broken
exists. tests/hosts/package has the real systemd.
"""

import json
import os
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from tests.compatibility.upgrade.releases import python, raftctl, source
from tests.support.waiting import wait_until

_SYSTEMCTL = r"""#!/bin/sh
link=/run/systemd/units/invocation:app.service
state() {
    if [ "$1" = app.service ] && [ -L $link ]; then echo active; else echo inactive; fi
}
case "$* $(state app.service)" in
show*)
    for name; do
        case $name in *.*)
            printf 'Id=%s\nLoadState=loaded\nActiveState=%s\n\n' "$name" "$(state "$name")"
        esac
    done ;;
*start*app.service*\ inactive)
    test ! -e /run/broken || exit 1
    ln -s $$ $link; echo "start $NODE" >>"$CHANGES" ;;
*stop*app.service*\ active | kill*app.service*\ active) rm $link; echo "stop $NODE" >>"$CHANGES" ;;
esac
"""
_OWN_DIRECTORIES = (
    *("setpriv", "--pdeathsig", "KILL", "unshare", "--map-root-user", "--mount", "sh", "-ec"),
    *('mount -n --bind run /run; mount -n --bind etc /etc; exec "$@"', "sh"),
)
_REGISTERED = "run/raftd-elect/app.service.agent"
TTL_S = 60
"""So the service outlasts the restart of a node on a busy machine."""


def inherited_eligibility(environ):
    """Return the failures and the back-off in the text of a reloaded agent's /proc/PID/environ."""
    variables = dict(each.partition("=")[::2] for each in environ.split("\0"))
    return json.loads(variables["RAFTD_ELECT_FITNESS"])


class Agents(ExitStack):
    """All processes are killed at the end of `with`. A `fenced` set also needs `Fencing`."""

    def __init__(self, cluster, *, fenced=False, settings=""):
        super().__init__()
        settings = f'ttl = "{TTL_S}s"\n' + ("fence = true\n" if fenced else "") + settings
        self._cluster = cluster
        self._processes = {}
        self._place = cluster.directory / "systemd"
        self._place.mkdir()
        (self._place / "changes").touch()
        (self._place / "systemctl").write_text(_SYSTEMCTL)
        (self._place / "systemctl").chmod(0o755)
        for node in cluster:
            for each in ("run/raftd-elect", "run/systemd/units", "etc/raftd/units"):
                (node.directory / each).mkdir(parents=True, exist_ok=True)
            (node.directory / "etc/raftd/units/app.toml").write_text(settings)
            (node.directory / "etc/raftd/units/app.toml").chmod(0o644)

    @property
    def changes(self):
        """Such as ["start node1", "stop node1", "start node2"]."""
        return (self._place / "changes").read_text().splitlines()

    def start(self, release, node):
        """An agent that runs there is killed first."""
        if (earlier := self._processes.get(node.name)) is not None:
            assert earlier.poll() is None, f"the agent on {node.name} has ended"
            earlier.kill()
            earlier.wait()
        command = python(release, node, "-m", "raftctl", "elect", "app")
        command["args"] = [*_OWN_DIRECTORIES, *command["args"]]
        command["env"] |= {
            "PATH": f"{self._place}:{os.environ['PATH']}",
            "PYTHONPATH": str(self._install(release, node)),
            "RUNTIME_DIRECTORY": "/run/raftd-elect",
            "NODE": node.name,
            "CHANGES": str(self._place / "changes"),
        }
        registered = node.directory / _REGISTERED
        registered.unlink(missing_ok=True)
        with node.log_file.open("a") as log:
            process = self.enter_context(subprocess.Popen(**command, stdout=log, stderr=log))
        self.callback(process.kill)
        self._processes[node.name] = process
        wait_until(registered.exists, f"the agent on {node.name} has started")

    def _install(self, release, node):
        """Point the host's library at a release, and return the library's path."""
        link = self._place / f"library-{node.name}"
        link.unlink(missing_ok=True)
        link.symlink_to(source(release))
        return link

    def reload(self, release, node):
        """Make the agent execute a release, and return the eligibility that it has passed on."""
        process, registered = self._processes[node.name], node.directory / _REGISTERED
        self._install(release, node)
        registered.unlink()
        process.send_signal(signal.SIGHUP)
        wait_until(registered.exists, f"the agent on {node.name} has reloaded")
        return inherited_eligibility(Path(f"/proc/{process.pid}/environ").read_text())

    def start_all(self, release):
        """The first node runs the service, and the others wait in their order."""
        states = {}
        for node in self._cluster:
            self.start(release, node)
            states[node.name] = "waits" if states else "runs"
            self.wait_for(release, **states)

    def wait_for(self, release, **states):
        """Until `raftctl units` of that release shows these states, by node."""

        def are_shown():
            assert all(each.poll() is None for each in self._processes.values())
            node = self._cluster.running[0]
            shown = raftctl(release, node, "-o json units")
            hosts = [unit := json.loads(shown), *unit["standbys"]] if shown else []
            return states.items() <= {(each["node"], each["state"]) for each in hosts}

        wait_until(are_shown, f"the agents say {states}")
