"""`make test-lab LAB=fence`: fencing with emulated watchdogs, and under load. Not part of CI."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.hosts.fence.guest import BOOT_S, INSTALL_MODULES, Guest
from tests.hosts.package import debian
from tests.hosts.package.hosts import Hosts

APP = {
    "/etc/systemd/system/srv-data.mount": "[Mount]\nWhat=tmpfs\nWhere=/srv/data\nType=tmpfs\n",
    "/etc/systemd/system/app.service": (
        "[Unit]\nRequiresMountsFor=/srv/data\n"
        "[Service]\nExecStart=sh -c 'date +%%s.%%N >/run/started; exec sleep infinity'\n"
    ),
    "/etc/raftd/units/app.toml": "fence = true\n",
}


@pytest.fixture(scope="session")
def installed():
    if not os.environ.get("RAFTD_FENCE"):
        pytest.skip("use `make test-lab LAB=fence`")
    if reason := debian.why_not():
        pytest.skip(reason)
    tree = debian.system("bookworm", "iproute2", "kmod", "procps", "busybox-static", "udev")
    with debian.installed(tree, Path(os.environ[debian.PACKAGE])) as copy:
        (copy / "etc/raftd/units").mkdir()
        for path, text in APP.items():
            (copy / path[1:]).write_text(text)
        yield copy


@pytest.fixture(scope="module")
def hosts(installed, tmp_path_factory):
    directory = tmp_path_factory.mktemp("hosts")
    with Hosts.boot(installed, directory, directory) as hosts:
        hosts.power_off("node1")
        yield hosts


@pytest.fixture(scope="module")
def guest(installed, hosts, tmp_path_factory):
    directory = tmp_path_factory.mktemp("guest")
    with Guest(hosts["node2"]).running(installed, hosts.network, directory) as guest:
        guest.sh("true", BOOT_S)
        guest.sh(INSTALL_MODULES)
        yield guest
