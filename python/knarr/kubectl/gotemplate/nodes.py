"""The parts of a parsed Go template, and what they do.

An Operand has a value, and a Node writes text. `dot` is the value that `.` stands for.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from knarr.kits.text.gofmt import format_value, quoted
from knarr.kubectl.gotemplate.functions import FUNCTIONS, MISSING, FunctionError, is_true

#: Enough for a template that calls itself through three blocks for each level of the deepest object.
_RUNNING_DEPTH_MAX: Final = 2500


class Break(Exception):
    """Ends a `range` loop."""


class Continue(Exception):
    """Skips to the next item of a `range` loop."""


class Variables:
    """The variables in scope. An inner one hides an outer one of the same name."""

    def __init__(self, root: Any) -> None:
        self._names = ["$"]  # the innermost last
        self._values: dict[str, list[Any]] = {"$": [root]}

    def __len__(self) -> int:
        return len(self._names)

    def __contains__(self, name: str) -> bool:
        return bool(self._values.get(name))

    def __getitem__(self, name: str) -> Any:
        return self._values[name][-1]

    def __setitem__(self, name: str, value: Any) -> None:
        self._values[name][-1] = value

    def declare(self, name: str, value: Any = None) -> None:
        self._names.append(name)
        self._values.setdefault(name, []).append(value)

    def truncate(self, count: int) -> None:
        """End a scope: keep only the `count` outermost variables."""
        while len(self._names) > count:
            self._values[self._names.pop()].pop()


@dataclass(slots=True)
class ExecutionState:
    """The execution state of a template."""

    templates: Mapping[str, Sequence[Node]]
    allow_missing: bool
    variables: Variables
    out: list[str] = field(default_factory=list)
    depth: int = 0  # the blocks and templates that are running

    def run(self, nodes: Sequence[Node], dot: Any) -> None:
        """Run nodes in a scope of their own."""
        size = len(self.variables)
        self.depth += 1
        try:
            for node in nodes:
                node.run(self, dot)
        finally:  # A `break` or `continue` passes through.
            self.depth -= 1
        self.variables.truncate(size)

    def store(self, name: str, value: Any, *, assigns: bool) -> None:
        """Declare a variable. If `assigns` is set, change an existing variable instead."""
        if assigns:
            self.variables[name] = value
        else:
            self.variables.declare(name, value)


class Node(ABC):
    @abstractmethod
    def run(self, state: ExecutionState, dot: Any) -> None: ...


class Operand(ABC):
    """An expression that has a value."""

    at: int  # the offset in the template, for error messages
    text: str  # the expression's source

    @abstractmethod
    def value(self, state: ExecutionState, dot: Any) -> Any: ...

    def fail(self, why: str) -> ExecutionError:
        return ExecutionError(why, self.at, self.text)


class ExecutionError(Exception):
    """An error while the template ran."""

    def __init__(self, why: str, at: int, text: str) -> None:
        super().__init__(why)
        self.why, self.at, self.text = why, at, text


@dataclass(slots=True)
class Constant(Operand):
    constant: Any
    at: int
    text: str

    def value(self, state: ExecutionState, dot: Any) -> Any:
        return self.constant


@dataclass(slots=True)
class FieldAccess(Operand):
    """A field access: `.a.b`, `$x.a` or `(index .a 0).b`. Without a root, it starts at dot."""

    root: Operand | None
    names: Sequence[str]
    at: int
    text: str

    def value(self, state: ExecutionState, dot: Any) -> Any:
        found = dot if self.root is None else self.root.value(state, dot)
        for name in self.names:
            if found is MISSING:
                if not state.allow_missing:
                    raise self.fail(f"nil data; no entry for key {quoted(name)}")
            elif found is None:
                raise self.fail(f"nil pointer evaluating interface {{}}.{name}")
            elif not isinstance(found, dict):
                raise self.fail(f"can't evaluate field {name} in type interface {{}}")
            elif name not in found and not state.allow_missing:
                raise self.fail(f"map has no entry for key {quoted(name)}")
            else:
                found = found.get(name, MISSING)
        return found


@dataclass(slots=True)
class Variable(Operand):
    name: str
    at: int
    text: str

    def value(self, state: ExecutionState, dot: Any) -> Any:
        return state.variables[self.name]


@dataclass(slots=True)
class Call(Operand):
    """A function call, or a single operand without arguments."""

    function: Operand | str
    arguments: Sequence[Operand]
    at: int
    text: str

    def value(self, state: ExecutionState, dot: Any) -> Any:
        return self.call(state, dot, [])

    def call(self, state: ExecutionState, dot: Any, piped: Sequence[Any]) -> Any:
        """Evaluate the call. `piped` holds the previous command's value, which becomes the last argument."""
        if isinstance(self.function, Operand):
            if self.arguments or piped:
                raise self.fail(f"can't give argument to non-function {self.function.text}")
            return self.function.value(state, dot)
        if self.function in ("and", "or"):
            return self._short_circuit(state, dot, piped)
        arguments = [argument.value(state, dot) for argument in self.arguments]
        values = [None if value is MISSING else value for value in [*arguments, *piped]]
        try:
            return FUNCTIONS[self.function](*values)
        except FunctionError as error:
            raise self.fail(f"error calling {self.function}: {error}") from None
        except TypeError:
            raise self.fail(f"wrong number of args for {self.function}: got {len(values)}") from None

    def _short_circuit(self, state: ExecutionState, dot: Any, piped: Sequence[Any]) -> Any:
        """Evaluate `and` or `or`, stopping at the argument that decides the result."""
        value: Any = None
        for argument in self.arguments:
            value = argument.value(state, dot)
            if is_true(value) == (self.function == "or"):
                return value
        return piped[0] if piped else value


