"""The repository checks its own manners."""

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PACKAGES = ("flo", "cluster", "bench")
FUNCTION_LINES_MAX = 55
PARAMETERS_MAX = 5
OFFICIAL = {"group_claim"}
"""Their parameters are those of the official client."""

PURE = ("cluster/state", "cluster/primitives", "flo/wire")
"""What computes, and never looks around."""
IMPURE_MODULES = {"asyncio", "datetime", "os", "random", "secrets", "socket", "time", "uuid"}


def sources(*folders: str) -> Iterator[Path]:
    for folder in folders:
        yield from sorted((ROOT / folder).rglob("*.py"))


def compiled_sources():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    named = [ROOT / path for path in settings["tool"]["flo"]["interpreted"]]
    interpreted = {path for each in named for path in (each, *each.rglob("*.py"))}
    return sorted(set(sources("cluster", "flo/wire")) - interpreted)


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text(), str(path))


@cache
def nodes_of(tree: ast.Module) -> list[ast.AST]:
    return list(ast.walk(tree))


def trees() -> Iterator[tuple[Path, ast.Module]]:
    for path in sources(*PACKAGES):
        yield path, tree_of(path)


def functions(tree: ast.Module) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for node in nodes_of(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


@cache
def imported(tree: ast.Module) -> set[str]:
    names: set[str] = set()
    for node in nodes_of(tree):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            names.add(node.module)
            names |= {f"{node.module}.{alias.name}" for alias in node.names}
    return names


def lines_of_code(function) -> int:
    """Without the signature and the docstrings, which no split would shorten."""
    texts = [
        each for each in function.body if isinstance(getattr(each, "value", None), ast.Constant)
    ]
    documented = sum(each.end_lineno - each.lineno + 1 for each in texts if type(each) is ast.Expr)
    return function.end_lineno - function.body[0].lineno + 1 - documented


def test_functions_are_not_too_long() -> None:
    long = [
        f"{path.relative_to(ROOT)}:{function.lineno} {function.name}"
        for path, tree in trees()
        for function in functions(tree)
        if lines_of_code(function) >= FUNCTION_LINES_MAX
    ]
    assert not long


def test_functions_take_few_positional_parameters() -> None:
    many: list[str] = []
    for path, tree in trees():
        for function in functions(tree):
            names = [each.arg for each in (*function.args.posonlyargs, *function.args.args)]
            count = len([name for name in names if name not in ("self", "cls")])
            if count > PARAMETERS_MAX and function.name not in OFFICIAL:
                many.append(f"{path.relative_to(ROOT)}:{function.lineno} {function.name}")
    assert not many


def test_a_name_holds_errors_of_one_type() -> None:
    """Compiled, a variable has the type of its first value: another one is a TypeError."""
    mixed: list[str] = []
    for path in compiled_sources():
        for function in functions(tree_of(path)):
            caught: dict[str, str] = {}
            for node in ast.walk(function):
                if isinstance(node, ast.ExceptHandler) and node.name and node.type:
                    error = ast.unparse(node.type)
                    if caught.setdefault(node.name, error) != error:
                        mixed.append(f"{path.relative_to(ROOT)}:{node.lineno} {node.name}")
    assert not mixed


def test_no_coroutine_awaits_while_it_handles_an_error() -> None:
    """Compiled, all tasks share the error being handled: others would see it, or raise it again."""
    waits = (ast.Await, ast.AsyncFor, ast.AsyncWith, ast.Yield, ast.YieldFrom)
    found: list[str] = []
    for path in compiled_sources():
        for node in nodes_of(tree_of(path)):
            if not isinstance(node, ast.Try):
                continue
            for part in (*node.handlers, *node.finalbody):
                found += [
                    f"{path.relative_to(ROOT)}:{each.lineno}"
                    for each in ast.walk(part)
                    if isinstance(each, waits)
                ]
    assert not found


@pytest.mark.parametrize("folder", PURE)
def test_what_computes_does_not_look_around(folder: str) -> None:
    for path in sources(folder):
        found = imported(tree_of(path)) & IMPURE_MODULES
        if path.name == "stopwatch.py":  # Only a leader's scripts use it, never a log entry.
            found -= {"time"}
        assert not found, f"{path.relative_to(ROOT)} imports {sorted(found)}"


def test_the_consensus_library_has_one_door() -> None:
    for path, tree in trees():
        if path == ROOT / "bench" / "embedded" / "repl_dict.py":  # It measures the plain library.
            continue
        knows = any(name.split(".")[0] == "pysyncobj" for name in imported(tree))
        assert not knows or path.is_relative_to(ROOT / "cluster" / "raft"), path


def test_nothing_is_pickled() -> None:
    for path, tree in trees():
        assert not imported(tree) & {"pickle", "marshal", "shelve"}, path


def test_only_command_lines_and_from_env_read_the_environment() -> None:
    for path, tree in trees():
        if path == ROOT / "flo" / "_rpc" / "environment.py":
            continue
        if path.is_relative_to(ROOT / "flo" / "cli") or path.is_relative_to(ROOT / "bench"):
            continue
        reads = [
            node
            for node in nodes_of(tree)
            if isinstance(node, ast.Attribute) and node.attr in ("environ", "getenv")
        ]
        assert not reads, path


def test_no_module_is_dead() -> None:
    """Every module is imported by another one, or is a program."""
    used: set[str] = set()
    for _, tree in trees():
        used |= imported(tree)
    modules = [path.relative_to(ROOT).with_suffix("").parts for path in sources(*PACKAGES)]
    programs = ("__init__", "__main__", "sitecustomize")
    dead = {".".join(each) for each in modules if each[-1] not in programs} - used
    # Some are there for tests alone: only those are looked for where most of the files are.
    for path in sources("tests"):
        if any(name.rpartition(".")[2] in path.read_text() for name in dead):
            dead -= imported(tree_of(path))
    assert not dead


def imported_at_run_time(node: ast.AST) -> Iterator[str]:
    """Also inside functions, but not under `if TYPE_CHECKING`."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        yield from (f"{node.module}.{alias.name}" for alias in node.names)
    elif not (isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"):
        for child in ast.iter_child_nodes(node):
            if not isinstance(child, ast.expr):
                yield from imported_at_run_time(child)


def test_imports_make_no_cycle() -> None:
    modules = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): tree
        for path, tree in trees()
    }
    graph = {
        module: {
            name if name in modules else name.rpartition(".")[0]
            for name in imported_at_run_time(tree)
        }
        for module, tree in modules.items()
    }
    order = list(TopologicalSorter(graph).static_order())  # A CycleError names the modules.
    assert order.index("flo.kv") < order.index("flo.client")


def test_the_product_names_no_machine_and_no_workplace() -> None:
    words = re.compile(r"(^|[^\w.])/(root|work|home)/")
    for path in sources(*PACKAGES, "tests"):
        if path == Path(__file__):
            continue
        assert not words.search(path.read_text()), path
