"""A program for any release: `survivor.py MODULES LIBRARY NEW`.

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


def use(imported):
    """Call what was imported, with arguments that change nothing."""
    if "main" in imported:
        assert imported["main"](["remove", "no address"]) == 0
    if "problem_with" in imported:
        assert isinstance(imported["problem_with"]("192.0.2.10/24/none"), str)
    if toml_file := imported.get("toml_file"):
        Path("app.toml").write_text("fence = true")
        assert toml_file.decode(toml_file.read("app.toml")) == {"fence": True}
    if "services" in imported:
        what, _ = imported["services"].finding("node1")
        assert "raftd@node1 is stopped" in what
    if "Keys" in imported:
        assert imported["Keys"](b"app/", limit=1).next_call().method.endswith("Range")
    if "child" in imported:
        assert imported["child"].run(["sh", "-c", "exit 3"]) == 3
    if "lock_memory" in imported:
        assert isinstance(imported["lock_memory"](), str)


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
use(found)
for module in loaded:  # An agent calls these methods when it rediscovers its set.
    for method in ("unregistered_agents", "runs_earlier_release"):
        if hasattr(getattr(module, "Files", None), method):
            assert not getattr(module.Files("app.service", str(Path.cwd())), method)()
print(*found)
