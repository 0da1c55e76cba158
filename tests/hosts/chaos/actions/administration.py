"""What administrators do to hosts and sets."""

from __future__ import annotations

from tests.hosts.chaos.rounds import Round, action


def _shut_down(this: Round, how: str) -> None:
    node = this.host()
    this.situation.off.add(node)
    this.lab.type(node, f"systemctl {how}")


@action
def reboot(this: Round) -> None:
    _shut_down(this, "reboot")


@action
def poweroff(this: Round) -> None:
    _shut_down(this, "poweroff")


@action
def restart_service(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(shape), f"systemctl restart {this.pick((shape.unit, shape.service))}")


@action
def restart_agent(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(shape), f"systemctl restart {shape.agent}")


@action
def restart_raftd(this: Round) -> None:
    node = this.host()
    unit = this.pick((f"raftd@{node}", "raftd.target"))
    this.lab.type(node, f"systemctl restart --no-block {unit}")


@action
def reinstall_service(this: Round) -> None:
    shape = this.shape(lambda each: each.name == "mariadb")
    node = this.intact_host(shape)
    this.lab.harmed.add((node, shape.name))  # the package stops it
    this.lab.type(node, "dpkg -i /var/cache/apt/archives/mariadb-server_*.deb")


@action
def reinstall_raftd(this: Round) -> None:
    node = this.intact_host()
    this.lab.type(node, f"dpkg -i {this.lab.packages[node]}")


@action
def daemon_reload(this: Round) -> None:
    this.lab.type(this.host(), f"systemctl {this.pick(('daemon-reload', 'daemon-reexec'))}")


@action
def drain(this: Round) -> None:
    node = this.host()
    this.situation.drained.add(node)
    this.lab.type(node, "raftctl drain")
    this.repair_in_cluster(node, "raftctl undrain")


@action
def move(this: Round) -> None:
    shape = this.shape()
    this.lab.type(this.host(), f"raftctl units move {shape.unit} {this.standby(shape)}")


@action
def hold(this: Round) -> None:
    shape = this.shape()
    node, stops = this.pick(this.holders(shape)), this.pick((False, True))
    this.situation.held.add(shape.name)
    if this.lab.type(node, f"raftctl units hold {shape.unit}") and stops:
        this.lab.type(node, f"systemctl stop {shape.unit}")
    this.repair_in_cluster(node, f"raftctl units resume {shape.unit}")
