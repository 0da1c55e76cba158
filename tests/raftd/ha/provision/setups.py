"""Builds the requests of `raftctl units add` and `set`, and applies them to a fake host."""

import pytest

from raftd.ha.local.files import Files
from raftd.ha.provision import effects, existing, plan, request
from raftd.ha.systemd.unit import ip_of
from tests.raftd.ha.unit_graph import APP, graph

DISK = "raftd-disk@shop.service"
MOUNT = "srv-shop.mount"
PART = "app@main.service"
WRAPPER = (f"{MOUNT} pulls {DISK}", f"{APP} pulls {PART}", f"{PART} part_of {APP}")
"""The facts for `graph` about a service that starts one instance, and about a replicated disk."""


def ask(words, *, interface=None, name=None, **options):
    """Return the request of `raftctl units add` with these arguments."""
    asked = request.for_units(words.split(), [], interface, name)
    return request.with_settings(asked, options)


def change(added=(), removed=(), **options):
    """Return the request of `raftctl units set app` with these options."""
    found = existing.changed("app", request.address_units(added, None), removed)
    return request.with_settings(found, options)


@pytest.fixture(autouse=True)
def elected(own):
    """Register an agent for app, in each test of a module that imports this fixture."""
    own.pending.parent.mkdir(parents=True)
    Files(APP).register()


def running(own, *more):
    """Return the units of a host that runs app with the addresses in its drop-in."""
    addresses = own.listed(own.drop_in(APP))
    active = [f"{each} is active" for each in (APP, plan.agent_unit(APP), *addresses)]
    return graph(*active, *(f"{APP} pulls {each}" for each in addresses), *more)


def apply(own, asked):
    """Write the files of a request. Return its plan, and the IP addresses that it stops."""
    made = plan.make(asked, units := running(own))
    for path, body in made.writes.items():
        own.write(path, body)
    for path in made.deletes:
        own.delete(path)
    Files(APP).save(made.members, {})
    return made, [ip_of(each) for each in effects.stopped(made, units, is_standby=False)]
