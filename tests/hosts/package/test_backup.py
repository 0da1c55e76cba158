"""raftd-backup@.service saves backups, deletes old ones, and reports its failures."""

from __future__ import annotations

from tests.hosts.package.machine import Machine


def test_a_backup_is_saved_and_the_oldest_backups_are_deleted(host: Machine) -> None:
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put kept 1")
    host.sh(
        "mkdir -p /var/backups/raftd/node1; cd /var/backups/raftd/node1; umask 027;"
        " for n in $(seq -w 1 20); do echo old >202001${n}T000000Z.db; done;"
        " echo mine >notes.db; chown -R raftd: ."
    )
    host.run("systemctl", "start", "raftd-backup@node1")
    names = host.sh("ls /var/backups/raftd/node1").splitlines()
    assert len(names) == 14 + 1, names
    assert "notes.db" in names
    newest = max(set(names) - {"notes.db"})
    assert host.sh(f"head -c 15 /var/backups/raftd/node1/{newest}") == "SQLite format 3"


def test_the_unit_fails_if_the_backup_fails(host: Machine) -> None:
    assert host.run("systemctl", "start", "raftd-backup@node1", check=False).returncode != 0
    assert "raftd-backup@node1" in host.out("systemctl", "--failed", "--plain")
    assert "node1 is not running on this host" in host.journal("-t", "raftd-backup")
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put kept 1")
    host.run("systemctl", "start", "raftd-backup@node1")
    assert "raftd-backup" not in host.out("systemctl", "--failed", "--plain")


def test_a_wrong_number_of_backups_is_refused_before_one_is_made(host: Machine) -> None:
    host.run("systemctl", "start", "raftd@node1")
    host.until("raftctl kv put kept 1")
    for kept in ("0", "abc", "08", "-1", "3x", "10000"):
        command = ("env", f"BACKUPS_KEPT={kept}", "/usr/lib/raftd/backup", "node1")
        done = host.run(*command, check=False, user="raftd")
        assert (done.returncode, done.stdout) == (2, ""), kept
        assert done.stderr.endswith(
            f"raftd-backup: BACKUPS_KEPT is '{kept}', but must be a number from 1 to 9999;"
            " nothing was saved\n"
        )
    assert host.sh("ls -A /var/backups/raftd/node1") == ".failed"
    host.run("env", "BACKUPS_KEPT=1", "/usr/lib/raftd/backup", "node1", user="raftd")
    assert len(host.sh("ls -A /var/backups/raftd/node1").splitlines()) == 1
