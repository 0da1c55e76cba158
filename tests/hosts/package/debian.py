"""Minimal Debian systems to boot, and versions of the package to install there.

mmdebstrap makes each system once, from Debian's mirror. It stays in the user's cache, and contains
everything that the package depends on, so the tests need no network.
"""

from __future__ import annotations

import fcntl
import hashlib
import itertools
import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.hosts.package.machine import hierarchies
from tests.support.paths import cache

PACKAGE = "RAFTD_PACKAGE"
"""The environment variable with the package to test."""
PACKAGES = (
    "systemd,systemd-sysv,dbus,libnghttp2-14,openssl,python3,python3-anyio,python3-cffi-backend"
)
SUITES = tuple(os.environ.get("RAFTD_SUITES", "").split()) or ("bookworm", "trixie")
"""The Debian releases to test. The first one gets the most tests."""
TOOLS = ("mmdebstrap", "systemd-nspawn", "nsenter", "unshare", "ip", "dpkg-deb")
MEMORY = Path("/dev/shm")
_COPIES = itertools.count(1)
_OPTIONS = ("--variant=minbase", f"--include={PACKAGES}", "--dpkgopt=path-exclude=/usr/share/doc/*")


def why_not() -> str | None:
    """Why machines cannot be booted here, or None if they can."""
    if os.geteuid() != 0:
        return "only root boots machines"
    missing = [tool for tool in TOOLS if shutil.which(tool) is None]
    if missing:
        return f"there is no {', '.join(missing)}"
    if not os.environ.get(PACKAGE):
        return f"{PACKAGE} names no package: `make test-system` builds one and does"
    done = subprocess.run(
        ["unshare", "--mount", "mount", "--make-rprivate", "/"], capture_output=True, check=False
    )
    if done.returncode != 0:
        return f"no mounts here: {done.stderr.decode().strip()}"
    for top in hierarchies():
        group = top / f"raftd-{os.getpid()}"
        try:
            group.mkdir()
            group.rmdir()
        except OSError as error:
            return f"no control group can be made in {top}: {error.strerror}"
    return None


def systems() -> dict[str, Path]:
    """Suite -> the tree of a minimal system. Missing ones are made, all at the same time."""
    with ThreadPoolExecutor() as pool:
        return dict(zip(SUITES, pool.map(system, SUITES), strict=True))


def system(suite: str, *packages: str) -> Path:
    """The tree of a minimal system that also has `packages`."""
    options = [*_OPTIONS]
    if packages:  # their files stay in apt's cache, so that tests can install them again
        options += [f"--include={','.join(packages)}", "--skip=cleanup/apt/cache"]
        options += ["--skip=essential/unlink"]
    recipe = hashlib.sha256(" ".join((suite, *options)).encode()).hexdigest()[:12]
    tree = cache() / f"{suite}-{recipe}"
    new = tree.with_suffix(f".new{os.getpid()}")
    tree.parent.mkdir(parents=True, exist_ok=True)
    with tree.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # one process of tests makes it, and the others wait
        if tree.is_dir():
            return tree
        new.mkdir(mode=0o755)
        try:
            subprocess.run(["mmdebstrap", "--quiet", *options, suite, new], check=True)
            new.rename(tree)
        finally:
            shutil.rmtree(new, ignore_errors=True)
    return tree


@contextmanager
def installed(tree: Path, package: Path) -> Iterator[Path]:
    """A copy of a system that has `package` installed."""
    place = MEMORY if MEMORY.is_dir() and shutil.disk_usage(MEMORY).free > 1 << 30 else tree.parent
    copy = place / f"{tree.name}.raftd{os.getpid()}-{next(_COPIES)}"
    try:
        subprocess.run(["cp", "-a", "--reflink=auto", tree, copy], check=True)
        shutil.copy(package, copy / "raftd.deb")
        subprocess.run(
            ["chroot", copy, "dpkg", "--install", "/raftd.deb"], check=True, capture_output=True
        )
        (copy / "raftd.deb").unlink()
        yield copy
    finally:
        shutil.rmtree(copy, ignore_errors=True)


def next_version(package: Path, version: str, directory: Path) -> Path:
    """The same package with another version number, which its programs show too, and with another
    node1.toml."""
    tree = directory / "tree"
    subprocess.run(["dpkg-deb", "--raw-extract", package, tree], check=True)
    control = tree / "DEBIAN" / "control"
    old = subprocess.run(
        ["dpkg-deb", "--field", package, "Version"], check=True, capture_output=True, text=True
    ).stdout.strip()
    control.write_text(
        control.read_text().replace(f"\nVersion: {old}\n", f"\nVersion: {version}\n")
    )
    module = tree / "usr" / "lib" / "raftd" / "raftd" / "__init__.py"
    upstream = old.partition("+")[0]  # A local rebuild has a suffix that the programs do not show.
    module.write_text(module.read_text().replace(f'"{upstream}"', f'"{version}"'))
    (trial,) = tree.rglob("node1.toml")
    trial.write_text(f"# Of version {version}.\n{trial.read_text()}")
    built = directory / f"raftd_{version}.deb"
    subprocess.run(
        ["dpkg-deb", "--root-owner-group", "-Zgzip", "--build", tree, built],
        check=True,
        capture_output=True,
    )
    shutil.rmtree(tree)
    return built
