"""`own_loopback`: a network that nothing else uses, with only the loopback. It needs no root."""

import subprocess
from contextlib import contextmanager

import pytest

_UNSHARE = ("unshare", "--map-root-user", "--mount", "--net")
needs_namespaces = pytest.mark.skipif(
    subprocess.run([*_UNSHARE, "true"], capture_output=True, check=False).returncode != 0,
    reason="needs user namespaces",
)


@contextmanager
def own_loopback():
    """Yields the beginning of a command that runs there, for `Node.wrapper`."""
    command = [*_UNSHARE, "sh", "-ec", "ip link set lo up; echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        yield "nsenter", f"--target={holder.pid}", "--user", "--net", "--preserve-credentials"
