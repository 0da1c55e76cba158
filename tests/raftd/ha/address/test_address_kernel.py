"""Floating addresses with the real kernel, in a network namespace of their own."""

import shutil
import subprocess
import sys

import pytest

from tests.support import syscalls
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.system
BEGINNING = """
import os, select, signal, socket, subprocess, sys, time
from contextlib import suppress
from ipaddress import ip_address
from raftd.ha.address import deadline, interface, kernel, main, neighbours, netlink
host = kernel.Kernel()
IP, NAME = ip_address("192.0.2.10"), "192.0.2.10/24"

def run_ip(*lines):
    return subprocess.check_output(["ip", "-batch", "-"], input="\\n".join(lines), text=True)

def plug(*addresses):
    run_ip("link add eth0 type veth peer name cable", "link set cable up", "link set eth0 up",
       *(f"address add {each} dev eth0" for each in addresses))
    until(lambda: host.link(host.index("eth0")).is_up)
    return host.index("eth0")

def has(ip=IP):
    return f" {ip}/" in run_ip("address")

def until(condition):
    end = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)

def keep(name=NAME, log=2):
    main.DIRECTORY = deadline.DIRECTORY = os.environ["RUN"]
    if not (pid := os.fork()):
        signal.alarm(45)  # if the test fails, strace waits for this process
        os.dup2(log, 2)
        os._exit(main.main(["keep", name]))
    until(lambda: has(name.split("/")[0]))
    return pid

def stop(pid):
    os.kill(pid, signal.SIGTERM)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
"""


@pytest.fixture(autouse=True)
def run_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("RUN", str(tmp_path))
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)


def printed(program, *before):
    if subprocess.run(["unshare", "--net", "true"], check=False).returncode:
        pytest.skip("needs the right to make network namespaces")
    namespaces = ["unshare", "--net", "--pid", "--kill-child"]  # no process outlives the test
    command = [*namespaces, *before, sys.executable, "-c", BEGINNING + program]
    return subprocess.check_output(command, text=True).split()


def test_an_advertisement_has_the_router_flag_only_if_the_interface_forwards():
    program = """
for value in "010":
    with open("/proc/sys/net/ipv6/conf/lo/forwarding", "w") as setting:
        setting.write(value)
    (told, _), _ = neighbours.icmp_packets(ip_address("2001:db8::10"), host.link(1))
    print(hex(told[4]))
"""
    assert printed(program) == ["0x20", "0xa0", "0x20"]


def test_on_a_kernel_without_marks_only_floating_addresses_are_removed():
    program = """
kernel._MADE_BY = 999  # an attribute that this kernel ignores, too
os.system("ip address add 192.0.2.1/24 dev lo")
for ip in ("192.0.2.10", "2001:db8::10"):
    host.add(ip_address(ip), 1, 32, 60)
print(len(host.addresses(4) + host.addresses(6)))
for name in ("192.0.2.10/24", "2001:db8::10/64", "192.0.2.1/24"):
    main.main(["remove", name])
print(*(each.ip for each in host.addresses(4) + host.addresses(6)))
"""
    assert printed(program, "setarch", "--uname-2.6") == ["3", "192.0.2.1"]


@pytest.mark.parametrize(("changes", "result"), [(60, ["False"]), (1000, ["failed", "True"])])
def test_an_interrupted_dump_is_repeated_and_never_means_that_the_address_is_gone(changes, result):
    program = f"""
index = plug()
others = [ip_address("10.0.0.0") + n for n in range(2500)]
for each in [*others[:2000], IP, *others[2000:]]:
    host.add(each, index, 32, 60)
batches = [others[:1900], *([each] for each in others[1900:])][:{changes}]

class Disturbed(kernel.socket.socket):
    def send(self, request):
        super().send(request)  # the kernel prepares the first part of a dump immediately
        if request[4] == kernel._GET_ADDRESS and batches:
            for each in batches.pop(0):
                host.remove(each, index, 32)

kernel.socket.socket = Disturbed
try:
    interface.withdraw(NAME)
except OSError:
    print("failed")
print(has())
"""
    assert printed(program) == result


