"""A program for the previous release: `survivor.py MODULES LIBRARY NEW`.

It imports MODULES from the directory LIBRARY, and replaces that directory with NEW, as an upgrade
does. It then does everything with the files that a running process could still do: it executes each
import inside a function of the loaded modules, and prints the imported names.
"""

import ast
import sys
from importlib import import_module, invalidate_caches
from pathlib import Path

AT_STARTUP = {"cli", "completion", "options", "drop_in", "display", "Preflight"}
"""Imports in these modules, or of these modules, precede anything that a command waits for."""
IN_SHORT_COMMANDS = {"as_text", "existing", "failback", "pages", "Steps"}
"""Only `metrics`, `status`, `units show`, `kv range` and `kv delete` import these names."""
DISPATCHER = "raftd.ha.disk.main"
"""This module imports the code of one action, and then runs only that action."""


def late_imports(module):
    for function in ast.walk(ast.parse(Path(module.__file__).read_text())):
        for node in ast.walk(function) if isinstance(function, ast.FunctionDef) else ():
            if isinstance(node, ast.ImportFrom) and node.module.startswith("raft"):
                names = {module.__name__.rpartition(".")[2], *(each.name for each in node.names)}
                if not names & (AT_STARTUP | IN_SHORT_COMMANDS) and module.__name__ != DISPATCHER:
                    yield ast.unparse(node)


entry_points, library, new = sys.argv[1:]
sys.path.insert(0, library)
for entry_point in entry_points.split():
    import_module(entry_point)
loaded = [module for name, module in sys.modules.items() if name.startswith("raft")]
assert all(module.__file__.startswith(library) for module in loaded)
statements = {statement for module in loaded for statement in late_imports(module)}

Path(library).rename(f"{library}.old")
Path(new).rename(library)
invalidate_caches()

found = {}
exec("\n".join(sorted(statements)), {}, found)
if "lock_memory" in found:
    assert isinstance(found["lock_memory"](), str)
print(*found)
