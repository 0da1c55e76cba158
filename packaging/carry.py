"""Fetches and unpacks the Python packages that the Debian package contains.

Debian has most of these libraries, but in older versions that differ between its releases. The .deb
bundles the versions in the lock (requirements.txt), in a directory that no other program uses. Only
cffi is Debian's. The bundled copies receive no Debian security updates: see
docs/install/bundled-libraries.md.

    python3 packaging/carry.py fetch [MACHINE]     packages in the lock -> packaging/wheels
    python3 packaging/carry.py unpack DIRECTORY    packaging/wheels -> modules below DIRECTORY
    python3 packaging/carry.py sources DIRECTORY   packaging/wheels -> DIRECTORY/pynng, to compile
    python3 packaging/carry.py list DIRECTORY      print what is bundled; DIRECTORY as for `sources`

MACHINE selects the wheels for a build on another architecture, such as aarch64.

Only `fetch` needs the network. Whenever a file is read, its SHA-256 must be in the lock. The script
uses only the standard library.
"""

from __future__ import annotations

import hashlib
import html
import io
import os
import platform
import re
import shutil
import sys
import tarfile
import urllib.parse
import zipfile
from collections.abc import Collection, Iterator
from pathlib import Path, PurePosixPath

from bootstrap import INDEX, LOCK, CannotFetch, fetch

WHEELS = Path(__file__).parent / "wheels"
PYTHONS = ("cp311", "cp312", "cp313", "cp314")
"""The package has extensions for the Pythons of Debian 12 and 13 and of Ubuntu 24.04 and 26.04."""
FROM_SOURCE = {"pynng"}
"""Packages whose extension is compiled for the Debian package: see CMakeLists.txt."""
FROM_DEBIAN = {"cffi", "pycparser"}
"""Packages that are left out, because python3-cffi-backend is enough."""
UNUSED = {"anyio", "typing-extensions", "markdown-it-py", "mdurl", "pygments"}
"""Packages that are left out, because only AsyncClient and unused parts of rich need them."""
UNWANTED_DIRECTORIES = {"_tests", "tests", "_tools", "include"}
UNWANTED_SUFFIXES = {".pyi", ".typed", ".c", ".h", ".pyx", ".pxd"}
LIST_HEADER = """\
# Libraries that are bundled in /usr/lib/raftd. They receive no Debian security updates.
# To update them, see /usr/share/doc/raftd/docs/install/bundled-libraries.md.
# Columns: name, version, kind of code."""
_PIN = re.compile(r"^([a-z0-9-]+)==(\S+)((?: \\\n +--hash=\S+)+)", re.MULTILINE)


def main(arguments: list[str]) -> None:
    match arguments:
        case ["fetch", *machine] if len(machine) <= 1:
            WHEELS.mkdir(exist_ok=True)
            for package, version, hashes in pins(LOCK):
                fetch_package(package, version, hashes, *machine)
        case ["unpack", directory]:
            for package, version, hashes in pins(LOCK):
                unpack_package(package, version, hashes, Path(directory))
        case ["sources", directory]:
            for package, version, hashes in pins(LOCK):
                if package in FROM_SOURCE:
                    shutil.unpack_archive(fetched(package, version, hashes)[0], directory)
                    Path(directory, f"{package}-{version}").rename(Path(directory, package))
        case ["list", directory]:
            print(LIST_HEADER)
            for package, version, kind in sorted(bundled(Path(directory))):
                print(f"{package:<20} {version:<14} {kind}")
        case _:
            sys.exit(f"usage: {sys.argv[0]} fetch [MACHINE] | (unpack | sources | list) DIRECTORY")


def bundled(sources: Path) -> Iterator[tuple[str, str, str]]:
    """Yield (name, version, kind of code) for each library that the build puts into the package."""
    for package, version, hashes in pins(LOCK):
        names = [name for file in fetched(package, version, hashes) for name, _ in modules(file)]
        is_compiled = package in FROM_SOURCE or any(name.suffix == ".so" for name in names)
        yield package, version, "Python with a C extension" if is_compiled else "Python"
    yield "nng", nng_version(sources), "C, compiled into pynng"


def nng_version(sources: Path) -> str:
    """Return the version of the copy of nng in pynng's sources."""
    header = sources / "pynng/nng/include/nng/nng.h"
    text = header.read_text() if header.exists() else ""
    numbers = re.findall(r"^#define NNG_(?:MAJOR|MINOR|PATCH)_VERSION +(\d+)", text, re.MULTILINE)
    if len(numbers) != 3:
        sys.exit(f"carry: cannot read nng's version from {header}. Adapt carry.py to this pynng.")
    return ".".join(numbers)


