"""A backup on standard output is complete, or raftctl fails."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys

import pytest

from raftd.storage import backup
from tests.raftd.offline.node import configuration
from tests.support.daemons.cluster import Cluster
from tests.support.paths import REPOSITORY
from tests.system.filling import fill

pytestmark = pytest.mark.xdist_group("streamed-backup")


@pytest.fixture(scope="module")
def node():
    with Cluster(1).start() as cluster:
        fill(node := cluster.wait_for_leader(), 8, 500_000)
        yield node


@pytest.fixture
def shell(node, tmp_path):
    def run(line: str, status: int = 0) -> str:
        python = shlex.join(["env", f"PYTHONPATH={REPOSITORY}", sys.executable, "-m"])
        script = f"""set -o pipefail
            raftctl() {{ {python} raftctl --socket {node.socket} "$@"; }}
            raftd() {{ {python} raftd "$@"; }}
            {line}"""
        done = subprocess.run(
            ["bash", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert done.returncode == status, done.stderr
        assert "Traceback" not in done.stderr
        return done.stderr

    return run


@pytest.mark.parametrize(
    "line", ["snapshot save - | gzip | zcat", "snapshot save /dev/stdout", "state --at {} --save -"]
)
def test_the_output_is_a_backup(shell, node, tmp_path, line):
    with node.client() as client:
        index = client.put("a", "b")
    assert "to standard output" in shell(f"raftctl {line.format(index)} > b")
    assert backup.verify(tmp_path / "b").last_included_index >= index
    assert not (tmp_path / "-").exists()


def test_json_goes_to_standard_error(shell, tmp_path):
    result = json.loads(shell("raftctl -o json snapshot save - > b"))
    assert (result["file"], result["sha256"]) == ("-", backup.verify(tmp_path / "b").sha256)


def test_a_file_can_still_be_named_like_the_dash(shell, tmp_path):
    assert not shell("raftctl snapshot save ./-")
    assert backup.verify(tmp_path / "-").size > 4_000_000


@pytest.mark.parametrize(
    ("redirection", "status", "message"),
    [
        ("| head -c 6", 1, "Broken pipe"),
        ("> /dev/full", 1, "No space left"),
        ("> /dev/ptmx", 2, "redirect the output"),
        (">&-", 2, "redirect the output"),
        ("2>&1 | cat >&2", 2, "would corrupt"),
        ("2>&- | cat >&2", 2, "would corrupt"),
    ],
)
def test_an_unusable_output_is_an_error(shell, redirection, status, message):
    assert message in shell(f"raftctl snapshot save - {redirection}", status)


def test_a_node_that_dies_leaves_no_valid_backup(shell, node):
    reader = f"{{ head -c 6; kill -KILL {node.pid}; cat; }}"
    shell(f"! raftctl snapshot save - | {reader} > b")
    node.kill()
    node.start()
    node.wait_until_up()
    assert "not a complete backup" in shell("raftctl snapshot inspect b", 1)


@pytest.mark.parametrize("tool", ["gzip", "bzip2", "xz", "lzma", "zstd", "pzstd", "lz4", "zip"])
def test_compressors_are_recognized(shell, tmp_path, tool):
    if not shutil.which(tool):
        pytest.skip(f"{tool} is not installed")
    shell(f"echo data | {tool} > b")
    command = {"lzma": "xz -d", "pzstd": "zstd -d", "zip": "unzip"}.get(tool, f"{tool} -d")
    with pytest.raises(backup.InvalidBackup, match=f"is compressed.*`{command}`"):
        backup.verify(tmp_path / "b")


@pytest.mark.parametrize(("file", "message"), [("b", "is compressed"), ("<(zcat b)", "a pipe")])
def test_each_reader_explains_compressed_files_and_pipes(shell, tmp_path, file, message):
    shell("raftctl snapshot save - | gzip > b")
    assert message in shell(f"raftctl snapshot inspect {file}", 1)
    assert message in shell(f"raftctl snapshot inspect - < {file}", 1)
    assert message in shell(f"raftd restore {file} --config {configuration(tmp_path, 'n1')}", 65)
    assert message in shell(f"raftd export {file} out", 65)
