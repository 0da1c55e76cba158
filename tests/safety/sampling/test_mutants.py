"""The generator produces the intended mutants, and the list of modules is current."""

import runpy
from textwrap import dedent

from tests.safety.sampling.modules import MODULES
from tests.safety.sampling.mutants import mutants_of
from tests.safety.sampling.trials import inject
from tests.support.paths import REPOSITORY


def bodies(body, kind):
    """Return the mutants of a function with this body, each as a list of unindented lines."""
    lines = dedent(body).strip().splitlines()
    source = "def function():\n" + "".join(f"    {line}\n" for line in lines)
    sources = [m.source() for m in mutants_of("module.py", source) if m.kind == kind]
    for mutated in sources:
        compile(mutated, "module.py", "exec")
    return [[line.strip() for line in mutated.splitlines()[1:]] for mutated in sources]


def test_neighbors_are_swapped_unless_one_needs_the_result_of_the_other():
    body = """
        if must_end:
            publish("größe")
        deadlines = read()
        feed(deadlines)
    """
    swapped = ["deadlines = read()", "if must_end:", 'publish("größe")', "feed(deadlines)"]
    assert bodies(body, "swap") == [swapped]


def test_effects_are_deleted_but_definitions_and_log_messages_are_not():
    body = """
        file = open_file()
        log.info("syncing")
        file.sync()
    """
    assert bodies(body, "delete") == [["file = open_file()", 'log.info("syncing")', "pass"]]


def test_conditions_and_arguments_are_changed():
    body = """
        if term < own and is_voter:
            return read(stale=False)
    """
    conditions = [
        lines[0]
        for kind in ("never", "always", "operand", "comparison")
        for lines in bodies(body, kind)
    ]
    assert conditions == [
        "if False:",
        "if True:",
        "if (is_voter):",
        "if (term < own):",
        "if term <= own and is_voter:",
    ]
    assert [lines[1] for lines in bodies(body, "flip")] == ["return read(stale=True)"]


def test_an_injected_mutant_changes_a_decorated_method_that_is_already_in_use(tmp_path):
    source = "class Log:\n    @property\n    def is_synced(self):\n        return True\n"
    file = tmp_path / "log.py"
    file.write_text(source)
    log = runpy.run_path(str(file))["Log"]()
    (mutant,) = mutants_of(str(file), source)
    inject(mutant, [type(log).is_synced.fget])
    assert log.is_synced is False


def test_each_listed_module_exists():
    assert [file for file in MODULES if not (REPOSITORY / file).is_file()] == []
