"""Reads the TOML files of this folder. `RULES` has each table under the name FILE/TABLE."""

from pathlib import Path

import msgspec


class Rule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A rule, its test, and a mutation. The mutation is either an edit or `simulation`."""

    rule: str
    """One sentence. In invariants.toml, this is a quotation from one item in ARCHITECTURE.md."""
    test: str
    """The pytest id of one deterministic test case, which `make test` then runs."""
    file: str = ""
    old: str = ""
    """A text that occurs exactly once in `file`. The mutation replaces it with `new`."""
    new: str = ""
    simulation: str = ""
    """The name of a mutation in tests/simulation."""

    def mutated_source(self, root: Path) -> str:
        """Return the text of `file` with the mutation applied."""
        source = (root / self.file).read_text()
        assert source.count(self.old) == 1, (
            f"{self.file} must contain {self.old!r} exactly once: update the mutation in"
            " tests/safety, and verify it with `make test-mutations ONLY=NAME`"
        )
        return source.replace(self.old, self.new)


RULES = {
    f"{path.stem}/{name}": rule
    for path in sorted(Path(__file__).parent.glob("*.toml"))
    for name, rule in msgspec.toml.decode(path.read_bytes(), type=dict[str, Rule]).items()
}
TESTS = frozenset(rule.test for rule in RULES.values())
