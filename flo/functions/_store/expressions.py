"""Filters in CEL, the Common Expression Language, such as `event.data.priority > 5`.

Google's cel-cpp evaluates them, with RE2 for `matches`. A filter over a limit is refused if its
text shows that, and otherwise does not hold. Only the fields that it names count for the limits.
"""

import re
from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

from flo.exceptions import FloError, ValidationError
from flo.functions._store.expression_costs import TEXT_BYTES, Node, Path, Size, cost_of, tree_of

if TYPE_CHECKING:
    from cel_expr_python.cel import Expression

LENGTH_MAX = 4096
NESTING_MAX = 32
"""Of an expression. The library enforces it."""
VALUES_MAX = 100_000
DEPTH_MAX = 64
"""Of the values that a filter reads."""
COST_MAX = 1_000_000
"""In the units of `expression_costs`."""

_TYPES = frozenset(
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "type", "uint"]
)
_MISTAKE = re.compile(r"<input>:(\d+):(\d+): (.*)")
_UNREADABLE = re.compile("[\0\ud800-\udfff]")
"""The library would end a text at a NUL, and refuses half of a surrogate pair."""


class MissingLibraryError(FloError):
    """This process can neither check nor evaluate a filter."""


class _CompiledExpression(NamedTuple):
    compiled: "Expression"
    tree: Node
    paths: tuple[Path, ...]
    """What it reads, the shortest first."""


def check(expression: str, variables: Collection[str] | None = None) -> None:
    """Raises ValidationError, also for a variable that is not among `variables`, if given."""
    if not isinstance(expression, str):
        raise ValidationError(
            f"invalid filter {expression!r:.80}: expected an expression string, such as 'a.b > 5'"
        )
    if len(expression) > LENGTH_MAX:
        raise ValidationError(
            f"filter has {len(expression)} characters: at most {LENGTH_MAX} are allowed"
        )
    program = _program(expression)
    if isinstance(program, str):
        raise ValidationError(f"filter {expression!r:.80}: {program}")
    for name, *_ in program.paths:
        if variables is not None and name not in variables:
            raise ValidationError(
                f"filter {expression!r:.80}: there is no variable {name!r:.80};"
                f" use {', '.join(sorted(variables))}"
            )


def holds(expression: str, variables: Mapping[str, object]) -> bool:
    """Whether the result is true. It is not after any error, such as a missing field."""
    if len(expression) > LENGTH_MAX or isinstance(program := _program(expression), str):
        return False
    try:
        excerpt = _ReferencedVariables(variables, program.paths)
        if cost_of(program.tree, excerpt.sizes) > COST_MAX:
            return False
        result = program.compiled.eval(data=excerpt.variables)
        return result.type().name() == "BOOL" and result.value() is True
    except (RuntimeError, ValueError):
        return False


@lru_cache(maxsize=1024)
def _program(expression: str) -> _CompiledExpression | str:
    """The program, or what is wrong with the expression."""
    if _UNREADABLE.search(expression):
        return "the expression contains a NUL character or invalid Unicode"
    try:
        return _compiled(expression)
    except ValidationError as error:
        return str(error)
    except RuntimeError as error:
        if "recursion" in str(error).partition("\n")[0]:
            return f"the expression is nested more than {NESTING_MAX} levels deep"
        if found := _MISTAKE.search(str(error).removesuffix(" [INVALID_ARGUMENT]")):
            return _described(*found.groups())
        return f"{error!s:.200}"


def _described(line: str, column: str, mistake: str) -> str:
    mistake = mistake.removesuffix(" (in container '')")
    return f"line {line}, column {column}: {mistake:.200}"


def _compiled(expression: str) -> _CompiledExpression:
    try:
        from cel_expr_python import cel
    except ImportError:
        raise MissingLibraryError(
            "filters in CEL need a library that is missing: pip install 'flo-cluster[cel]' on every"
            " node, and for each Python program that uses one"
        ) from None
    bare = cel.NewEnv()
    tree = tree_of(bare.compile(expression, disable_check=True).serialize())
    read = {node.path for node in tree.walk() if node.path and node.path[0] not in _TYPES}
    if cost_of(tree, {}) > COST_MAX:
        raise ValidationError(
            "the expression is too much work to evaluate: use fewer loops or a simpler pattern"
        )
    for node in tree.walk():
        if node.kind == "call" and node.name == "matches":
            _check_pattern(node.parts[-1].name)
    environment = cel.NewEnv(variables={path[0]: cel.Type.DYN for path in read})
    try:
        environment.compile(expression)
    except RuntimeError as error:
        # Only unknown functions count: the checker of types would also refuse `size(a) > 1.5`.
        for line, column, mistake in _MISTAKE.findall(str(error)):
            if mistake.startswith("undeclared"):
                raise ValidationError(_described(line, column, mistake)) from None
    compiled = environment.compile(expression, disable_check=True)
    return _CompiledExpression(
        compiled, tree, tuple(sorted(read, key=lambda path: (len(path), path)))
    )


def _check_pattern(pattern: str) -> None:
    from cel_expr_python import cel

    trial = cel.NewEnv(variables={"pattern": cel.Type.STRING}).compile("''.matches(pattern)")
    if trial.eval(data={"pattern": pattern}).type().name() != "BOOL":
        raise ValidationError(f"{pattern!r:.80} is not a regular expression in the syntax of RE2")


class _ReferencedVariables:
    """The parts of the variables that a filter reads, in a form that the library takes.
    Raises ValueError if they are over a limit."""

    def __init__(self, variables: Mapping[str, object], paths: tuple[Path, ...]) -> None:
        self.variables: dict[str, Any] = {}
        self.sizes: dict[Path, Size] = {}
        self._left = VALUES_MAX
        for path in paths:
            self._add(variables, path)

    def _add(self, source: Mapping[str, object], path: Path) -> None:
        target = self.variables
        for count, name in enumerate(path, 1):
            if name not in source:
                return
            value = source[name]
            if count == len(path) or not isinstance(value, Mapping):
                levels: list[tuple[int, int]] = []
                target[name] = self._copy(value, levels, 0)[0]
                self.sizes[path] = tuple(levels)
                return
            source, target = value, target.setdefault(name, {})

    def _copy(self, value: object, levels: list[tuple[int, int]], depth: int) -> tuple[object, int]:
        """The value and its weight, which is also noted in `levels`."""
        self._left -= 1
        if self._left < 0 or depth > DEPTH_MAX:
            raise ValueError("the filter's input has too many values or is nested too deeply")
        if depth == len(levels):
            levels.append((1, 0))
        weight, length = 1, 0
        if isinstance(value, str):
            value = _UNREADABLE.sub("\ufffd", value)
            weight += len(value.encode()) // TEXT_BYTES
            self._left -= weight // 16
        elif isinstance(value, int) and not -(1 << 63) <= value < 1 << 63:
            value = float(max(-(1 << 1023), min(value, 1 << 1023)))
        elif isinstance(value, list | tuple | Mapping):
            length = len(value)
            members = [*value, *value.values()] if isinstance(value, Mapping) else value
            copies = []
            for member in members:
                copy, more = self._copy(member, levels, depth + 1)
                copies.append(copy)
                weight += more
            is_map = isinstance(value, Mapping)
            value = dict(zip(copies[:length], copies[length:], strict=True)) if is_map else copies
        levels[depth] = max(levels[depth][0], weight), max(levels[depth][1], length)
        return value, weight
