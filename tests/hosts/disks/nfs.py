"""The scenario for docs/ha/nfs.md. Its steps share a setup, and get the server `a` and its peer."""

import time
from contextlib import closing, contextmanager

from tests.hosts.disks.lab import note, until
from tests.hosts.disks.nfs_lab import CONFIG, FLOATING, IS_SERVER, Share, isolate_during_commit
from tests.hosts.disks.scenarios import scenario
from tests.hosts.package.ordering import ordering_cycles

_IS_FROZEN = "grep -E '101: .* s.{5}$' /proc/drbd"
_IS_RELEASED = "grep '101: .* ro:Secondary' /proc/drbd"
_RESTART = "systemctl restart raftd-replica@nfs"
_WRITE_OLD_DROP_IN = r"""
from raftd.ha.provision.own_files import OwnFiles
own = OwnFiles("nfs-server.service")
path = own.drop_in("rpc-svcgssd.service")
own.write(path, own.found()[path] + "RequiresMountsFor=/srv/nfs\n")
"""


@contextmanager
def edited(guest, file, expression):
    guest.sh(f"sed -i.old '{expression}' {file}; {_RESTART}")
    yield
    guest.sh(f"mv {file}.old {file}; {_RESTART}")


def cycle_repaired(share, a, b):
    """An upgrade corrects the drop-in of raftd 0.5.0 while the server keeps running."""
    before = a.sh(identify := "systemctl show -P InvocationID nfs-server srv-nfs.mount")
    a.sh(f"cd /usr/lib/raftd; python3 -c '{_WRITE_OLD_DROP_IN}'; systemctl daemon-reload")
    assert ordering_cycles(a, "nfs-server.service")
    a.sh("DPKG_MAINTSCRIPT_PACKAGE=raftd /var/lib/dpkg/info/raftd.postinst configure 0.5.0; sync")
    a.assert_no_ordering_cycle("nfs-server.service")
    share.await_writes()
    assert a.sh(identify) == before


def move(share, a, b):
    share.move(b)


def move_and_back(share, a, b):
    share.move(b)
    share.move(a)


def primary_dies(share, a, b):
    a.power_off()
    share.await_server(b)


def isolated_and_back(share, a, b):
    isolate_during_commit(a, b)
    share.await_server(b)
    share.await_writes()
    a.heal()
    share.roles()
    share.move(a)


def paused(share, a, b):
    a.pause()
    share.await_server(b)
    share.await_writes()
    a.cut("raft", "drbd")
    a.pause(is_paused=False)
    until(lambda: a.succeeds(_IS_RELEASED), "the disk has been released")


def frozen_shutdown(share, a, b):
    share.lab.ctl("--timeout 60 units hold nfs-server")
    isolate_during_commit(a, b)
    until(lambda: a.succeeds(_IS_FROZEN), "I/O is frozen")
    a.shut_down()
    share.lab.restore()
    share.lab.ctl("--timeout 60 units resume nfs-server")


def shutdown(share, a, b):
    a.shut_down()
    share.await_server(b)


def break_server(share, a, b, command):
    """Expect a failover. If `a` removes `b` from the queue (see `Lab.move_eventually`) and restarts
    the server itself, repeat the fault once."""
    count = "journalctl -b -u raftd-elect@nfs-server | grep 'its key was deleted' | wc -l"
    before = b.sh(count)
    a.sh(command)
    until(lambda: b.succeeds(IS_SERVER) or b.sh(count) != before, f"{b.name} serves")
    if not b.succeeds(IS_SERVER) and share.roles()[0] is a:
        note(f"  {b.name} responded too slowly for the failover")
        share.await_writes()
        a.sh(command)
    share.await_server(b)


def tracker_dies(share, a, b):
    break_server(share, a, b, "systemctl kill -s KILL nfsdcld")


def threads_stop(share, a, b):
    break_server(share, a, b, "rpc.nfsd 0")


FAULTS = (cycle_repaired, move, move_and_back, tracker_dies, primary_dies, isolated_and_back)
FAULTS += (paused, shutdown, frozen_shutdown, threads_stop)


