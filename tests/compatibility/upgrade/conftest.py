"""The tests in live/ run earlier releases from git, so only `make test-upgrade` collects them.

CI omits those that are marked `long`: slow cases, and repetitions for further releases.
"""

collect_ignore = ["live"]
