"""No user other than root can read a command of a set on a booted host."""

import json

from tests.hosts.package.elected import install
from tests.hosts.package.units_command import units

SECRET = "Example4711"
NOBODY = "setpriv --reuid=nobody --regid=nogroup --clear-groups"
PLACES = "/etc/raftd /etc/systemd /run/raftd* /run/systemd/generator* /var/lib/raftd*"


def test_no_file_report_or_property_reveals_a_failing_command(host):
    install(host)
    host.sh("systemctl start raftd@node1")
    host.until("raftctl kv put up 1")
    # The service `rival` has the lock at first, because only a standby runs the preflight command.
    host.sh("systemd-run -u rival raftctl lock raftd/units/app.service -- sleep infinity")
    host.until("raftctl kv range raftd/units/ | grep app.service")
    command = f"PGPASSWORD={SECRET} false"
    host.sh("systemctl enable --now raftd-elect@app")
    units(host, f"add app --ttl 20 --preflight '{command}' --notify '{command}'")

    def check_privacy():
        assert host.sh(f"{NOBODY} grep -rls {SECRET} {PLACES} || true") == ""
        public = "systemctl show raftd-elect@app app; raftctl -ojson kv range raftd/"
        assert SECRET not in host.sh(f"{public}; raftctl -ojson doctor || true")
        shown = host.run("raftctl", "-ojson", "units", "show", "app", user="raftd").stdout
        assert (json.loads(shown)["ttl_ms"], json.loads(shown)["preflight"]) == (20_000, "(hidden)")
        assert SECRET not in shown

    host.until("raftctl units show app | grep 'preflight fails'")
    check_privacy()
    host.sh("systemctl stop rival")
    host.until("raftctl doctor | grep notify-failed")
    check_privacy()
    assert SECRET not in host.whole_journal() + host.sh("raftctl kv range raftd/")
    assert host.sh("stat -c %a /etc/raftd/units/app.toml") == "600"
    assert SECRET in host.sh("raftctl units show app")
