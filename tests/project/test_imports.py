"""Rules for modules that the contracts in pyproject.toml cannot express."""

import ast
import re
from graphlib import TopologicalSorter

import grimp

from tests.support.paths import REPOSITORY


def test_there_is_no_import_cycle_even_for_types():
    graph = grimp.build_graph("raftd", "raftctl", cache_dir=None)
    imports = {each: graph.find_modules_directly_imported_by(each) for each in graph.modules}
    assert set(TopologicalSorter(imports).static_order()) == graph.modules


def test_importing_a_package_loads_none_of_its_modules():
    """Each program then pays only for the modules that it uses."""
    for folder in ("raftctl", "raftd/api", "raftd/ha"):
        for file in (REPOSITORY / folder).rglob("__init__.py"):
            assert [type(each) for each in ast.parse(file.read_text()).body] == [ast.Expr], file


def test_the_raft_algorithm_is_synchronous():
    """It cannot take a lock either, because a contract forbids the modules that have locks."""
    files = list((REPOSITORY / "raftd/raft").rglob("*.py"))
    assert files
    for file in files:
        assert ast.AsyncFunctionDef not in map(type, ast.walk(ast.parse(file.read_text()))), file


def test_a_running_daemon_imports_no_further_modules() -> None:
    """An upgrade replaces the files of running daemons, so a late import would mix two versions.

    Only the command line may import late, before it starts a daemon.
    """
    late = re.compile(
        r"^[ \t]+((?:import|from) (?:raftd|trio|pynng|msgspec)\b[^#\n]*[^#\s])", re.MULTILINE
    )
    at_start = {"daemon/run.py", "daemon/formats.py", "ha/disk/main.py", "ha/fence/main.py"}
    at_start |= {"ha/agent/main.py", "__main__.py"}
    for file in (REPOSITORY / "raftd").rglob("*.py"):
        name = str(file.relative_to(REPOSITORY / "raftd"))
        if file.parent.name not in {"cli", "setup", "offline"} and name not in at_start:
            text, *for_types = file.read_text().split("if TYPE_CHECKING:")
            text += "".join(each.partition("\n\n")[2] for each in for_types)
            assert late.findall(text) == [], file


def test_no_module_imports_a_test_module():
    """Code that several tests share belongs in a support module.

    The test searches the text, so it also finds the imports of scripts that are kept in strings.
    """
    dotted_name = re.compile(r"\btests(?:\.\w+)*\.test_\w+")
    from_package = re.compile(r"from tests[\w.]* import (?:\([^)]*|[^#\n]*)\btest_\w+")
    imports = []
    for file in sorted((REPOSITORY / "tests").rglob("*.py")):
        source = file.read_text()
        matches = dotted_name.findall(source) + from_package.findall(source)
        imports += [f"{file.relative_to(REPOSITORY)}: {match}" for match in matches]
    assert not imports, "\n".join(imports)


def test_deferred_imports_of_test_code_name_what_exists():
    """An import inside a function fails only when it runs, and mypy does not check the tests."""
    deferred = re.compile(r"^ +from (tests[\w.]*) import (\w+(?:, \w+)*)", re.MULTILINE)
    imports = set()
    for file in (REPOSITORY / "tests").rglob("*.py"):
        imports.update(deferred.findall(file.read_text()))
    assert imports
    for module, names in sorted(imports):
        for name in names.split(", "):
            # Like the import statement, this also loads a submodule of that name.
            imported = __import__(module, fromlist=[name])
            assert hasattr(imported, name), f"{module} has no {name}"
