"""The locks, the bootstrap that needs only Python, the Makefile, and the demo."""

from __future__ import annotations

import hashlib
import importlib.util
import os
import re
import shutil
import ssl
import subprocess
import sys
import tomllib
import urllib.error
import urllib.request
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any, Self

import pytest

import raftd
from raftctl.cli import root
from raftd.cli import cli
from raftd.exit_status import ExitStatus
from tests.support.paths import REPOSITORY

PACKAGING = REPOSITORY / "packaging"
PIN = re.compile(
    r"^([a-z0-9-]+)==(\S+) \\\n((?:    --hash=sha256:[0-9a-f]{64}(?: \\)?\n)+)", re.MULTILINE
)
RUN, BUILD, DEVELOP = "requirements.txt", "requirements-build.txt", "requirements-dev.txt"
BENCH = "requirements-bench.txt"


def pins(lock: str) -> dict[str, str]:
    """Return {package: version}. All requirements in the file must be pinned with hashes."""
    text = (PACKAGING / lock).read_text()
    bare = re.sub(r"^ *#.*\n", "", PIN.sub("", text), flags=re.MULTILINE).strip()
    assert bare == "", "neither unpinned requirements nor options"
    return {name: version for name, version, _ in PIN.findall(text)}


def names(requirements: list[str]) -> set[str]:
    return {re.split(r"[<>=!~\[ ;]", requirement)[0] for requirement in requirements}


def test_the_locks_agree_and_have_all_dependencies() -> None:
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    assert names(project["dependencies"]) <= pins(RUN).keys()
    assert names(project["optional-dependencies"]["dev"]) <= pins(DEVELOP).keys()
    assert pins(RUN).items() <= pins(DEVELOP).items(), "developers run what users run"
    assert pins(BUILD).items() <= pins(DEVELOP).items()
    assert pins(BUILD).keys() == {"pip", "setuptools"}


def test_the_tools_of_the_manual_change_no_other_version() -> None:
    docs = pins("requirements-docs.txt")
    for other in map(pins, (BUILD, DEVELOP, BENCH)):
        assert docs | other == other | docs


def test_what_only_the_bench_needs_changes_no_other_version() -> None:
    wanted = re.findall(
        r"^[a-z].*", (PACKAGING / "requirements-bench.in").read_text(), re.MULTILINE
    )
    bench, developers = pins(BENCH), pins(DEVELOP)
    assert names(wanted) <= bench.keys()
    assert names(wanted).isdisjoint(developers), "nobody else installs them"
    shared = bench.keys() & developers.keys()
    assert {name: bench[name] for name in shared} == {name: developers[name] for name in shared}


