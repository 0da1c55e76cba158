"""Watchdog fencing: the watchdog daemon, which the service raftd-fence@DEVICE runs.

`main` runs the `feeder`, which feeds the `device` only while all fenced sets of this host have time
left. The agents publish their deadlines in `files`, and `drivers` finds the device. A new process
has only seconds to replace a killed one, so it imports only a few modules of the standard library.
"""