@dataclass(slots=True)
class Pipe(Operand):
    """A pipeline, such as `$x := .a | printf "%s"`."""

    commands: Sequence[Call]
    declared: Sequence[str]  # the variables that receive the value
    assigns: bool  # `=` instead of `:=`
    at: int
    text: str

    def value(self, state: ExecutionState, dot: Any) -> Any:
        piped: list[Any] = []
        for command in self.commands:
            piped = [command.call(state, dot, piped)]
        found = MISSING if piped[0] is None else piped[0]
        for name in self.declared:
            state.store(name, found, assigns=self.assigns)
        return found


@dataclass(slots=True)
class Text(Node):
    text: str

    def run(self, state: ExecutionState, dot: Any) -> None:
        state.out.append(self.text)


@dataclass(slots=True)
class Action(Node):
    pipe: Pipe

    def run(self, state: ExecutionState, dot: Any) -> None:
        value = self.pipe.value(state, dot)
        if not self.pipe.declared:
            state.out.append("<no value>" if value is MISSING else format_value(value))


@dataclass(slots=True)
class Branch(Node):
    """An `if` or `with` block."""

    pipe: Pipe
    body: Sequence[Node]
    otherwise: Sequence[Node]
    moves_dot: bool  # true for `with`, which sets dot to the pipeline's value

    def run(self, state: ExecutionState, dot: Any) -> None:
        size = len(state.variables)
        value = self.pipe.value(state, dot)
        if is_true(value):
            state.run(self.body, value if self.moves_dot else dot)
        else:
            state.run(self.otherwise, dot)
        state.variables.truncate(size)


@dataclass(slots=True)
class Range(Node):
    pipe: Pipe
    names: Sequence[str]  # the variables for the item, or for the index and the item
    body: Sequence[Node]
    otherwise: Sequence[Node]

    def run(self, state: ExecutionState, dot: Any) -> None:
        size = len(state.variables)
        pairs = self._keys_and_items(self.pipe.value(state, dot))
        for key, item in pairs:
            values = [item] if len(self.names) == 1 else [key, item]
            for name, each in zip(self.names, values, strict=False):
                state.store(name, each, assigns=self.pipe.assigns)
            try:
                state.run(self.body, item)
            except Continue:
                pass
            except Break:
                break
            finally:
                state.variables.truncate(size)
        if not pairs:
            state.run(self.otherwise, dot)

    def _keys_and_items(self, value: Any) -> list[tuple[Any, Any]]:
        match value:
            case dict():
                return [(key, value[key]) for key in sorted(value)]
            case list():
                return list(enumerate(value))
            case int() if not isinstance(value, bool):
                return [(each, each) for each in range(value)]
        if value is MISSING:
            return []
        raise self.pipe.fail(f"range can't iterate over {format_value(value)}")


@dataclass(slots=True)
class Jump(Node):
    """A `break` or `continue`."""

    error: type[Exception]

    def run(self, state: ExecutionState, dot: Any) -> None:
        raise self.error


@dataclass(slots=True)
class Include(Node):
    """A call of a named template: `{{template "name" .}}`."""

    name: str
    pipe: Pipe | None
    at: int
    text: str

    def run(self, state: ExecutionState, dot: Any) -> None:
        if self.name not in state.templates:
            raise ExecutionError(f"template {quoted(self.name)} not defined", self.at, self.text)
        if state.depth > _RUNNING_DEPTH_MAX:
            raise ExecutionError(f"exceeded maximum template depth ({_RUNNING_DEPTH_MAX})", self.at, self.text)
        value = self.pipe.value(state, dot) if self.pipe else MISSING
        outer, state.variables = state.variables, Variables(value)
        state.run(state.templates[self.name], value)
        state.variables = outer