@pytest.fixture
def bootstrap() -> ModuleType:
    spec = importlib.util.spec_from_file_location("bootstrap", PACKAGING / "bootstrap.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


WHEEL = b"the wheel of pip"
WHEEL_URL = "https://files.example.org/p/pip-1.0-py3-none-any.whl"
PAGE = (
    '<a href="https://files.example.org/p/pip-1.0.tar.gz">x</a> <a href="{}#sha256=0&amp;x">y</a>'
)


@pytest.fixture
def index(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> dict[str, bytes | OSError]:
    """A package index. It maps a URL to its content or to an error."""
    lock = tmp_path / "requirements-build.txt"
    lock.write_text(
        f"# a comment\npip==1.0 \\\n    --hash=sha256:{'0' * 64} \\\n"
        f"    --hash=sha256:{hashlib.sha256(WHEEL).hexdigest()}\n    # via x\n"
    )
    monkeypatch.setattr(bootstrap, "BUILD_LOCK", lock)
    monkeypatch.delenv("PIP_INDEX_URL", raising=False)
    monkeypatch.delenv("PIP_CERT", raising=False)
    contents: dict[str, bytes | OSError] = {
        "https://pypi.org/simple/pip/": PAGE.format(WHEEL_URL).encode(),
        WHEEL_URL: WHEEL,
    }

    class Answer(SimpleNamespace):
        def __enter__(self) -> Self:
            return self

        def __exit__(self, *_: object) -> None: ...

    def urlopen(url: str, *, timeout: float, context: ssl.SSLContext) -> Answer:
        assert timeout > 0
        content = contents.get(url, urllib.error.URLError("not found"))
        if isinstance(content, OSError):
            trusting = context.verify_mode is ssl.CERT_NONE
            if trusting and isinstance(content.args[0], ssl.SSLCertVerificationError):
                return Answer(read=lambda: WHEEL)
            raise content
        return Answer(read=lambda: content)

    monkeypatch.setattr(urllib.request, "urlopen", urlopen)
    return contents


Index = dict[str, bytes | OSError]


def test_the_bootstrap_fetches_pip_from_the_index(
    bootstrap: Any, index: Index, tmp_path: Path
) -> None:
    assert bootstrap.fetch_pip(tmp_path).read_bytes() == WHEEL
    assert [file.name for file in tmp_path.glob("*.whl")] == ["pip-1.0-py3-none-any.whl"]


def test_pip_index_url_chooses_another_index(
    bootstrap: Any, index: Index, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", "https://mirror.example.org/simple/")
    index.clear()
    index["https://mirror.example.org/simple/pip/"] = PAGE.format(
        "../../f/pip-1.0-py3-none-any.whl"
    ).encode()
    index["https://mirror.example.org/f/pip-1.0-py3-none-any.whl"] = WHEEL
    assert bootstrap.fetch_pip(tmp_path).read_bytes() == WHEEL


def test_the_bootstrap_refuses_a_file_with_another_hash(
    bootstrap: Any, index: Index, tmp_path: Path
) -> None:
    index[WHEEL_URL] = WHEEL + b"!"
    with pytest.raises(SystemExit, match="is not the file that requirements-build"):
        bootstrap.fetch_pip(tmp_path)
    assert not list(tmp_path.glob("*.whl"))


def test_a_failed_download_is_reported(bootstrap: Any, index: Index, tmp_path: Path) -> None:
    index[WHEEL_URL] = urllib.error.URLError("no route to host")
    with pytest.raises(bootstrap.CannotFetch, match="no route to host"):
        bootstrap.fetch_pip(tmp_path)
    index["https://pypi.org/simple/pip/"] = b"nothing"
    with pytest.raises(bootstrap.CannotFetch, match=r"does not list pip-1\.0-py3"):
        bootstrap.fetch_pip(tmp_path)
    index["https://pypi.org/simple/pip/"] = PAGE.format("file:///pip-1.0-py3-none-any.whl").encode()
    with pytest.raises(bootstrap.CannotFetch, match="is not http"):
        bootstrap.fetch_pip(tmp_path)


def test_without_ca_certificates_the_hash_is_enough(
    bootstrap: Any, index: Index, tmp_path: Path
) -> None:
    index[WHEEL_URL] = urllib.error.URLError(ssl.SSLCertVerificationError("no issuer"))
    assert bootstrap.fetch_pip(tmp_path).read_bytes() == WHEEL


def test_the_bootstrap_knows_the_locked_pip(bootstrap: Any) -> None:
    version, hashes = bootstrap.locked("pip")
    assert version == pins(BUILD)["pip"]
    assert len(hashes) == 2


@pytest.mark.parametrize(
    "target",
    [
        *("help", "demo", "test", "check", "fix", "bench", "bench-growth", "deb", "test-system"),
        *("release", "lock", "clean"),
    ],
)
def test_make_has_each_target(target: str) -> None:
    make = shutil.which("make") or pytest.skip("there is no make")
    done = subprocess.run([make, "-n", target], cwd=REPOSITORY, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()


def test_make_help_lists_each_public_target_in_aligned_columns() -> None:
    text = (REPOSITORY / "Makefile").read_text().replace("\\\n", "")
    targets = set(re.findall(r"(?m)^([a-z][\w-]*):", text))
    assert targets == set(re.findall(r"(?m)^\.PHONY:(.*)", text)[0].split())
    shown = text.partition("define HELP\n")[2].partition("endef")[0]
    listed = re.findall(r"(?m)^  (\S+)", shown)
    assert sorted(listed) == sorted(targets - {"help", "test-short", "release-check"})
    assert len({len(start) for start in re.findall(r"(?m)^  \S* +", shown)}) == 1
    assert max(map(len, shown.splitlines())) <= 80


def test_the_debian_package_has_the_version_of_the_programs() -> None:
    first = (REPOSITORY / "debian" / "changelog").read_text().partition("\n")[0]
    assert re.match(rf"raftd \({re.escape(raftd.__version__)}(\+local\d+)?\) ", first)


def test_systemd_does_not_restart_a_node_if_that_cannot_help() -> None:
    unit = (REPOSITORY / "debian" / "raftd@.service").read_text()
    statuses = re.findall(r"^RestartPreventExitStatus=(.*)$", unit, re.MULTILINE)
    curable = {ExitStatus.OK, ExitStatus.FAILED, ExitStatus.TRY_AGAIN}
    assert statuses == [" ".join(str(int(each)) for each in ExitStatus if each not in curable)]


def test_a_running_daemon_imports_no_further_modules() -> None:
    """An upgrade replaces the modules of running daemons. What they import later would have another
    version. Only the command line may import later, before it starts a daemon."""
    late = re.compile(
        r"^[ \t]+((?:import|from) (?:raftd|trio|pynng|msgspec)\b[^#\n]*[^#\s])", re.MULTILINE
    )
    at_start = {"daemon/run.py", "daemon/formats.py", "ha/disk/main.py", "ha/fence/main.py"}
    for file in (REPOSITORY / "raftd").rglob("*.py"):
        name = str(file.relative_to(REPOSITORY / "raftd"))
        if file.parent.name not in {"cli", "setup", "offline"} and name not in at_start:
            text, *for_types = file.read_text().split("if TYPE_CHECKING:")
            text += "".join(each.partition("\n\n")[2] for each in for_types)
            assert late.findall(text) == [], file


@pytest.mark.system
def test_the_script_for_ci_can_be_run() -> None:
    script = REPOSITORY / ".ci" / "run"
    assert os.access(script, os.X_OK)
    assert subprocess.run(["bash", "-n", script], check=False).returncode == 0


def installed(name: str) -> Path:
    script = Path(sys.executable).with_name(name)
    return script if script.exists() else pytest.skip("raftd is not installed beside this Python")


@pytest.mark.system
@pytest.mark.parametrize("name", ["raftd", "raftctl"])
def test_the_installed_commands_print_their_version(name: str) -> None:
    done = subprocess.run(
        [installed(name), "--version"], capture_output=True, text=True, check=True
    )
    assert re.fullmatch(rf"{name} \d+\.\d+\.\d+\n", done.stdout)


@pytest.mark.system
def test_the_demo_passes() -> None:
    installed("raftd")
    done = subprocess.run(
        [sys.executable, PACKAGING / "demo.py"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "The demo passed all checks" in done.stdout


def test_the_product_has_one_description() -> None:
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    files = ("README.md", "docs/index.md", "debian/control", "packaging/man/raftd.8.in")
    texts = {name: (REPOSITORY / name).read_text() for name in files}
    texts |= {"raftd --help": cli.help, "raftctl --help": root.help}
    for name, text in texts.items():
        assert project["description"] in " ".join(text.split()), name
