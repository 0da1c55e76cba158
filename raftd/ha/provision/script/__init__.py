"""Describes this host's whole setup as a shell script for another host: `raftctl setup`.

model       The parts of a setup.
reading     Reads the sets, the jobs, and raftd's timers and watchdog daemon.
jobs        Finds the jobs, and the commands that install them.
unit_files  Finds the administrator's files for a unit, and what the unit needs.
needs       Finds the programs in a command, and their packages.
identity    Finds this host's own names and addresses in a text.
writing     Formats a setup as a script.
runtime     The shell functions of that script.
queries     Answers the script's questions about the host on which it runs.

Equal hosts must yield equal bytes. Nothing may therefore depend on a host's name, on the order in
which it was set up, or on which of its sets are running.
"""
