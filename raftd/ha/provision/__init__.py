"""Sets up, changes and undoes failover on this host: `raftctl units add`, `set` and `remove`.

request       Parses what the administrator asks for.
existing      Reads the present setup, as a request or as a command line.
visible       Finds the settings that a user other than root may see.
plan          Validates the request against this host's units, and lists the changes.
dependencies  Decides which dependencies the units of the set need.
ordering      Omits the dependencies that would create an ordering cycle.
conflicts     Validates the plan against the cluster and the network.
effects       Finds what the plan would drop, stop or endanger.
trials        Runs the plan's health check and preflight command once.
adding        Applies the plan, and waits for the agent.
removing      Takes a set off this host.
mounters      Finds the units that would mount a removed set's disk.
script        Prints the whole setup as a shell script: `raftctl setup`.
own_files     Writes files, and tells them from those of an administrator.
directives    Parses and formats the lines of the generated unit files.

The commands validate before they change anything. Their steps are ordered so that the set is
guarded after each one, and so that repeating an interrupted command completes it.
"""
