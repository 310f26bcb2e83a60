"""Makes sure that `import cluster` and `import bench` find Flo's packages, not a project's."""

import sys
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from pathlib import Path
from typing import Literal, TypeAlias

from flo._util.system import IS_POSIX, NO_SERVER

Package: TypeAlias = Literal["bench", "cluster"]

_MARKERS = {"bench": "installation", "cluster": "embedded"}
"""Each package is recognized by one of its modules, wherever it is installed."""
_LIBRARY_FOLDERS = ("site-packages", "dist-packages")


def check_server() -> None:
    """For a node in the program's own process. Raises ImportError on Windows, and if another
    module named `cluster` is found first."""
    if not IS_POSIX:
        raise ImportError(NO_SERVER)
    if found := found_instead("cluster"):
        raise ImportError(
            f"`import cluster` finds {found}, not the server of Flo, and a process can have only"
            " one module of that name. Rename that module, or run the nodes in their own processes"
            " with `flo up`, and connect to them"
        )


def server_path() -> list[str]:
    """`sys.path` for a child process of the server, without directories that would hide it."""
    return [each for each in map(str, sys.path) if not hides(each, "cluster")]


def hides(entry: str, package: Package) -> bool:
    """Whether this entry of the path is a project's, and has another module of that name."""
    if Path(entry).name in _LIBRARY_FOLDERS:
        return False
    spec = PathFinder.find_spec(package, [entry])
    return spec is not None and not _is_ours(spec, package)


def found_instead(package: Package) -> str | None:
    """Where the module is that an import would find, unless it is ours or there is none."""
    spec = find_spec(package)
    if spec is None or _is_ours(spec, package):
        return None
    return spec.origin or next(iter(spec.submodule_search_locations or ()), package)


def _is_ours(spec: ModuleSpec, package: Package) -> bool:
    places = list(spec.submodule_search_locations or ())
    return PathFinder.find_spec(_MARKERS[package], places) is not None
