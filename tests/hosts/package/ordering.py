"""Finds ordering cycles on a booted host or in a guest."""


def ordering_cycles(host, *units):
    """Return what systemd reports when it orders `units` with all enabled units. A start involves
    too few jobs to reveal a cycle, but a shutdown involves them all."""
    host.write("/tmp/all.target", f"[Unit]\nWants=multi-user.target {' '.join(units)}\n")
    lines = host.sh("systemd-analyze verify --man=no /tmp/all.target 2>&1").splitlines()
    return [each for each in lines if "ordering cycle" in each or "Found dependency" in each]
