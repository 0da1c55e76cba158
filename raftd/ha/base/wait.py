"""`Wait`: the callback through which the agent keeps its deadline during a slow operation."""

from collections.abc import Callable

Wait = Callable[[], None]
"""A function that takes a `Wait` calls it repeatedly instead of blocking. Each call may:

* sleep for up to 0.25 s, renew the lease, and feed systemd's watchdog;
* run the health check and the notify command, and make calls to the node;
* close the start guard and kill the set (`Agent.wait`);
* raise `Interrupt` to end the agent's current state (`HolderStates._tick`).

The function must therefore clean up in `finally`, keep its fields consistent at each call, and not
rely on what it knew about the lease or the set's processes before the call."""
