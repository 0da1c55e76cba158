"""Builds a release, and maintains a signed apt repository. See docs/design/releasing.md.

    release.py check [--key KEY [--repository DIRECTORY]]    fail if `build` cannot succeed
    release.py build [--key KEY [--repository DIRECTORY]]    dist/*.deb and HEAD -> dist/release
    release.py publish --key KEY --repository DIRECTORY [PACKAGE...]

`make release` runs `check`, builds the Debian packages, and runs `build`. `publish` adds packages
to a repository, which it creates if necessary. Without packages, it only indexes and signs again.

The repository has apt's flat format: one index lists all versions and architectures in pool/.
The script uses only the standard library. `build` needs a Python with pip and setuptools.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
OUTPUT = ROOT / "dist" / "release"
PUBLIC_KEY = "raftd.asc"
INDEPENDENT = ("python3-raftd", "raftd-doc")
"""The packages that are the same for all architectures."""
DEBIAN_PACKAGES = {"apt-ftparchive": "apt-utils", "dpkg-deb": "dpkg", "gpg": "gnupg"}
"""The package that provides a tool, if its name differs from the name of the tool."""


class Refused(Exception):
    """The release cannot continue. The message says why, and what to do."""


def main() -> None:
    parser = argparse.ArgumentParser(description="Build or publish a release of raftd.")
    parser.add_argument("command", choices=("check", "build", "publish"))
    parser.add_argument("packages", nargs="*", type=Path, help="the .deb files to publish")
    parser.add_argument("--key", help="the fingerprint of the signing key")
    parser.add_argument("--repository", type=lambda text: Path(text).expanduser().resolve())
    given = parser.parse_intermixed_args()
    if given.command == "publish" and not (given.key and given.repository):
        parser.error("publish needs --key and --repository")
    if given.command != "publish" and given.packages:
        parser.error("only publish accepts packages")
    key = given.key and given.key.replace(" ", "").upper()
    os.umask(0o022)  # A web server must be able to read the files.
    try:
        if given.command == "publish":
            check_signing(key, given.repository)
            publish(given.packages, key, given.repository)
        elif given.command == "build":
            build(key, given.repository)
        else:
            check(key, given.repository)
    except (Refused, OSError) as error:
        sys.exit(f"release: {error}")


def run(*command: str | Path, cwd: Path | None = None, advice: str = "") -> str:
    """Run a tool and return its output. If it fails, raise Refused with `advice` and its errors."""
    tool = str(command[0])
    require(tool)
    done = subprocess.run(  # noqa: S603 - no shell is involved
        command, cwd=cwd, input="", capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        advice = advice or f"`{' '.join(map(str, command))}` failed."
        raise Refused(f"{advice}\n{done.stderr.strip()}")
    return done.stdout


def require(tool: str) -> None:
    if shutil.which(tool) is None:
        package = DEBIAN_PACKAGES.get(tool, tool)
        raise Refused(f"{tool} is not installed. Run `apt install {package}`.")


def check(key: str | None, repository: Path | None) -> tuple[str, list[str]]:
    """Check the tree and the key. Return raftd's version and the file names of its packages."""
    advice = f"{ROOT} is not a git checkout. Build the release in a clone of raftd's repository."
    run("git", "ls-files", "--error-unmatch", "Makefile", cwd=ROOT, advice=advice)
    if changes := run("git", "status", "--porcelain", "--untracked-files=normal", cwd=ROOT):
        raise Refused(f"There are uncommitted changes. Commit or remove them:\n{changes.rstrip()}")
    version, package_version, is_released = versions()
    architecture = run("dpkg", "--print-architecture").strip()
    daemon = f"raftd_{package_version}_{architecture}.deb"
    if repository and not key:
        raise Refused("A repository must be signed. Add KEY=FINGERPRINT.")
    if repository and repository.is_relative_to(ROOT):
        raise Refused(
            f"{repository} is in the source tree, where a build or `make clean` can delete it. "
            "Choose a REPOSITORY outside the source tree."
        )
    if repository and (repository / "pool" / daemon).exists():
        raise already_published(daemon, repository)
    if key:
        check_signing(key, repository)
    if not is_released:
        print(
            f"NOTICE: CHANGELOG.md marks {version} as unreleased. Use this build only for tests.\n"
            "To publish it, first date the entry as docs/design/releasing.md describes."
        )
    return version, [daemon, *(f"{name}_{package_version}_all.deb" for name in INDEPENDENT)]


