"""Measures stalls of the machine during the tests, and injects them.

A stall is a time in which no process runs although the clocks advance, as on a laptop that swaps or
in a virtual machine whose host is busy.

    __main__.py   runs a command and freezes all its processes now and then
    cgroups.py    finds the control group in which that command runs
    meter.py      measures stalls, and has a clock for trio that leaves them out
    retries.py    the pytest plugin that repeats a test once if it timed out during a stall
    timeouts.py   decides whether a failure is a timeout
"""
