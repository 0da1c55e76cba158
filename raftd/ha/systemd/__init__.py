"""Reads systemd's units and control groups.

properties     Reads properties with `systemctl show`.
unit           Describes a unit's state and dependencies, and converts unit names.
unit_set       Discovers the units that fail over together, and names their locks.
storage        Discovers the services that prepare a set's storage.
storage_graph  Follows the dependencies from a mount to the units that provide it.
devices        Tells the devices that a set needs from those that it creates.
processes      Finds and kills the processes of a unit.
local_data     Finds the data that a set's processes keep on this host.
services       Explains why a node's service is not running.
"""
