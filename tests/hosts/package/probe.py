"""`Probe`: a client of floating addresses on `Hosts`, which also sees which hosts have them.

The client pings each address every 20 ms. The holders come from the kernel's notifications, which
arrive in one queue for all hosts. The probe therefore misses no removal and no overlap, however
short it is and however busy the machine is. All times are those of `time.monotonic`.
"""

import itertools
import re
import select
import socket
import struct
import subprocess
import threading
import time
from contextlib import suppress
from typing import NamedTuple

from tests.hosts.package.machine import DEADLINE_S, Failed

ADDRESS = "192.0.2.10"
PAUSE_S = 0.02
_LATE_PINGS = 25
"""A response that comes this many pings late ends a gap, even if no ping was lost. The client's
kernel queues the pings while its ARP requests are unanswered."""
_ECHO = struct.Struct("!BBHI")
"""An ICMP echo message: type, code, checksum, and a counter as its identifier and sequence."""
_REQUEST, _REPLY = 8, 0
_PORT = re.compile(r"(Deleted )?\d+: vb-(\w+)@.* qdisc (?:.* link-netnsid (\d+))?")
"""A host's interface on the bridge. Lines without a qdisc are about the bridge's port."""
_ADDRESS = re.compile(r"\[nsid (\d+)\](Deleted )?\d+: \S+ +inet ([\d.]+)")


class Turn(NamedTuple):
    """From `time` on, the hosts `holders` have the address."""

    time: float
    holders: frozenset[str]


class Report(NamedTuple):
    """What has happened to some addresses during a period."""

    gap_s: float
    """The longest time in which the client lost its pings to an address."""
    moves: int
    """How often an address was added to another host than its previous one."""
    removals: int
    """How often an address was removed from a host, whether it moved or not."""
    doubles: int
    """How often an address was added to a host while another host had it."""
    double_s: float
    """The longest of these overlaps."""

    @property
    def is_disturbed(self):
        return bool(self.gap_s or self.moves or self.removals)


class Probe:
    """Observes until the end of its `with` block. Enter it before any host has the addresses."""

    def __init__(self, hosts, addresses=(ADDRESS,)):
        self.turns = {each: [Turn(time.monotonic(), frozenset())] for each in addresses}
        self._gaps = {each: [] for each in addresses}
        """The times of the responses before and after each series of lost pings."""
        self._responses = dict.fromkeys(addresses, (0, 0.0))
        """The counter and the time of the latest response."""
        self._nodes = {}
        """The node for each ID of a network namespace. A host gets a new one when it boots."""
        self._hosts = hosts
        self._is_over = threading.Event()
        self._threads = [threading.Thread(target=each) for each in (self._ping, self._watch)]

    def __enter__(self):
        self._hosts.add_client()
        ip = ("ip", "-netns", self._hosts.network, "-oneline")
        for line in subprocess.check_output([*ip, "link"], text=True).splitlines():
            self._note(line)
        monitor = [*ip, "monitor", "link", "address", "all-nsid"]
        self._monitor = subprocess.Popen(monitor, stdout=subprocess.PIPE, text=True)
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._is_over.set()
        with self._monitor:
            self._monitor.terminate()
            for thread in self._threads:
                thread.join()

    def holders(self, address=ADDRESS):
        return self.turns[address][-1].holders

    def holder(self, address=ADDRESS, stable_s=0.5):
        """Wait until one host has had the address for `stable_s` and responds, and return it."""
        start = time.monotonic()
        while (now := time.monotonic()) < start + DEADLINE_S:
            since, holders = self.turns[address][-1]
            if len(holders) == 1 and now > since + stable_s and self._responses[address][1] > start:
                return min(holders)
            time.sleep(PAUSE_S)
        raise Failed(f"{address} does not stay on one host: {self.turns[address][-9:]}")

    def wait_for_takeover(self, address, node):
        """Wait until the address responds after another host than `node` has added it."""
        end = time.monotonic() + DEADLINE_S
        while True:
            since, holders = self.turns[address][-1]
            if holders - {node} and self._responses[address][1] > since:
                return
            if time.monotonic() > end:
                raise Failed(f"no host takes {address} over from {node}")
            time.sleep(PAUSE_S)

    def gaps(self, address, since):
        """Return the start and the end of each gap in the responses that ended after `since`."""
        return [(start, end) for start, end in self._gaps[address] if end > since]

    def report(self, addresses, since):
        """Summarize the time from `since` until now. A gap counts only after it has ended."""
        if self._monitor.poll() is not None:
            raise Failed("`ip monitor` has exited, so the holders are unknown")
        gaps = [end - start for each in addresses for start, end in self.gaps(each, since)]
        moves, removals, overlaps = 0, 0, []
        for address in addresses:
            turns = [*self.turns[address], Turn(time.monotonic(), self.holders(address))]
            previous = frozenset()
            for before, turn, after in zip(turns, turns[1:], turns[2:], strict=False):
                added = turn.holders - before.holders
                if turn.time > since:
                    moves += bool(added and previous and added != previous)
                    removals += not added
                    if added and before.holders:
                        overlaps.append(after.time - turn.time)
                previous = added or (turn.holders if len(turn.holders) == 1 else previous)
        longest = max(overlaps, default=0)
        return Report(max(gaps, default=0), moves, removals, len(overlaps), longest)

    def _ping(self):
        self._hosts.become_client()
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as icmp:
            icmp.setblocking(False)
            for counter in itertools.count(1):
                checksum = -((_REQUEST << 8) + counter) % 0xFFFF
                for address in self.turns:
                    with suppress(OSError):  # The address is unreachable.
                        icmp.sendto(_ECHO.pack(_REQUEST, 0, checksum, counter), (address, 0))
                end = time.monotonic() + PAUSE_S
                while select.select([icmp], [], [], max(0, end - time.monotonic()))[0]:
                    self._receive(counter, *icmp.recvfrom(100))
                if self._is_over.is_set():
                    return

    def _receive(self, sent_counter, packet, sender):
        address, now = sender[0], time.monotonic()
        kind, _, _, counter = _ECHO.unpack_from(packet, (packet[0] & 0xF) * 4)
        if kind == _REPLY and address in self._responses:
            last_counter, last_time = self._responses[address]
            is_late = sent_counter > counter + _LATE_PINGS and now > last_time + PAUSE_S
            if last_counter and (counter > last_counter + 1 or is_late):
                self._gaps[address].append((last_time, now))
            self._responses[address] = max(counter, last_counter), now

    def _watch(self):
        for line in self._monitor.stdout:
            self._note(line)

    def _note(self, line):
        if found := _PORT.search(line):
            is_deleted, node, namespace = found.groups()
            if is_deleted:  # The host is off.
                for address in self.turns:
                    self._turn(address, self.holders(address) - {node})
            elif namespace:
                self._nodes[namespace] = node
        elif (found := _ADDRESS.search(line)) and found[3] in self.turns:
            namespace, is_deleted, address = found.groups()
            holders, node = self.holders(address), {self._nodes[namespace]}
            self._turn(address, holders - node if is_deleted else holders | node)

    def _turn(self, address, holders):
        if holders != self.holders(address):
            self.turns[address].append(Turn(time.monotonic(), holders))
