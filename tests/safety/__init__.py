"""The safety rules of raftd, each with one short test and one mutation that the test must catch.

*.toml        the rules, with one file for each subject
rules         reads these files
marker        selects their tests for `make test`
test_rules    checks that the rules match ARCHITECTURE.md, the tests and the source
__main__      `make test-mutations`, which tries each mutation in a copy of the source tree
trial         runs one test in that copy, and examines its failure
sampling      `make test-mutants`, which tries a random sample of mechanical mutations
"""