def different_scopes(share, a, b):
    """A control: the clients lose their locks, and raftd reports the risk."""
    with edited(b, CONFIG, "s/example.com/example.org/"):
        share.lab.await_finding("replica-nfs", "differ in their scope")
        share.lab.move_eventually("nfs-server", b)
        until(lambda: any("obtained" in each for each in share.errors), "a lock is lost")
        note(f"  different scopes: {share.errors}")
        share.unmount()


def lose_through_permanent_address(share, a, b):
    """Return the writes that a client of `b`'s own address loses in a partition. The replica daemon
    is restarted while a stop of the server is blocked, and the port is not the default one."""
    with edited(b, CONFIG, "s/^host.*/port = 3049/"):
        share.lab.await_finding("replica-nfs", "listens on *")
        share.lab.move_eventually("nfs-server", b)
        share.mount({"own": f"-o port=3049 203.0.113.{b.number}"})
        b.sh("systemctl kill -s STOP raftd-replica@nfs")
        isolate_during_commit(b, a)
        share.await_server(a)
        b.sh(f"{_IS_FROZEN}; systemctl kill -s KILL raftd-replica@nfs")
        until(lambda: b.succeeds(_IS_RELEASED), "the disk has been released")
        lost = share.lost(a)
        note(f"  permanent address: lost {lost}, {share.errors or 'no errors'}")
        b.heal()
    return lost


def permanent_address(share, a, b):
    assert not lose_through_permanent_address(share, a, b)
    assert not share.errors
    share.forget_clients(a)


def unguarded(share, a, b):
    """A control: if raftd leaves the server's sockets open, an acknowledged write is lost."""
    with edited(b, "/usr/lib/raftd/raftd/ha/disk/release.py", "/nfs.silence/d"):
        assert lose_through_permanent_address(share, a, b)
    share.forget_clients(a)


def unelected(share, a, b):
    """A server outside any set is left alone until it exports the writer's disk. It then neither
    blocks a move nor stays down."""
    lab, identify = share.lab, "systemctl show -P InvocationID nfs-server"
    export = "exportfs -o rw,no_root_squash,no_subtree_check"
    lab.both("systemctl start nfs-server")
    before = a.sh(f"{export} '*:/opt'; {identify}")
    share.mount({"other": f"203.0.113.{a.number}"}, "/opt")
    connection = a.sh(peer := "ss -Htn sport = :2049 | grep -o '203.0.113.4:[0-9]*'")
    a.cut("raft", "drbd")
    until(lambda: a.succeeds("grep '100: .* ro:Secondary' /proc/drbd"), "the disk is released")
    share.await_writes()
    assert (a.sh(identify), a.sh(peer)) == (before, connection)
    share.unmount()
    a.heal()
    lab.settle()
    before = b.sh(f"{export},crossmnt '*:/srv'; {identify}")
    share.mount({"parent": f"203.0.113.{b.number}"}, "/srv/log")
    lab.await_finding("replica-nfs", "the export /srv must be")
    lab.ctl(f"--timeout 120 units move writer {a.name}")
    lab.await_write(a)
    assert not share.lost(a, "/srv/log")
    share.await_server(b)
    assert b.sh(identify) != before
    a.sh("rm /opt/other /srv/log/parent")
    share.unmount()


@scenario
def nfs(lab, a, b):
    with closing(Share(lab)) as share:
        share.boot()
        unelected(share, a, b)
        lab.both("systemctl disable --now raftd-elect@writer raftd-replica@log")  # To save time.
        share.set_up()
        share.roles()
        until(lambda: "replica-nfs" not in lab.findings(), "the recipe causes no finding")
        a.sh("systemctl is-active nfs-client.target")
        a.assert_no_ordering_cycle("nfs-server.service")
        share.mount(FLOATING)
        for fault in FAULTS:
            roles, since = share.roles(), time.monotonic()
            fault(share, *roles)
            share.verify(fault.__name__, since)
        assert "replica-nfs" not in lab.findings()
        lab.both(lambda each: each.assert_no_ordering_cycle("nfs-server.service"))
        for step in (different_scopes, permanent_address, unguarded):
            step(share, *share.roles())
        share.remove()
        lab.both("systemctl enable --now raftd-replica@log raftd-elect@writer; sync")
