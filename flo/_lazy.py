"""Lets a package import its names and submodules when they are first used."""

import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from importlib.util import find_spec


def lazy_attributes(
    package: str, exports: Mapping[str, str]
) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """The `__getattr__` and `__dir__` of a package.

    `exports` has the names that each module contributes, separated by spaces. Type checkers must
    not see the `__getattr__`, or they would accept any name.
    """
    sources = {name: module for module, names in exports.items() for name in names.split()}
    namespace = vars(sys.modules[package])

    def get_attribute(name: str) -> object:
        if name in sources:
            namespace[name] = getattr(import_module(sources[name]), name)
            return namespace[name]
        if name.isidentifier() and not name.startswith("_") and find_spec(f"{package}.{name}"):
            return import_module(f"{package}.{name}")
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    def list_attributes() -> list[str]:
        return sorted({*namespace, *sources})

    return get_attribute, list_attributes


def import_without(module: str, optional: str) -> None:
    """Imports `module` as if its `optional` dependency were missing, unless that is loaded."""
    if optional not in sys.modules:
        sys.modules[optional] = None  # type: ignore[assignment]
        try:
            import_module(module)
        finally:
            del sys.modules[optional]
