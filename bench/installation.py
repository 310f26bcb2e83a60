"""Where this package is: in a clone of the repository, or installed."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The directory that has the packages of Flo."""
IS_CLONE = (ROOT / "tests" / "simulation" / "world.py").is_file()
NODE_PYTHON = "FLO_BENCH_PYTHON"
"""This variable names the Python of another environment, whose Flo the nodes shall run."""


def cache_directory() -> Path:
    """Where the packages of other systems are installed. It may not exist yet."""
    if IS_CLONE:
        return ROOT / ".apart"
    given = Path(os.environ.get("XDG_CACHE_HOME", ""))
    caches = given if given.is_absolute() else Path.home() / ".cache"
    # Compiled packages fit one version of Python, and all environments of a user share the cache.
    return caches / "flo" / "bench" / sys.implementation.cache_tag


def own_environment(given: Mapping[str, str]) -> dict[str, str]:
    """The environment for nodes and workers that a command starts.

    The user's FLO_ variables are meant for another cluster, and a module in the current directory
    must not take the place of one of Flo.
    """
    kept = {
        name: value
        for name, value in given.items()
        if name == NODE_PYTHON or not name.startswith("FLO_")
    }
    return kept if Path.cwd() == ROOT else {**kept, "PYTHONSAFEPATH": "1"}
