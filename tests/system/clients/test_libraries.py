"""Each test of etcd3gw (JSON) and python-etcd3 (gRPC) that passes with etcd passes with raftd."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.system.clients import isolated

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.xdist_group("libraries")]
ETCD3 = "etcd3-0.12.0"
ETCD3_SHA256 = "89a704cb389bf0a010a1fa050ce19342d23bf6371ebda1c21cfe8ff3ed488726"
FEW_EXAMPLES = (
    "deadline=None, max_examples=5, derandomize=True,"
    " suppress_health_check=['function_scoped_fixture', 'too_slow']"
)
"""Without the last, today's Hypothesis refuses to run python-etcd3's property tests."""
EXPLAINED = {
    "test_hash": "Hash is not implemented",
    "test_create_alarm_all_members": "clients cannot raise alarms",
    "test_create_alarm_specific_member": "the same",
    "test_disarm_alarm": "the same",
    "test_list_alarms": "the same",
}
"""Tests that may fail, for differences that docs/reference/etcd.md lists."""


@pytest.fixture(scope="module")
def libraries(tmp_path_factory):
    place = tmp_path_factory.mktemp("libraries")

    def pip(*words):
        command = [sys.executable, "-m", "pip", *words, "-q", "--no-deps", "--require-hashes"]
        subprocess.run(command, check=True, cwd=place)

    pip("install", "--target=.", "-r", Path(__file__).with_name("libraries.txt"))
    (place / "source.txt").write_text(f"{ETCD3.replace('-', '==')} --hash=sha256:{ETCD3_SHA256}")
    pip("download", "--no-binary=etcd3", "--no-build-isolation", "-r", "source.txt")
    subprocess.run(["tar", "xf", f"{ETCD3}.tar.gz", "--strip-components=1"], check=True, cwd=place)
    tests = place / "tests" / "test_etcd3.py"
    tests.write_text(tests.read_text().replace("deadline=None", FEW_EXAMPLES))
    return place


def passed(server, libraries, file):
    # The tests that are left out stop the members of etcd by their process names.
    left_out = "not test_get_key_serializable and not test_get_prefix_serializable"
    options = [
        "-rpfE",
        "--tb=short",
        "--disable-warnings",
        "--show-capture=no",
        "--timeout=60",
        "-k",
        left_out,
    ]
    output = isolated.run(server, libraries, sys.executable, "-m", "pytest", file, *options)
    print(server, output)
    return set(re.findall(r"^PASSED \S+::(\w+)", output, re.MULTILINE))


@pytest.mark.parametrize(
    ("file", "least"), [("etcd3gw/tests/test_etcd3gw.py", 20), ("tests/test_etcd3.py", 60)]
)
def test_a_librarys_own_tests_pass_with_raftd_as_with_etcd(libraries, file, least):
    expected = passed("etcd", libraries, file)
    assert len(expected) >= least
    assert expected - passed("raftd", libraries, file) <= EXPLAINED.keys()
