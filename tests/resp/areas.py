"""The modules that add commands to the random comparison. Each has an `AREA`."""

from importlib import import_module

from tests.resp.area import Area

_MODULES: list[str] = [
    "grammar_bitmaps",
    "grammar_geo",
    "grammar_hashes",
    "grammar_hll",
    "grammar_large_strings",
    "grammar_lists",
    "grammar_scripts",
    "grammar_sets",
    "grammar_sort_patterns",
    "grammar_streams",
]
AREAS: list[Area] = [import_module(f"tests.resp.{name}").AREA for name in _MODULES]