def test_a_stop_needs_no_dump_and_survives_a_second_signal():
    program = """
def remove(*arguments, original=kernel.Kernel.remove):
    signal.raise_signal(signal.SIGTERM)
    original(*arguments)

kernel.Kernel.remove, main.withdraw = remove, lambda name: None
plug("192.0.2.1/24")
print(stop(keep()), has())
"""
    assert printed(program) == ["0", "False"]


def test_the_deadline_also_applies_to_what_a_killed_process_has_left():
    program = """
host.add(IP, plug("192.0.2.1/24"), 24, 60)
main.deadline = lambda name, end=main._now() + 1: end
pid = keep()
until(lambda: not has())
print(stop(pid))
"""
    assert printed(program) == ["0"]


def test_a_link_local_address_is_withdrawn_only_from_its_own_interface():
    program = """
for index in (plug(), host.index("cable")):
    host.add(ip_address("fe80::10"), index, 128, 60)
for name in ("invalid", "fe80::10/64/missing", "fe80::10/64/eth0"):
    interface.withdraw(name)
print(*(host.link(each.interface).name for each in host.addresses(6) if each.is_floating))
"""
    assert printed(program) == ["cable"]


@pytest.mark.parametrize(
    "removal", ["reset(); interface.withdraw(NAME)", "host.renew(IP, index, 24, 1)"]
)
def test_the_hosts_later_address_and_route_outlive_the_floating_address(removal):
    program = f"""
def reset():
    for name in ("all", "eth0"):
        with open("/proc/sys/net/ipv4/conf/%s/promote_secondaries" % name, "w") as setting:
            setting.write("0")

index = plug()
reset()
host.add(IP, index, 24, 60)
run_ip("address add 192.0.2.1/24 dev eth0", "route add default via 192.0.2.254")
{removal}
until(lambda: not has())
print(has("192.0.2.1"), "default" in run_ip("route"))
"""
    assert printed(program) == ["True", "True"]


@pytest.mark.parametrize("name", ["192.0.2.10/24", "2001:db8::10/64"])
def test_the_address_is_added_and_announced_on_a_recreated_interface(name):
    program = f"""
ip = interface.parse("{name}").ip
own = ("192.0.2.1/24", "2001:db8::1/64 nodad")
plug(*own)
pid = keep("{name}")
run_ip("link delete eth0")
listener = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
listener.settimeout(20)
mac = host.link(plug(*own)).mac
until(lambda: ip.packed in (packet := listener.recv(999)) and mac in packet[14:])
print(has(ip), stop(pid), has(ip))
"""
    assert printed(program) == ["True", "0", "False"]


@pytest.mark.parametrize("length", [15, 16, 127])
def test_an_interface_is_found_by_its_alternative_name(length):
    program = f"""
plug("192.0.2.1/24")
name = "n" * {length}
run_ip("link property add dev eth0 altname " + name)
print(host.index(name) == host.index("eth0"), host.index(name + "n"), flush=True)
print(stop(keep(NAME + "/" + name)), has())
"""
    assert printed(program) == ["True", "None", "0", "False"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("192.0.2.1/24", "192.0.2.1/24"),
        ("198.51.100.1/32", "198.51.100.1/32"),
        ("198.51.100.1/32", "192.0.2.1/24"),
    ],
)
def test_outgoing_connections_use_the_permanent_address_after_a_flush(before, after):
    program = f"""
def source(destination):
    with socket.socket(type=socket.SOCK_DGRAM) as connection:
        connection.connect((destination, 9))
        return connection.getsockname()[0]

plug("{before}")
pids = [keep("192.0.2.10/24/eth0"), keep("192.0.2.11/24/eth0")]
for pid in pids:
    os.kill(pid, signal.SIGSTOP)  # or ip would flush repeatedly
run_ip("address flush dev eth0")
for pid in pids:
    os.kill(pid, signal.SIGCONT)
until(lambda: has() and has("192.0.2.11"))
run_ip("route add 203.0.113.7 dev eth0 src 192.0.2.10", "address add {after} dev eth0",
    "route add default via 203.0.113.254 dev eth0 onlink")
until(lambda: source("203.0.113.1") == "{after}".split("/")[0])
until(lambda: len(host.addresses(4)) == 3)
print(source("203.0.113.7"), *map(stop, pids), len(host.addresses(4)))
"""
    assert printed(program) == ["192.0.2.10", "0", "0", "1"]


