"""The Debian package contains exactly the Python packages in the lock, for each Python."""

from __future__ import annotations

import hashlib
import importlib.util
import io
import sys
import tarfile
import zipfile
from pathlib import Path, PurePosixPath
from types import ModuleType
from typing import Any

import pytest

from tests.support.paths import REPOSITORY

PACKAGING = REPOSITORY / "packaging"
MACHINE = "x86_64"


@pytest.fixture
def carry(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> ModuleType:
    """The module, with an empty directory for wheels, and its own lock."""
    monkeypatch.syspath_prepend(str(PACKAGING))
    spec = importlib.util.spec_from_file_location("carry", PACKAGING / "carry.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    sys.modules.pop("bootstrap", None)
    wheels = tmp_path / "wheels"
    wheels.mkdir()
    monkeypatch.setattr(module, "WHEELS", wheels)
    monkeypatch.setattr(module, "LOCK", tmp_path / "requirements.txt")
    monkeypatch.setattr(module.platform, "machine", lambda: MACHINE)
    return module


def wheel(members: dict[str, str]) -> bytes:
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, text in members.items():
            archive.writestr(name, text)
    return data.getvalue()


def lock(carry: Any, package: str, version: str, *contents: bytes) -> None:
    hashes = "".join(f" \\\n    --hash=sha256:{hashlib.sha256(c).hexdigest()}" for c in contents)
    carry.LOCK.write_text(f"{package}=={version}{hashes}\n    # via raftd\n")


PYTHONS = ("cp311", "cp312", "cp313", "cp314")
NAMES = [
    f"a_b-1.0-{python}-{abi}-{system}.whl"
    for python, abi in (*((each, each) for each in PYTHONS), ("cp313", "cp313t"))
    for system in (f"manylinux_2_17_{MACHINE}", "manylinux_2_17_aarch64", "musllinux_1_2_x86_64")
]


def test_wheels_are_chosen_for_each_version_of_python(carry: Any) -> None:
    assert carry.wanted("a-b", "1.0", [*NAMES, "a_b-1.0.tar.gz", "a_b-1.0.1-cp311.whl"]) == [
        f"a_b-1.0-{each}-{each}-manylinux_2_17_{MACHINE}.whl" for each in PYTHONS
    ]


def test_a_wheel_for_all_machines_is_preferred(carry: Any) -> None:
    assert carry.wanted("a-b", "1.0", [*NAMES, "a_b-1.0-py3-none-any.whl"]) == [
        "a_b-1.0-py3-none-any.whl"
    ]


def test_the_source_is_chosen_only_if_there_are_no_wheels(carry: Any) -> None:
    assert carry.wanted("a-b", "1.0", ["a_b-1.0.tar.gz"]) == ["a_b-1.0.tar.gz"]
    assert carry.wanted("a-b", "1.0", NAMES[:1]) == []


def test_pynng_is_carried_as_source(carry: Any) -> None:
    names = [f"pynng-1.0-cp311-cp311-manylinux_2_28_{MACHINE}.whl", "pynng-1.0.tar.gz"]
    assert carry.wanted("pynng", "1.0", names) == ["pynng-1.0.tar.gz"]


def test_only_modules_are_unpacked(carry: Any, tmp_path: Path) -> None:
    content = wheel(
        {
            "ab/__init__.py": "x = 1",
            "ab/_tests/test_ab.py": "",
            "ab/ab.pyi": "",
            "ab-1.0.dist-info/METADATA": "",
        }
    )
    (carry.WHEELS / "ab-1.0-py3-none-any.whl").write_bytes(content)
    lock(carry, "ab", "1.0", content)
    carry.main(["unpack", str(tmp_path / "lib")])
    found = [path for path in (tmp_path / "lib").rglob("*") if path.is_file()]
    assert found == [tmp_path / "lib" / "ab" / "__init__.py"]


def test_a_file_with_another_hash_is_not_unpacked(carry: Any, tmp_path: Path) -> None:
    content = wheel({"ab/__init__.py": ""})
    (carry.WHEELS / "ab-1.0-py3-none-any.whl").write_bytes(content + b"!")
    lock(carry, "ab", "1.0", content)
    with pytest.raises(SystemExit, match="does not have the SHA-256 in the lock"):
        carry.main(["unpack", str(tmp_path / "lib")])
    assert not (tmp_path / "lib").exists()


def test_wheels_of_another_architecture_are_fetched_but_not_used(carry: Any) -> None:
    own, other = (f"ab-1.0-cp311-abi3-manylinux2014_{each}.whl" for each in (MACHINE, "aarch64"))
    index = f'<a href="{own}"> <a href="{other}">'.encode()
    carry.fetch = lambda url: b"wheel" if url.endswith(".whl") else index
    lock(carry, "ab", "1.0", b"wheel")
    carry.main(["fetch"])
    carry.main(["fetch", "aarch64"])
    assert {each.name for each in carry.WHEELS.iterdir()} == {own, other}
    assert carry.fetched(*next(carry.pins(carry.LOCK))) == [carry.WHEELS / own]


def test_a_missing_package_is_named(carry: Any, tmp_path: Path) -> None:
    lock(carry, "ab", "1.0", b"")
    with pytest.raises(SystemExit, match=r"lacks ab 1\.0"):
        carry.main(["unpack", str(tmp_path / "lib")])


@pytest.mark.parametrize("name", ["/etc/passwd.py", "../x.py", "ab/../../x.py"])
def test_a_path_outside_the_directory_is_refused(carry: Any, name: str) -> None:
    assert not carry.is_wanted(PurePosixPath(name))


def test_a_source_archive_is_unpacked(carry: Any, tmp_path: Path) -> None:
    file = carry.WHEELS / "ab-1.0.tar.gz"
    with tarfile.open(file, "w:gz") as archive:
        for name in ("ab-1.0/setup.py", "ab-1.0/ab/__init__.py"):
            archive.addfile(tarfile.TarInfo(name), io.BytesIO())
    lock(carry, "ab", "1.0", file.read_bytes())
    carry.main(["unpack", str(tmp_path / "lib")])
    assert [path.name for path in (tmp_path / "lib").iterdir()] == ["ab"]


def test_wheels_with_different_versions_of_a_module_stop_the_build(
    carry: Any, tmp_path: Path
) -> None:
    contents = [wheel({"a_b/__init__.py": f"x = {python!r}"}) for python in PYTHONS]
    for python, content in zip(PYTHONS, contents, strict=True):
        (carry.WHEELS / f"a_b-1.0-{python}-{python}-manylinux_2_17_{MACHINE}.whl").write_bytes(
            content
        )
    lock(carry, "a-b", "1.0", *contents)
    with pytest.raises(SystemExit, match="differ"):
        carry.main(["unpack", str(tmp_path / "lib")])


def test_the_list_has_the_versions_of_the_wheels_and_of_nng(
    carry: Any, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    content = wheel({"ab/__init__.py": "", "ab/_fast.abi3.so": ""})
    (carry.WHEELS / f"ab-1.0-cp311-abi3-manylinux2014_{MACHINE}.whl").write_bytes(content)
    (carry.WHEELS / "ab-0.9-py3-none-any.whl").write_bytes(b"left over from an earlier build")
    lock(carry, "ab", "1.0", content)
    with pytest.raises(SystemExit, match="cannot read nng's version"):
        carry.main(["list", str(tmp_path)])
    header = tmp_path / "pynng/nng/include/nng/nng.h"
    header.parent.mkdir(parents=True)
    parts = {"MAJOR": 2, "MINOR": 13, "PATCH": 4}
    header.write_text("".join(f"#define NNG_{part}_VERSION {n}\n" for part, n in parts.items()))
    carry.main(["list", str(tmp_path)])
    lines = capsys.readouterr().out.splitlines()
    assert [line.split(maxsplit=2) for line in lines if not line.startswith("#")] == [
        ["ab", "1.0", "Python with a C extension"],
        ["nng", "2.13.4", "C, compiled into pynng"],
    ]
