"""Packages load their names on first use, and otherwise behave as if they had imported them."""

import ast
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

import flo


@pytest.mark.parametrize("name", ["flo", "flo.wire"])
def test_programs_and_type_checkers_get_the_same_names(name):
    package = import_module(name)
    tree = ast.parse(Path(package.__file__).read_text())
    (for_checkers,) = [each for each in tree.body if isinstance(each, ast.If)]
    typed = {alias.name: each.module for each in for_checkers.body for alias in each.names}
    lazy = {each: module for module, names in package._EXPORTS.items() for each in names.split()}
    assert lazy == typed
    assert lazy.keys() == set(package.__all__)


PROGRAM = """
import pickle, sys
import flo

assert {*flo.__all__} <= {*dir(flo)}
assert not hasattr(flo, "__wrapped__") and not hasattr(flo, "__main__")
assert sorted(each for each in sys.modules if each.split(".")[0] == "flo") == ["flo", "flo._lazy"]

import cluster

assert "Node" in dir(cluster)
assert "flo.client" not in sys.modules

assert flo.functions.app.App is flo.App
assert flo.kv.KVOperations and flo.wire.KvGet and cluster.Node
assert pickle.loads(pickle.dumps(flo.PutOptions())) == flo.PutOptions()

from flo import *

assert {*flo.__all__} <= {*globals()}
"""


def test_a_bare_import_loads_nothing_and_reaches_everything():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)


@pytest.mark.parametrize("name", ["nothing", "kv.nothing", ""])
def test_an_unknown_name_is_an_attribute_error(name):
    with pytest.raises(AttributeError, match=f"module 'flo' has no attribute '{name}'"):
        getattr(flo, name)