def pins(lock: Path) -> Iterator[tuple[str, str, set[str]]]:
    """Yield (package, version, SHA-256 of its files) for all packages to carry."""
    for package, version, hashes in _PIN.findall(lock.read_text()):
        if package not in FROM_DEBIAN | UNUSED:
            yield package, version, set(re.findall(r"sha256:([0-9a-f]{64})", hashes))


def fetch_package(package: str, version: str, hashes: set[str], machine: str = "") -> None:
    """Put a package's files into WHEELS, unless they are there."""
    if stored(package, version, hashes, machine):
        return
    index = f"{os.environ.get('PIP_INDEX_URL', INDEX).rstrip('/')}/{package}/"
    try:
        links = re.findall(r'href="([^"]+)"', fetch(index).decode(errors="replace"))
        urls = {}
        for link in (urllib.parse.urljoin(index, html.unescape(link)) for link in links):
            url = urllib.parse.urldefrag(link).url
            urls[url.rpartition("/")[2]] = url
        names = wanted(package, version, urls, machine)
        for name in names:
            content = fetch(urls[name])
            if hashlib.sha256(content).hexdigest() not in hashes:
                sys.exit(f"carry: {urls[name]} is not a file that {LOCK.name} names: stopped")
            (WHEELS / name).write_bytes(content)
            print(f"fetched {name}", flush=True)
    except CannotFetch as error:
        sys.exit(f"carry: {package} {version} is not to be had: {error}")
    if not names:
        sys.exit(f"carry: {index} has no {package} {version} for {machine or 'this machine'}")


def stored(package: str, version: str, hashes: set[str], machine: str = "") -> list[Path]:
    """Return a package's files in WHEELS that have a locked hash and are needed here. If there are
    none, they must be fetched."""
    there = {path.name: path for path in WHEELS.glob("*")}
    found = [there[name] for name in wanted(package, version, there, machine)]
    for path in found:
        if hashlib.sha256(path.read_bytes()).hexdigest() not in hashes:
            sys.exit(f"carry: {path} does not have the SHA-256 in the lock: delete it")
    return found


def fetched(package: str, version: str, hashes: set[str]) -> list[Path]:
    """Like `stored`, but stop the build if there are none."""
    files = stored(package, version, hashes)
    if not files:
        sys.exit(f"carry: {WHEELS} lacks {package} {version}: `make deb` fetches it")
    return files


def wanted(package: str, version: str, names: Collection[str], machine: str = "") -> list[str]:
    """Choose from the names of a package's files: one wheel for all Pythons, otherwise the wheels
    for each, otherwise the source. Returns nothing if some of them are missing."""
    machine = machine or platform.machine()
    stem = f"{package.replace('-', '_')}-{version}"
    source = [name for name in names if name == f"{stem}.tar.gz"]
    if package in FROM_SOURCE:
        return source
    own = sorted(name for name in names if name.startswith(f"{stem}-"))
    pure = [name for name in own if re.search(r"-py3[^-]*-none-any\.whl$|-py2\.py3-none", name)]
    stable = r"-cp3(\d|10|11)-abi3-manylinux.*_" + machine + r"\.whl$"
    if for_all_pythons := [name for name in own if re.search(stable, name)] or pure:
        return for_all_pythons[:1]
    tag = r"-{0}-{0}-manylinux.*_" + machine + r"\.whl$"
    built = [name for python in PYTHONS for name in own if re.search(tag.format(python), name)]
    return built if len(built) == len(PYTHONS) else source


def unpack_package(package: str, version: str, hashes: set[str], directory: Path) -> None:
    for file in fetched(package, version, hashes):
        for name, content in modules(file):
            target = directory / name
            if target.exists() and target.read_bytes() != content:
                sys.exit(f"carry: two packages have {name}, and differ")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)


def modules(file: Path) -> Iterator[tuple[PurePosixPath, bytes]]:
    """Return the modules in a wheel, or in a source archive without extensions."""
    if file.suffix == ".whl":
        with zipfile.ZipFile(file) as wheel:
            for member in wheel.namelist():
                path = PurePosixPath(member)
                if not member.endswith("/") and is_wanted(path):
                    yield path, wheel.read(member)
        return
    package = file.name.partition("-")[0]
    with tarfile.open(fileobj=io.BytesIO(file.read_bytes())) as archive:
        for each in archive.getmembers():
            path = PurePosixPath(*PurePosixPath(each.name).parts[1:])
            if each.isfile() and path.parts[0] == package and is_wanted(path):
                content = archive.extractfile(each)
                assert content is not None
                yield path, content.read()


def is_wanted(path: PurePosixPath) -> bool:
    return (
        not path.is_absolute()
        and ".." not in path.parts
        and not path.parts[0].endswith((".dist-info", ".data"))
        and not UNWANTED_DIRECTORIES & set(path.parts[:-1])
        and path.suffix not in UNWANTED_SUFFIXES
    )


if __name__ == "__main__":
    main(sys.argv[1:])