def versions() -> tuple[str, str, bool]:
    """Return raftd's version, the Debian version, and whether the changelogs call it released.

    The Debian version of a rebuild with updated libraries has a suffix, as in 1.2.0+local1.
    """
    (version,) = first_match("raftd/__init__.py", r'^__version__ = "(.+)"', '__version__ = "1.2.0"')
    package, suite = first_match(
        "debian/changelog", r"\Araftd \((.+)\) (\S+);", "raftd (1.2.0) unstable; urgency=medium"
    )
    (heading,) = first_match("CHANGELOG.md", r"^## (.*)", "## 1.2.0 (unreleased)")
    entry = re.fullmatch(r"(\S+) \((unreleased|\d{4}-\d\d-\d\d)\)", heading)
    if entry is None:
        raise Refused(
            f"The first entry of CHANGELOG.md has the heading `{heading}`. "
            f"Write `{version} (YYYY-MM-DD)` or `{version} (unreleased)`."
        )
    if not version == entry[1] == package.partition("+")[0]:
        raise Refused(
            f"The versions disagree: raftd/__init__.py has {version}, CHANGELOG.md has {entry[1]}, "
            f"and debian/changelog has {package}. Set the same version in all three files."
        )
    is_released = entry[2] != "unreleased"
    if is_released == (suite == "UNRELEASED"):
        raise Refused(
            f"CHANGELOG.md has `{heading}`, but debian/changelog has the distribution {suite}. "
            "Use a date and `unstable` for a release, and `unreleased` and `UNRELEASED` before it."
        )
    return version, package, is_released


def first_match(name: str, pattern: str, example: str) -> tuple[str, ...]:
    match = re.search(pattern, (ROOT / name).read_text(), re.MULTILINE)
    if match is None:
        raise Refused(f"Cannot find the version in {name}. It needs a line such as `{example}`.")
    return match.groups()


def check_signing(key: str, repository: Path | None) -> None:
    """Check that `key` can sign, and that it is the key that the repository's users trust."""
    require("apt-ftparchive")
    hint = "`gpg --list-secret-keys` shows the fingerprints and expiry dates of your keys."
    if not re.fullmatch(r"[0-9A-F]{40}", key):
        raise Refused(f"The key must be a fingerprint of 40 hexadecimal digits. {hint}")
    run(*signer(key), "--detach-sign", advice=f"gpg cannot sign with the key {key}. {hint}")
    if repository is None:
        return
    nearest = next(path for path in (repository, *repository.parents) if path.exists())
    if not (nearest.is_dir() and os.access(nearest, os.W_OK)):
        raise Refused(f"{nearest} is not a writable directory. Choose another repository.")
    published = repository / PUBLIC_KEY
    if published.exists() and f":{key}:" not in run(
        "gpg", "--with-colons", "--show-keys", published
    ):
        raise Refused(
            f"{repository} is signed with another key, so its users would reject {key}. Use the "
            f"key that `gpg --show-keys {published}` prints, "
            "or see docs/design/releasing.md to change it."
        )


def signer(key: str) -> tuple[str, ...]:
    return ("gpg", "--batch", "--armor", "--digest-algo", "SHA512", "--local-user", key)