def test_a_removal_wakes_the_processes_of_addresses_but_a_renewal_does_not():
    program = """
run_ip("link set lo up")
for ip in (IP, ip_address("2001:db8::10")):
    host.add(ip, 1, 32, 60)
    changes = kernel.Changes()
    host.renew(ip, 1, 32, 50)
    print(len(select.select([changes], [], [], 0.1)[0]))
    host.remove(ip, 1, 32)
    print(len(select.select([changes], [], [], 20)[0]))
"""
    assert printed(program) == ["0", "1"] * 2


@pytest.mark.skipif(not shutil.which("strace"), reason="needs strace")
@pytest.mark.parametrize("name", ["192.0.2.10/24/eth0", "2001:db8::10/64"])
def test_the_deadline_is_kept_without_systemd_journald_or_a_disk(name, tmp_path):
    """An import would also appear in the trace, as an access to the disk."""
    program = f"""
def fill(receiver):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender, suppress(BlockingIOError):
        while True:
            sender.sendto(b"other", socket.MSG_DONTWAIT, receiver.getsockname())

def lease(seconds):
    with open("{tmp_path}/new", "w") as file:
        print(7, int((main._now() + seconds) * 1000), 2400, 0, file=file)
    os.rename(file.name, "{tmp_path}/{name.replace("/", "-")}.deadline")

systemd, journald, log = (socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) for _ in range(3))
for each in (systemd, journald):
    each.bind("")
    each.settimeout(20)
    fill(each)
log.connect(journald.getsockname())
os.environ["NOTIFY_SOCKET"] = "@" + systemd.getsockname()[1:].decode()
ip = interface.parse("{name}").ip
plug("192.0.2.1/24", "2001:db8::1/64 nodad")
lease(20)
pid = keep("{name}", log.fileno())
for seconds in (0, 20):
    lease(seconds)
    until(lambda: has(ip) == bool(seconds))
until(lambda: b"removed" in journald.recv(999))
until(lambda: b"READY=1" in systemd.recv(999, socket.MSG_PEEK) or not systemd.recv(999))
print(int(systemd.recv(999).split(b"USEC=")[1].split()[0]) < 24e6, stop(pid))
"""
    assert printed(program, *syscalls.strace(tmp_path / "trace")) == ["True", "0"]
    traces = [each.read_text() for each in tmp_path.glob("trace.*")]
    (trace,) = [each for each in traces if "mlockall(" in each]
    lines = trace[trace.index(".deadline") :].splitlines()
    assert syscalls.blocking(lines, [tmp_path]) == []


def test_the_program_starts_without_slow_modules():
    """Locking memory needs ctypes, which imports threading in Python 3.14."""
    program = "import sys, ctypes; old = {*sys.modules}; import raftd.ha.address.main"
    program += "; print(*sys.modules.keys() - old)"
    loaded = subprocess.check_output([sys.executable, "-Sc", program], cwd=REPOSITORY, text=True)
    assert not {"enum", "re", "socket", "threading", "typing"} & {*loaded.split()}


def test_a_new_socket_gets_large_dumps_without_a_message_that_selinux_does_not_know():
    program = """
index = plug()
for n in range(300):
    host.add(ip_address("10.0.0.0") + n, index, 32, 60)
servers = [socket.create_server(("", 0)) for _ in range(200)]
kinds, sizes = set(), []

class Recorded(kernel.socket.socket):
    def send(self, request):
        kinds.add(netlink._HEADER.unpack_from(request)[1])
        super().send(request)

    def recv(self, size):
        sizes.append(len(data := super().recv(size)))
        return data

kernel.socket.socket = Recorded
print(len(kernel.Kernel().addresses(4)), len([*kernel.Kernel(kernel.SOCKETS).listeners(4)]))
print(sum(size > 100 for size in sizes), min(kinds) >= 16)  # NLMSG_MIN_TYPE
"""
    assert printed(program) == ["300", "200", "2", "True"]
