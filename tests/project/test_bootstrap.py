"""packaging/bootstrap.py needs only Python to download the locked version of pip."""

from __future__ import annotations

import hashlib
import importlib.util
import ssl
import urllib.error
import urllib.request
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any, Self

import pytest

from tests.project.lock_files import BUILD, PACKAGING, pins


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
