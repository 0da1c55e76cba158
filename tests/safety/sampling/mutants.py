"""Generates the mutants of a module. Each mutant has one small change inside a function.

It omits changes that every test would catch, such as the use of a variable before its assignment,
and changes that cannot matter, such as to log messages or to the order of plain assignments.
"""

import ast
import difflib
import itertools
from collections.abc import Iterator
from dataclasses import dataclass

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
JUMPS = (ast.Return, ast.Raise, ast.Break, ast.Continue)
LOG_CALLS = ("debug", "info", "warning", "error", "critical", "exception", "log", "_log")
OTHER_COMPARISON = {
    ast.Lt: ast.LtE,
    ast.LtE: ast.Lt,
    ast.Gt: ast.GtE,
    ast.GtE: ast.Gt,
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
}
OTHER_FUNCTION = {"min": "max", "max": "min", "any": "all", "all": "any"}


@dataclass(frozen=True)
class Mutant:
    file: str
    original: str
    """The text of the file."""
    function: str
    """The qualified name of the function or method that changes."""
    kind: str
    lines: range
    """A test can notice the change only if it executes one of these lines."""
    edits: tuple[tuple[ast.AST, str], ...]
    """The nodes to replace, in the order of the file, with their new texts."""

    def source(self) -> str:
        data = self.original.encode()
        for node, text in reversed(self.edits):
            start, end = _span(self.original, node)
            data = data[:start] + text.encode() + data[end:]
        return data.decode()

    def diff(self) -> str:
        """Return a patch for `git apply`."""
        old = self.original.splitlines(keepends=True)
        new = self.source().splitlines(keepends=True)
        return "".join(difflib.unified_diff(old, new, f"a/{self.file}", f"b/{self.file}"))


def mutants_of(file: str, source: str) -> Iterator[Mutant]:
    for name, function in _functions(ast.parse(source)):
        for node in _nodes(function):
            for kind, text in _replacements(node, function):
                target = node.test if kind in ("never", "always") else node
                yield Mutant(file, source, name, kind, _lines(target), ((target, text),))
            if function.name == "__init__":
                continue
            for first, second in _swappable(node):
                edits = ((first, _text(source, second)), (second, _text(source, first)))
                yield Mutant(file, source, name, "swap", _lines(first), edits)


def _functions(scope: ast.AST, prefix: str = "") -> Iterator[tuple[str, ast.AST]]:
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")
        elif isinstance(node, FUNCTIONS):
            yield prefix + node.name, node


def _nodes(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the node and its descendants, except for code that only checks or reports."""
    if isinstance(node, ast.Assert | ast.JoinedStr | ast.arguments) or _only_logs(node):
        return
    yield node
    decorators = getattr(node, "decorator_list", ())  # they have run before a mutant is injected
    for child in ast.iter_child_nodes(node):
        if child not in decorators:
            yield from _nodes(child)


def _only_logs(node: ast.AST) -> bool:
    match node:
        case ast.Expr(ast.Call(ast.Attribute(attr=name))):
            return name in LOG_CALLS
        case ast.If(body=body, orelse=orelse):
            return all(map(_only_logs, body + orelse))
    return False


def _replacements(node: ast.AST, function: ast.AST) -> Iterator[tuple[str, str]]:
    """Yield the kind and the new text of each mutation of the node, or of its condition."""
    if _is_deletable(node, function):
        yield "delete", "pass"
    match node:
        case ast.If() | ast.IfExp():
            yield "never", "False"
            yield "always", "True"
        case ast.BoolOp(operator, operands):
            for omitted in operands:
                others = [operand for operand in operands if operand is not omitted]
                yield "operand", f"({ast.unparse(ast.BoolOp(operator, others))})"
        case ast.Compare(left, [operator], right) if type(operator) in OTHER_COMPARISON:
            other = ast.Compare(left, [OTHER_COMPARISON[type(operator)]()], right)
            yield "comparison", ast.unparse(other)
        case ast.Name(name) if name in OTHER_FUNCTION:
            yield "function", OTHER_FUNCTION[name]
        case ast.Constant(bool(value)):
            yield "flip", str(not value)
        case ast.keyword(name, ast.Name("stale")):
            yield "flip", f"{name}=not stale"


def _is_deletable(node: ast.AST, function: ast.AST) -> bool:
    match node:
        case ast.Expr(value):
            return isinstance(value, ast.Call | ast.Await)
        case ast.Assign([ast.Name(name)]):
            earlier = (other for other in ast.walk(function) if _is_before(other, node))
            return any(isinstance(other, ast.Name) and other.id == name for other in earlier)
        case ast.Assign([ast.Attribute() | ast.Subscript()]):
            return function.name != "__init__"
    return isinstance(node, ast.AugAssign | ast.Delete | ast.Raise | ast.Break | ast.Continue)


def _is_before(node: ast.AST, statement: ast.stmt) -> bool:
    return getattr(node, "lineno", statement.lineno) < statement.lineno


def _swappable(node: ast.AST) -> Iterator[tuple[ast.stmt, ast.stmt]]:
    """Yield the neighbors in the node's blocks whose order could matter."""
    for field in ("body", "orelse", "finalbody"):
        block = getattr(node, field, None)
        if not isinstance(block, list):
            continue
        for pair in itertools.pairwise(block):
            first, second = pair
            if not all(map(_is_movable, pair)) or not any(map(_has_effect, pair)):
                continue
            is_dependent = _names(first, ast.Store) & _names(second, ast.Load)
            if any(map(_has_call, pair)) and not is_dependent:
                yield first, second


def _is_movable(statement: ast.stmt) -> bool:
    if isinstance(statement, (*JUMPS, *FUNCTIONS, ast.Assert)) or _only_logs(statement):
        return False
    return _has_call(statement) or any(isinstance(n, ast.Attribute) for n in ast.walk(statement))


def _has_effect(statement: ast.stmt) -> bool:
    """Return whether the statement waits, changes an object, or ignores the result of a call."""
    for node in _nodes(statement):
        match node:
            case ast.Await() | ast.Expr(ast.Call()):
                return True
            case ast.Attribute(ctx=ast.Store()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                return True
    return False


def _has_call(statement: ast.stmt) -> bool:
    return any(isinstance(node, ast.Call) for node in ast.walk(statement))


def _names(statement: ast.stmt, context: type) -> set[str]:
    names = (node for node in ast.walk(statement) if isinstance(node, ast.Name))
    return {name.id for name in names if isinstance(name.ctx, context)}


def _lines(node: ast.AST) -> range:
    return range(node.lineno, node.end_lineno + 1)


def _span(source: str, node: ast.AST) -> tuple[int, int]:
    """Return the offsets of the node's start and end. ast counts columns in bytes."""
    lines = source.encode().splitlines(keepends=True)
    start = sum(map(len, lines[: node.lineno - 1])) + node.col_offset
    end = sum(map(len, lines[: node.end_lineno - 1])) + node.end_col_offset
    return start, end


def _text(source: str, node: ast.AST) -> str:
    start, end = _span(source, node)
    return source.encode()[start:end].decode()
