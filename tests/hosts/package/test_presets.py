"""systemd's presets enable nothing that the administrator has not chosen, and keep the guards."""

import pytest

from tests.hosts.package import elected

INSTANCES = (
    "raftd@node1.service",
    "raftd-elect@app.service",
    "raftd-elect@group.target",
    "raftd-fence@absent.service",
    "raftd-replica@data.service",
    "raftd-backup@node1.timer",
)


def enabled_units(host):
    return set(host.sh("find /etc/systemd/system -type l -name 'raftd*' -printf '%f\\n'").split())


@pytest.mark.long
def test_the_first_boot_of_an_image_enables_no_unit(host):
    before = enabled_units(host)
    host.write("/etc/systemd/system/control.target", "[Install]\nWantedBy=multi-user.target\n")
    host.sh("systemctl mask systemd-firstboot")
    host.power_off()
    (host.disk / "etc/machine-id").write_text("uninitialized\n")
    host.power_on()
    assert host.show("control.target", "UnitFileState") == "enabled", "systemd applied the presets"
    assert enabled_units(host) == before


def test_enabled_instances_and_their_guards_survive_preset_all(host):
    elected.install(host)
    host.run("systemctl", "enable", *INSTANCES)
    before = enabled_units(host)
    assert before >= {*INSTANCES, "raftd-elect@group.target.service"}
    host.sh("systemctl preset-all")
    # This target only forwards to the agent's service, which stays enabled.
    assert enabled_units(host) == before - {"raftd-elect@group.target"}
    host.sh("systemctl daemon-reload; systemctl start app")
    assert host.show("app", "ActiveState") == "inactive"
