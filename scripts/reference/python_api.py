"""The Python API, from signatures and docstrings as the source has them.

Code is fenced as `py`, which the tests of pages leave to tests/docs/test_docstrings.py.
"""

import ast
import re
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from inspect import cleandoc
from itertools import pairwise
from pathlib import Path
from textwrap import dedent
from typing import NamedTuple

from scripts.reference.markdown import code, fenced, paragraphs, prose, table

_ROOT = Path(__file__).parents[2]
_PACKAGES = ("flo", "flo.testing", "flo.web", "flo.jobs", "cluster", "cluster.testing")
_ATTRIBUTES = {
    "flo.kv": "KVOperations",
    "flo.queue": "QueueOperations",
    "flo.streams": "StreamOperations",
    "flo.namespaces": "NamespaceOperations",
}
"""Classes of the client's attributes that `flo` does not export."""
_PAGES = {
    "errors": ("Errors", r"flo\.(exceptions|wire\.status)"),
    "key-value": ("Key-value", r"flo\.(kv|types|lock|election)"),
    "event-sourcing": (
        "Event sourcing",
        r"flo\.functions\.(entit|projection|upcast|_sourcing|subscription|topic|webhook)",
    ),
    "functions": ("Functions", r"flo\.(functions|testing)"),
    "queues-and-streams": (
        "Queues and streams",
        r"flo\.(queue|stream|worker|wire\.messages\.group)",
    ),
    "compatibility": (
        "Actions, workflows and Flowli's jobs",
        r"flo\.(_?action|_worker|workf|jobs)",
    ),
    "cluster": ("Embedded nodes", r"cluster"),
    "client": ("Client", r"flo"),
}
"""The title of each page, and how the names of its modules begin. The first match counts."""
_HEAD = "<!-- `make generate` writes this page from the docstrings. -->"
_EXAMPLE = re.compile(r"^Example:\n((?:    .*\n?|\n)+)", re.MULTILINE)
_ARGUMENT = re.compile(r"^([a-z_]+(?:, [a-z_]+)*): ", re.MULTILINE)
_ENTRY = re.compile(r"^([\w.]+): ", re.MULTILINE)
_WIDTH = 100
_Function = ast.FunctionDef | ast.AsyncFunctionDef


class _Definition(NamedTuple):
    module: str
    node: ast.stmt
    doc: str


def index() -> str:
    rows = [
        (f"[{_PAGES[page][0]}](python/{page}.md)", code(*filter(_has_methods(found), found)))
        for page, found in _by_page().items()
    ]
    return table(("page", "main classes"), rows)


def pages() -> dict[str, str]:
    return {
        f"python/{page}.md": paragraphs([f"# {_PAGES[page][0]}", _HEAD, *_sections(found)]) + "\n"
        for page, found in _by_page().items()
    }


def _has_methods(found: dict[str, _Definition]):
    return lambda name: any(
        isinstance(each.node, _Function) and "Example:" in each.doc
        for each in _members(found[name]).values()
    )


@cache
def _by_page() -> dict[str, dict[str, _Definition]]:
    names = [(each, name) for each in _PACKAGES for name in _exported(each)]
    found = {page: {} for page in sorted(_PAGES)}
    for package, name in sorted([*names, *_ATTRIBUTES.items()]):
        definition = _find(package, name)
        module = definition.module if package == "flo" else package
        page = next(page for page, (_, begin) in _PAGES.items() if re.match(begin, module))
        found[page][f"{package}.{name}"] = definition
    return found


def _exported(package: str) -> list[str]:
    defined = [each.name for each in _tree(package).body if isinstance(each, ast.ClassDef)]
    return getattr(import_module(package), "__all__", [each for each in defined if each[0] != "_"])


@cache
def _tree(module: str) -> ast.Module | None:
    path = _ROOT.joinpath(*module.split("."))
    files = [each for each in (path / "__init__.py", path.with_suffix(".py")) if each.exists()]
    return ast.parse(files[0].read_text()) if files else None


def _find(module: str, name: str) -> _Definition | None:
    """Follows imports. None for what is defined outside Flo."""
    if (tree := _tree(module)) is None:
        return None
    if found := _definitions(module, tree.body).get(name):
        return found
    for node in ast.walk(tree):
        for alias in node.names if isinstance(node, ast.ImportFrom) else ():
            if (alias.asname or alias.name) == name:
                return _find(node.module, alias.name)
    return None


def _definitions(module: str, body: list[ast.stmt]) -> dict[str, _Definition]:
    """Of overloads, the implementation is the last, and stays."""
    found = {}
    for node, following in pairwise([*body, None]):
        match node:
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                if not any(each.endswith(".setter") for each in _decorators(node)):
                    found[node.name] = _Definition(module, node, ast.get_docstring(node) or "")
            case ast.AnnAssign(target=ast.Name(name)) | ast.Assign(targets=[ast.Name(name)]):
                match following:
                    case ast.Expr(ast.Constant(str(doc))):
                        found[name] = _Definition(module, node, cleandoc(doc))
                    case _:
                        found[name] = _Definition(module, node, "")
    return found