def build(key: str | None, repository: Path | None) -> None:
    """Replace dist/release. The directory exists afterwards only if every step has succeeded."""
    version, names = check(key, repository)  # The tree can have changed during `make deb`.
    if OUTPUT.exists():
        shutil.rmtree(OUTPUT)
    packages = [OUTPUT.parent / name for name in names]
    for package in packages:
        if not package.exists():
            raise Refused(f"{package} does not exist. Run `make deb` first.")
    with tempfile.TemporaryDirectory(dir=OUTPUT.parent) as temporary:
        staged = Path(temporary, "release")
        staged.mkdir()
        for package in packages:
            shutil.copyfile(package, staged / package.name)
        archive = staged / f"raftd-{version}.tar.gz"
        git_archive = ("git", "-c", "tar.umask=022", "archive", f"--prefix=raftd-{version}/")
        run(*git_archive, "--output", archive, "HEAD", cwd=ROOT)
        # The wheel is built from the archive, so it contains no leftovers of earlier builds.
        offline = ("--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir")
        run(sys.executable, "-I", "-m", "pip", "wheel", *offline, "--wheel-dir", staged, archive)
        sums = run("sha256sum", *sorted(file.name for file in staged.iterdir()), cwd=staged)
        (staged / "SHA256SUMS").write_text(sums)
        if key:
            run(*signer(key), "--detach-sign", staged / "SHA256SUMS")
            run("gpg", "--armor", "--output", staged / PUBLIC_KEY, "--export", key)
            publish(packages, key, repository or staged / "apt")
        staged.rename(OUTPUT)
    print(
        f"The release is in {OUTPUT}:", *sorted(file.name for file in OUTPUT.iterdir()), sep="\n  "
    )
    if not key:
        print("Nothing is signed. `make release KEY=FINGERPRINT` also builds an apt repository.")


def publish(packages: Sequence[Path], key: str, repository: Path) -> None:
    """Add packages to a repository. No published file changes until the new index is signed."""
    (repository / "pool").mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=repository, prefix=".new-") as temporary:
        staged = Path(temporary)
        (staged / "pool").mkdir()
        for package in packages:
            stage_package(package, staged, repository)
        index = "".join(
            run("apt-ftparchive", "packages", "pool", cwd=each) for each in (repository, staged)
        )
        if not index:
            raise Refused(f"{repository} has no packages. List the .deb files to publish.")
        (staged / "Packages").write_text(index)
        fields = [f"-oAPT::FTPArchive::Release::{field}=raftd" for field in ("Origin", "Label")]
        release = staged / "Release"
        release.write_text(run("apt-ftparchive", *fields, "release", staged))
        run(*signer(key), "--output", staged / "Release.gpg", "--detach-sign", release)
        run(*signer(key), "--output", staged / "InRelease", "--clearsign", release)
        run("gpg", "--armor", "--output", staged / PUBLIC_KEY, "--export", key)
        # apt reads InRelease first, so everything that it refers to must be in place before it.
        added = [f"pool/{file.name}" for file in (staged / "pool").iterdir()]
        for name in (*added, PUBLIC_KEY, "Packages", "Release", "Release.gpg", "InRelease"):
            (staged / name).replace(repository / name)
    checksum = hashlib.sha256((repository / PUBLIC_KEY).read_bytes()).hexdigest()
    print(f"The apt repository is signed. Its users need KEY_SHA256={checksum}")


def stage_package(package: Path, staged: Path, repository: Path) -> None:
    """Copy a package to the staged pool under its standard name, unless it is published already."""
    name_format = "--showformat=${Package}_${Version}_${Architecture}.deb"
    advice = f"{package} is not a readable Debian package. Check the file name."
    name = run("dpkg-deb", name_format, "--show", package, advice=advice)
    published = repository / "pool" / name
    if not published.exists():
        shutil.copyfile(package, staged / "pool" / name)
    elif name.endswith("_all.deb") or published.read_bytes() == package.read_bytes():
        # The build for each architecture produces the INDEPENDENT packages. The first ones stay.
        print(f"The repository keeps the {name} that it already has.")
    else:
        raise already_published(name, repository)


def already_published(name: str, repository: Path) -> Refused:
    return Refused(
        f"{repository} already has {name}. A published package is never replaced, because hosts "
        "that have installed it would not be upgraded reliably. Release a higher version instead."
    )


if __name__ == "__main__":
    main()
