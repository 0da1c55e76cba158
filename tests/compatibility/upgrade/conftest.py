"""The tests in live/ run earlier releases from git, so only `make test-upgrade` collects them."""

collect_ignore = ["live"]
