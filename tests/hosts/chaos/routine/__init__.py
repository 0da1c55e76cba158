"""The chaos test with `--routine`: an administrator's routine work on healthy hosts.

setups       the sets, and a model of what each host has been told to run
properties   what must hold
lab          runs one command at a time, and checks the properties
tasks        the seeded sequence of commands
"""