def _members(definition: _Definition) -> dict[str, _Definition]:
    """With those of private base classes, which have no section of their own."""
    module, node, _ = definition
    if not isinstance(node, ast.ClassDef):
        return {}
    found = {}
    for base in node.bases:
        name = ast.unparse(base).partition("[")[0]
        if name not in _public_names() and (inherited := _find(module, name)):
            found |= _members(inherited)
    found |= _definitions(module, node.body)
    return {name: each for name, each in found.items() if name[0] != "_" or name == "__init__"}


@cache
def _public_names() -> set[str]:
    return {name for each in _PACKAGES for name in _exported(each)}


def _sections(found: dict[str, _Definition]) -> Iterator[str]:
    """The classes that programs call come before the types of arguments and results."""
    is_main = _has_methods(found)
    for name in sorted(found, key=lambda name: not is_main(name)):
        definition = found[name]
        members = _members(definition)
        constructor = members.pop("__init__", None)
        yield f"## `{name}`"
        lines = [_signature(definition.node)]
        if constructor and _is_constructed(definition, constructor):
            lines.append(_signature(constructor.node, "    "))
        for each in members.values():
            if not isinstance(each.node, _Function):
                comments = [f"    # {line}".rstrip() for line in each.doc.splitlines()]
                lines += [*comments, f"    {ast.unparse(each.node)}"]
        yield fenced("py", "\n".join(lines))
        yield _text(definition.doc)
        yield _text(constructor.doc) if constructor else ""
        for member, each in members.items():
            if isinstance(each.node, _Function):
                yield f"### `{name.rpartition('.')[2]}.{member}`"
                yield fenced("py", _signature(each.node))
                yield _text(each.doc)


def _is_constructed(definition: _Definition, constructor: _Definition) -> bool:
    """Whether programs make such objects themselves, and do not only get them from Flo."""
    return bool(constructor.doc) or f"{definition.node.name}(" in definition.doc


def _decorators(node: ast.ClassDef | _Function) -> list[str]:
    return [ast.unparse(each) for each in node.decorator_list]


def _signature(node: ast.stmt, margin: str = "") -> str:
    if isinstance(node, ast.ClassDef):
        bases = ", ".join(each for each in map(ast.unparse, node.bases) if each[0] != "_")
        return f"class {node.name}({bases})" if bases else f"class {node.name}"
    if not isinstance(node, _Function):
        return ast.unparse(node)
    shown = [f"@{each}\n" for each in _decorators(node) if each.endswith(("property", "method"))]
    begin = f"{'async ' * isinstance(node, ast.AsyncFunctionDef)}def {node.name}("
    end = f") -> {ast.unparse(node.returns)}" if node.returns else ")"
    parameters = _parameters(node.args)
    text = f"{margin}{begin}{', '.join(parameters)}{end}"
    if len(text) > _WIDTH:
        lines = [begin, *(f"    {each}," for each in parameters), end]
        text = "\n".join(margin + line for line in lines)
    return "".join(shown) + text


def _parameters(arguments: ast.arguments) -> list[str]:
    def shown(argument: ast.arg, default: ast.expr | None) -> str:
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    found = list(map(shown, positional, defaults))
    if arguments.posonlyargs:
        found.insert(len(arguments.posonlyargs), "/")
    if arguments.vararg or arguments.kwonlyargs:
        found.append(f"*{ast.unparse(arguments.vararg) if arguments.vararg else ''}")
    found += map(shown, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        found.append(f"**{ast.unparse(arguments.kwarg)}")
    return [each for each in found if each not in ("self", "cls")]


def _text(doc: str) -> str:
    parts = _EXAMPLE.split(doc)
    return paragraphs(
        fenced("py", dedent(part).strip("\n")) if at % 2 else _paragraphs(part.strip())
        for at, part in enumerate(parts)
    )


def _paragraphs(text: str) -> str:
    return paragraphs(prose(_paragraph(each), "../..") for each in text.split("\n\n"))


def _paragraph(text: str) -> str:
    """The `name: ` entries of a section such as `Args:`, or of a paragraph, become a list."""
    heading, _, body = text.partition("\n")
    if heading in ("Returns:", "Yields:"):
        return f"{heading} {dedent(body)}"
    if heading in ("Args:", "Attributes:", "Raises:"):
        return paragraphs([heading, _ENTRY.sub(r"- `\1`: ", dedent(body))])
    return _ARGUMENT.sub(r"- `\1`: ", text) if _ARGUMENT.match(text) else text
