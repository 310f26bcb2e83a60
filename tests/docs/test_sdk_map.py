"""Every Python name in the table of the SDK pages exists, with the keywords that it shows."""

import inspect
import re
from functools import reduce
from importlib import import_module

import ironflow
import pytest

import flo
from tests.docs.pages import ROOT

PAGE = ROOT / "docs" / "compatibility" / "sdk-map.md"
_NAME = re.compile(r"([\w.]+)(?:\(((?:\w+=(?:, )?)+)\))?")


def rows() -> list[list[str]]:
    lines = [line for line in PAGE.read_text().splitlines() if line.startswith("| ")]
    return [[cell.strip() for cell in line[1:-1].split("|")] for line in lines[1:]]


@pytest.fixture(scope="module")
def roots():
    """Neither client connects before its first call."""
    for module in ("flo.testing", "ironflow.worker"):
        import_module(module)
    with ironflow.IronflowRPC("http://127.0.0.1:9123") as rpc:
        yield {
            "flo": flo,
            "client": flo.FloClient("127.0.0.1:9000"),
            "app": flo.App,
            "ctx": flo.Context,
            "run": flo.Run,
            "worker": flo.FunctionWorker,
            "asyncio": import_module("asyncio"),
            "ironflow": ironflow,
            "rpc": rpc,
            "rest": ironflow.IronflowClient,
        }


def test_every_python_name_exists(roots):
    spans = [span for row in rows() for cell in row[1:] for span in re.findall("`(.+?)`", cell)]
    assert len(spans) > 150
    for span in spans:
        named = _NAME.fullmatch(span)
        assert named, span
        root, *path = named[1].split(".")
        found = reduce(getattr, path, roots[root])
        for keyword in re.findall(r"\w+", named[2] or ""):
            assert keyword in inspect.signature(found).parameters, span


def test_every_section_has_an_answer_in_the_column_of_its_package():
    for section, own, official in rows():
        assert section.startswith("**") or own or official, section
        assert not re.search(r"`(ironflow|rpc|rest)\.", own), section
        assert not re.search(r"`(flo|client|app|ctx|run|worker)\.", official), section
