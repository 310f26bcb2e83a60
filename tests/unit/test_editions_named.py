"""Tests and benches name the edition of each app, since the default is not the recommended one."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
EXEMPT = (ROOT / "tests/releases", ROOT / "tests/promises", Path(__file__))
MARK = "# no edition:"


def lines_without_edition(text):
    """It reads text, so that it also finds the apps of programs in strings."""
    for call in re.finditer(r"App\((?<!\wApp\()", text):
        end, depth = call.end(), 1
        while depth and end < len(text):
            depth += {"(": 1, ")": -1}.get(text[end], 0)
            end += 1
        if "edition=" not in text[call.end() : end] and MARK not in text[end:].partition("\n")[0]:
            yield text.count("\n", 0, call.start()) + 1


def test_each_app_names_its_edition():
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for folder in ("tests", "bench")
        for path in sorted((ROOT / folder).rglob("*.py"))
        for line in lines_without_edition(path.read_text())
        if not any(map(path.is_relative_to, EXEMPT))
    ]
    assert not found, f"pass edition=2, or end the line with `{MARK} <reason>`: {found}"


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("\nold, new = App(), App(edition=2)", [2]),
        ("program = 'app = flo.App(name())'", [1]),
        ("App(\n    name(),\n    edition=1,\n)", []),
        ("App()  # no edition: for 0.12\nApp()\nWebApp()", [2]),
    ],
)
def test_an_app_without_an_edition_is_found(text, lines):
    assert list(lines_without_edition(text)) == lines
