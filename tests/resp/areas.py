"""The modules that add commands to the random comparison. Each has an `AREA`."""

from importlib import import_module

from tests.resp.area import Area

_MODULES: list[str] = [
    # One line for each, such as "grammar_hashes".
]
AREAS: list[Area] = [import_module(f"tests.resp.{name}").AREA for name in _MODULES]
