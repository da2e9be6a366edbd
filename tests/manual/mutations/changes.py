"""Lists the small changes that can be made to the functions of a Python file."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

OPPOSITES = {
    ast.Eq: ast.NotEq,
    ast.Lt: ast.GtE,
    ast.Gt: ast.LtE,
    ast.In: ast.NotIn,
    ast.Is: ast.IsNot,
}
OPPOSITES |= {second: first for first, second in OPPOSITES.items()}
SWAPPED_FUNCTIONS = {"min": "max", "max": "min", "any": "all", "all": "any"}
EXITS = (ast.Return, ast.Raise, ast.Continue, ast.Break)
LOG_CALL = re.compile(r"\w*log(ger)?\.(debug|info|warning|error|exception|log)$", re.I)


@dataclass(frozen=True)
class Mutation:
    path: Path
    kind: str
    node: ast.expr | ast.stmt
    replacement: str

    @property
    def lines(self) -> range:
        return range(self.node.lineno, self.node.end_lineno + 1)

    def mutated_source(self) -> bytes:
        lines = self.path.read_bytes().splitlines(keepends=True)
        start = sum(map(len, lines[: self.node.lineno - 1])) + self.node.col_offset
        end = sum(map(len, lines[: self.node.end_lineno - 1])) + self.node.end_col_offset
        source = b"".join(lines)
        return source[:start] + self.replacement.encode() + source[end:]

    def __str__(self) -> str:
        return f"{self.path}:{self.node.lineno}: {self.kind}: {ast.unparse(self.node)[:90]} -> {self.replacement[:90]}"


def mutations(path: Path) -> list[Mutation]:
    nodes = _nodes_in_functions(ast.parse(path.read_bytes()), in_function=False)
    return [Mutation(path, *change) for node in nodes for change in _changes(node)]


def _nodes_in_functions(node: ast.AST, in_function: bool) -> Iterator[ast.AST]:
    """Leaves out assertions, and f-strings, which are mostly messages."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Assert | ast.JoinedStr):
            continue
        if in_function:
            yield child
        yield from _nodes_in_functions(child, in_function or isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef))


def _changes(node: ast.AST) -> Iterator[tuple[str, ast.expr | ast.stmt, str]]:
    match node:
        case ast.Compare(left, [operator], [right]):
            flipped = ast.Compare(left, [OPPOSITES[type(operator)]()], [right])
            yield "flipped comparison", node, f"({ast.unparse(flipped)})"
        case ast.BoolOp(operator, values) if not _gives_a_default(node):
            for dropped in values:
                rest = ast.BoolOp(operator, [value for value in values if value is not dropped])
                yield "dropped condition", node, f"({ast.unparse(rest)})"
        case ast.If(test, body, []) if isinstance(body[-1], EXITS):
            yield "dropped guard", test, "(False)"
        case ast.Expr(ast.Call(function) | ast.Await(ast.Call(function))) if not LOG_CALL.search(ast.unparse(function)):
            yield "dropped call", node, "pass"
        case ast.Call(ast.Name(name) as function) if name in SWAPPED_FUNCTIONS:
            yield "swapped function", function, SWAPPED_FUNCTIONS[name]


def _gives_a_default(node: ast.BoolOp) -> bool:
    """`labels or {}` is a value with its default, not two conditions."""
    return isinstance(node.op, ast.Or) and isinstance(node.values[-1], ast.Constant | ast.Dict | ast.List | ast.Tuple)
