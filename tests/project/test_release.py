"""`make release`: its files, its checks, and adding packages to a repository.

The tests run in temporary git checkouts. Empty Debian packages take the place of the compiled ones,
which tests/hosts/package/test_repository.py publishes and installs.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd import __version__
from tests.support.paths import REPOSITORY
from tests.support.signing import Keyring, temporary_keyring

GENERATED = (".git", ".venv", "build", "dist", "wheels", "__pycache__", ".*_cache", ".hypothesis")
TOOLS = ("git", "make", "dpkg", "dpkg-deb")
pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=f"needs {', '.join(TOOLS)}"),
]


@pytest.fixture(scope="module")
def keyring() -> Iterator[Keyring]:
    with temporary_keyring() as keyring:
        yield keyring


@pytest.fixture(autouse=True)
def _own_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the developer's git configuration, and the options of a make that runs the tests."""
    inherited = ("MAKEFLAGS", "MAKELEVEL", "KEY", "REPOSITORY")
    for name in [name for name in os.environ if name in inherited or name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)


def output(*command: str | Path, cwd: Path | None = None) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def commit(tree: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (tree / name).parent.mkdir(exist_ok=True)
        (tree / name).write_text(text)
    output("git", "init", cwd=tree)
    output("git", "add", "--all", cwd=tree)
    author = ("-c", "user.name=test", "-c", "user.email=test@raftd.invalid")
    output("git", *author, "commit", "--message=Test", cwd=tree)


def changelogs(heading: str, debian: str) -> dict[str, str]:
    return {"CHANGELOG.md": f"## {heading}\n", "debian/changelog": f"raftd {debian}; urgency=low\n"}


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A checkout of version 1.2.0 with only the files that the checks read."""
    tree = tmp_path / "tree"
    tree.mkdir()
    names = ("Makefile", ".gitignore", "packaging/release.py")
    files = {name: (REPOSITORY / name).read_text() for name in names}
    files["raftd/__init__.py"] = '__version__ = "1.2.0"\n'
    commit(tree, files | changelogs("1.2.0 (2027-01-31)", "(1.2.0) unstable"))
    return tree


def make(tree: Path, *words: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run make in `tree`, with the virtual environment of the tests."""
    own = (f"PYTHON={sys.executable}", f"VENV={sys.prefix}", f"-o{sys.prefix}/run.stamp")
    return subprocess.run(
        ["make", *own, *words],
        cwd=tree,
        env=os.environ | environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def refusal(tree: Path, *words: str, **environment: str) -> str:
    """Return the error of a parallel `make release`, which must stop before it builds packages."""
    done = make(tree, "-j4", "release", *words, **environment)
    assert done.returncode != 0
    assert done.stdout.startswith("release: "), done.stdout
    assert re.findall(r"\*\*\* \[Makefile:\d+: (.*)\]", done.stdout) == ["release-check"]
    return done.stdout


def package(directory: Path, name: str, version: str, architecture: str, note: str = "x") -> Path:
    """Build an empty Debian package. Packages with different notes have different contents."""
    control = directory / "empty" / "DEBIAN" / "control"
    control.parent.mkdir(parents=True, exist_ok=True)
    control.write_text(
        f"Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nDescription: {note}\n"
    )
    file = directory / f"{name}_{version}_{architecture}.deb"
    output("dpkg-deb", "--build", directory / "empty", file)
    return file


def own_architecture() -> str:
    return output("dpkg", "--print-architecture").strip()


def contents(directory: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in directory.rglob("*") if file.is_file()}


def indexed(repository: Path) -> set[str]:
    return set(re.findall(r"Filename: pool/(.*)", (repository / "Packages").read_text()))


@pytest.fixture
def whole_tree(tmp_path: Path) -> Path:
    """A checkout of all of raftd as an unreleased version, with its packages in dist/."""
    tree = tmp_path / "tree"
    shutil.copytree(REPOSITORY, tree, ignore=shutil.ignore_patterns(*GENERATED))
    commit(tree, changelogs(f"{__version__} (unreleased)", f"({__version__}) UNRELEASED"))
    package(tree / "dist", "raftd", __version__, own_architecture())
    for name in ("python3-raftd", "raftd-doc"):
        package(tree / "dist", name, __version__, "all")
    return tree


def test_a_release_is_complete_and_pip_installs_it(
    whole_tree: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = whole_tree / "dist" / "release"
    release.mkdir()
    (release / "SHA256SUMS.asc").write_text("The signature of an earlier run.")
    package(whole_tree / "dist", "raftd", "0.0.1", own_architecture())
    done = make(whole_tree, "--assume-old=deb", "release")
    assert done.returncode == 0, done.stdout
    assert f"NOTICE: CHANGELOG.md marks {__version__} as unreleased" in done.stdout

    wheel, archive = f"raftd-{__version__}-py3-none-any.whl", f"raftd-{__version__}.tar.gz"
    names = {
        wheel,
        archive,
        *(f"{name}_{__version__}_all.deb" for name in ("python3-raftd", "raftd-doc")),
    }
    names.add(f"raftd_{__version__}_{own_architecture()}.deb")
    assert {file.name for file in release.iterdir()} == {*names, "SHA256SUMS"}
    checked = output("sha256sum", "--check", "SHA256SUMS", cwd=release)
    assert set(checked.splitlines()) == {f"{name}: OK" for name in names}

    tracked = set(output("git", "ls-files", cwd=whole_tree).splitlines())
    with tarfile.open(release / archive) as sources:
        assert {each.name.partition("/")[2] for each in sources if each.isfile()} == tracked
        assert sources.getmember(f"raftd-{__version__}/debian/rules").mode == 0o755
    with zipfile.ZipFile(release / wheel) as modules:
        packed = {name for name in modules.namelist() if ".dist-info/" not in name}
    assert packed == {name for name in tracked if name.startswith(("raftd/", "raftctl/"))}

    # pip and the dependencies come from the environment of the tests, so no network is needed.
    monkeypatch.setenv("PYTHONPATH", sysconfig.get_path("purelib"))
    for name in (wheel, archive):
        fresh = tmp_path / f"venv-{name}"
        venv.create(fresh, symlinks=True)
        offline = ("--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir")
        pip = (fresh / "bin/python", "-m", "pip")
        output(*pip, "install", *offline, "--ignore-installed", release / name, cwd=fresh)
        for program in ("raftd", "raftctl"):
            assert output(fresh / "bin" / program, "--version") == f"{program} {__version__}\n"


@pytest.mark.parametrize("is_extended", [False, True], ids=["new", "existing"])
def test_a_key_signs_the_checksums_and_a_repository(
    whole_tree: Path, keyring: Keyring, tmp_path: Path, is_extended: bool
) -> None:
    release = whole_tree / "dist" / "release"
    repository, options, earlier = release / "apt", [f"KEY={keyring.key}"], set()
    if is_extended:
        repository, earlier = tmp_path / "my repository", {"raftd_0.0.1_amd64.deb"}
        keyring.publish(repository, package(tmp_path, "raftd", "0.0.1", "amd64"))
        options.append(f"REPOSITORY={repository}")
    done = make(whole_tree, "--assume-old=deb", "release", *options, GNUPGHOME=keyring.home)
    assert done.returncode == 0, done.stdout
    assert indexed(repository) == earlier | {file.name for file in release.glob("*.deb")}

    assert (release / "raftd.asc").read_text() == (repository / "raftd.asc").read_text()
    trusted = tmp_path / "trusted.gpg"
    assert (
        keyring.run("gpg", "--output", trusted, "--dearmor", release / "raftd.asc").returncode == 0
    )
    for files in (
        (release / "SHA256SUMS.asc", release / "SHA256SUMS"),
        (repository / "Release.gpg", repository / "Release"),
        (repository / "InRelease",),
    ):
        verified = keyring.run("gpgv", "--keyring", trusted, *files)
        assert verified.returncode == 0, verified.stderr


@pytest.mark.parametrize("version", ["1.2.0", "1.2.0+local1"])
def test_a_dated_version_passes_without_a_notice(tree: Path, version: str) -> None:
    commit(tree, changelogs("1.2.0 (2027-02-01)", f"({version}) unstable"))
    done = make(tree, "release-check")
    assert (done.returncode, done.stdout) == (0, "")


@pytest.mark.parametrize("name", [".gitignore", "raftd/new.py"])
def test_uncommitted_changes_are_refused(tree: Path, name: str) -> None:
    (tree / name).write_text("# changed\n")
    assert re.search(rf"uncommitted changes.*\n.* {name}", refusal(tree))


def test_a_tree_without_git_is_refused(tree: Path) -> None:
    shutil.rmtree(tree / ".git")
    assert "is not a git checkout" in refusal(tree)


@pytest.mark.parametrize(
    ("heading", "debian", "error"),
    [
        ("1.1.0 (2027-01-31)", "(1.2.0) unstable", "The versions disagree"),
        ("1.2.0 (2027-01-31)", "(1.2.01) unstable", "The versions disagree"),
        ("1.2.0", "(1.2.0) unstable", "Write `1.2.0 (YYYY-MM-DD)`"),
        ("1.2.0 (2027-01-31)", "(1.2.0) UNRELEASED", "has the distribution UNRELEASED"),
        ("1.2.0 (unreleased)", "(1.2.0) unstable", "has the distribution unstable"),
        ("1.2.0 (unreleased)", "1.2.0", "Cannot find the version in debian/changelog"),
    ],
)
def test_inconsistent_changelogs_are_refused(
    tree: Path, heading: str, debian: str, error: str
) -> None:
    commit(tree, changelogs(heading, debian))
    assert error in refusal(tree)


def test_missing_packages_leave_no_earlier_release_behind(tree: Path) -> None:
    (tree / "dist" / "release").mkdir(parents=True)
    done = make(tree, "--assume-old=deb", "release")
    assert done.returncode != 0
    assert "Run `make deb` first" in done.stdout
    assert not (tree / "dist" / "release").exists()


def test_a_key_that_cannot_sign_is_refused(tree: Path, keyring: Keyring) -> None:
    expired = keyring.generate("expired", "--faked-system-time=20100101T000000")
    for key in ("0" * 40, expired):
        assert "gpg cannot sign" in refusal(tree, f"KEY={key}", GNUPGHOME=keyring.home)
    assert "40 hexadecimal digits" in refusal(tree, "KEY=raftd test", GNUPGHOME=keyring.home)


@pytest.mark.parametrize(("tool", "provider"), [("apt-ftparchive", "apt-utils"), ("gpg", "gnupg")])
def test_a_missing_tool_is_reported_with_its_package(
    tree: Path, keyring: Keyring, tmp_path: Path, tool: str, provider: str
) -> None:
    for name in {*TOOLS, "apt-ftparchive", "gpg", "expr", "nproc"} - {tool}:
        (tmp_path / name).symlink_to(shutil.which(name) or name)
    error = refusal(tree, f"KEY={keyring.key}", PATH=str(tmp_path), GNUPGHOME=keyring.home)
    assert f"{tool} is not installed. Run `apt install {provider}`." in error


def test_an_unsuitable_repository_is_refused(tree: Path, keyring: Keyring, tmp_path: Path) -> None:
    def error(repository: Path, key: str) -> str:
        return refusal(tree, f"REPOSITORY={repository}", f"KEY={key}", GNUPGHOME=keyring.home)

    repository = tmp_path / "apt"
    keyring.publish(repository, package(tmp_path, "raftd", "1.1.0", own_architecture()))
    assert "Add KEY=FINGERPRINT" in error(repository, "")
    assert "is signed with another key" in error(repository, keyring.other_key)
    assert "is in the source tree" in error(tree / "dist/release/apt", keyring.key)
    assert "is not a writable directory" in error(repository / "Packages", keyring.key)
    keyring.publish(repository, package(tmp_path, "raftd", "1.2.0", own_architecture()))
    assert "already has raftd_1.2.0_" in error(repository, keyring.key)


def test_a_repository_keeps_all_versions_and_architectures(
    keyring: Keyring, tmp_path: Path
) -> None:
    repository, expected = tmp_path / "apt", {}
    for version, architecture in (("1.1.0", "amd64"), ("1.2.0", "amd64"), ("1.2.0", "arm64")):
        daemon = package(tmp_path, "raftd", version, architecture)
        library = package(tmp_path, "python3-raftd", version, "all", f"built on {architecture}")
        keyring.publish(repository, daemon, library)
        for file in (daemon, library):
            expected.setdefault(repository / "pool" / file.name, file.read_bytes())
    keyring.publish(repository, daemon)  # The same package again changes nothing.
    assert contents(repository / "pool") == expected
    assert indexed(repository) == {file.name for file in expected}


def test_a_refused_package_leaves_the_repository_unchanged(
    keyring: Keyring, tmp_path: Path
) -> None:
    repository = tmp_path / "apt"
    keyring.publish(repository, package(tmp_path, "raftd", "1.1.0", "amd64"))
    before = contents(repository)
    later = package(tmp_path, "raftd", "1.2.0", "amd64")
    for refused, error in (
        (package(tmp_path, "raftd", "1.1.0", "amd64", "changed"), "is never replaced"),
        (REPOSITORY / "README.md", "is not a readable Debian package"),
    ):
        done = keyring.try_to_publish(repository, later, refused)
        assert done.returncode == 1
        assert re.match(f"release: .*{error}", done.stderr)
        assert contents(repository) == before
