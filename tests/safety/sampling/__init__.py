"""Measures how many bugs the quick tests catch, with mutations that nobody has chosen.

modules    lists the modules in which a bug can lose data or run a set on two hosts
mutants    generates all mutants of a module
covering   finds the quick tests that execute a line
trials     runs these tests with one mutant
__main__   `make test-mutants`, which tries a random sample of the mutants

mutmut and cosmic-ray neither delete nor swap statements, so they cannot test rules about order.
"""
