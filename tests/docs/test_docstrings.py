"""Every example in a docstring runs, and every public function has one."""

import dataclasses
import inspect
from collections.abc import Iterator

import pytest

import cluster
import flo
import flo.sync
from tests.docs.conftest import Site
from tests.docs.docstrings import MARK, Example, sampled_examples
from tests.docs.programs import run_example

PACKAGES = (flo, flo.sync, cluster)


def public_functions() -> dict[str, object]:
    """Functions, and methods of classes that are more than data, that programs may call."""
    found: dict[str, object] = {}
    for package in PACKAGES:
        for name in package.__all__:
            value: object = getattr(package, name)
            where = f"{package.__name__}.{name}"
            if inspect.isfunction(value):
                found[where] = value
            elif inspect.isclass(value) and value is not object and not _is_data(value):
                found[where] = value
                found |= {
                    f"{where}.{each}": method
                    for part in value.__mro__[:-1]
                    for each, method in vars(part).items()
                    if inspect.isfunction(method) and not each.startswith("_")
                }
    return found


def _is_data(kind: type) -> bool:
    return dataclasses.is_dataclass(kind) or issubclass(kind, BaseException | int | tuple)


@pytest.mark.parametrize("name", public_functions())
def test_every_public_function_has_an_example(name: str) -> None:
    text = inspect.getdoc(public_functions()[name]) or ""
    if text.startswith("Raises "):
        return  # It does nothing else.
    assert MARK in [line.strip() for line in text.splitlines()], f"{name} has no `{MARK}`"


def cases() -> Iterator[object]:
    for example, is_long in sampled_examples():
        yield pytest.param(example, marks=pytest.mark.long if is_long else (), id=example.id)


@pytest.mark.nightly(after=150)
@pytest.mark.parametrize("example", list(cases()))
def test_the_example_runs(example: Example, site: Site) -> None:
    run_example(example, site)
