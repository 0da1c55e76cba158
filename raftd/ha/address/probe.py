"""`owners`: finds other devices that use an address, without announcing it."""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import ExitStack, closing

from raftd.ha.address.interface import Place
from raftd.ha.address.kernel import Kernel
from raftd.ha.address.neighbours import Neighbours

_PROBES, _GAP_S = 3, 0.2


def owners(places: Collection[Place]) -> dict[Place, bytes]:
    """Return a MAC address for each address that another device responds to. Raises OSError.

    All addresses are probed at the same time, within a second."""
    found: dict[Place, bytes] = {}
    with closing(Kernel()) as kernel, ExitStack() as stack:
        own, probes = kernel.macs(), []
        for place in places:
            if (link := kernel.link(place.interface)) is not None:
                neighbours = stack.enter_context(closing(Neighbours(place.ip)))
                neighbours.attach(link)
                probes.append((place, link, neighbours))
        for _ in range(_PROBES if probes else 0):
            for _, link, neighbours in probes:
                neighbours.probe(link)
            time.sleep(_GAP_S)
            for place, _, neighbours in probes:
                if macs := neighbours.owners() - own:
                    found[place] = min(macs)
    return found
