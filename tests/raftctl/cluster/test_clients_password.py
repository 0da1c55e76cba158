"""`raftctl clients add --password` warns about whitespace at either end, and keeps it."""

import json

import pytest

CLIENT = {
    "name": "app",
    "fingerprints": [],
    "all": True,
    "read": [],
    "write": [],
    "password": True,
    "common_name": False,
}


@pytest.mark.parametrize(
    ("line", "password", "warns"),
    [
        ("two words\n", "two words", False),
        ("\ufeffsecret\r\n", "secret", False),
        (" secret\n", " secret", True),
        ("secret \r\n", "secret ", True),
        ("secret\t", "secret\t", True),
        ("secret\u00a0\n", "secret\u00a0", True),
    ],
)
def test_a_password_keeps_whitespace_at_either_end_with_a_warning(
    daemon, raftctl, line, password, warns
):
    daemon.answers["AddClient"] = {
        "client": CLIENT,
        "existed": False,
        "changed": True,
        "warnings": [],
    }
    words = "clients", "add", "app", "--all", "--password", "-o", "json"
    result = raftctl(*words, stdin=line.encode())
    assert result.code == 0
    assert daemon.calls[-1][1]["password"] == password
    assert ("warning: the password begins or ends with whitespace" in result.err) == warns
    assert len(json.loads(result.text)["warnings"]) == warns
    assert "secret" not in result.err + result.text
