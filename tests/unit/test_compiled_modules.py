"""The choice of modules to compile, checked without compiling them."""

import importlib
import runpy
from pathlib import Path

import pytest

from cluster.assembly.status import build

ROOT = Path(__file__).parents[2]
SETUP = runpy.run_path(str(ROOT / "setup.py"))


def module_names(paths):
    return {path.removesuffix(".py").replace("/", ".") for path in paths}


@pytest.fixture(scope="module")
def modules():
    names = module_names(SETUP["files"]("cluster", "flo/wire"))
    return {name: importlib.import_module(name) for name in sorted(names)}


@pytest.fixture(scope="module")
def compiled():
    return module_names(SETUP["modules"]())


def crossings(modules, compiled):
    """Classes whose base is on the other side. Exceptions may have one."""
    return [
        f"{name}.{each.__name__} inherits from {base.__module__}.{base.__name__}"
        for name, module in modules.items()
        for each in vars(module).values()
        if isinstance(each, type) and each.__module__ == name
        for base in each.__bases__
        if base.__module__ in modules and not issubclass(base, BaseException)
        if (name in compiled) != (base.__module__ in compiled)
    ]


def test_a_class_and_its_base_are_both_compiled_or_both_interpreted(modules, compiled):
    """Otherwise mypyc refuses the class, or makes it slow. See [tool.flo.compiled]."""
    assert not crossings(modules, compiled)


@pytest.mark.parametrize("left_out", ["cluster.state.overlay", "cluster.state.store"])
def test_a_class_without_its_protocol_is_found_and_the_reverse(modules, compiled, left_out):
    found = crossings(modules, compiled - {left_out})
    assert any(each.startswith("cluster.state.overlay.Overlay inherits") for each in found)


def test_a_build_has_compiled_the_chosen_modules_or_none(modules, compiled):
    found = {name for name, module in modules.items() if not module.__file__.endswith(".py")}
    assert found == (compiled if build() == "compiled" else set())


def test_the_choice_has_the_path_of_a_request_and_not_what_is_rare(compiled):
    assert {
        "cluster.protocols.flo_handler",
        "cluster.raft.group",
        "cluster.services.router",
    } <= compiled
    rare = {"cluster.services.key_calls", "cluster.primitives.transfer.export"}
    assert not compiled & {*rare, "cluster.raft.library"}


def test_a_name_that_does_not_exist_is_refused():
    with pytest.raises(SystemExit, match="names cluster/raft/gone"):
        SETUP["files"]("cluster/raft/gone")
