"""The tests in live/ run earlier releases from git, so only `make test-upgrade` collects them.

CI omits those that are marked `long`: slow cases that it runs for another release.
"""

collect_ignore = ["live"]
