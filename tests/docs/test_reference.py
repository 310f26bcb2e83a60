"""The generated pages are up to date, and have all that they are made from."""

import pytest

import flo
from cluster.findings import TABLE as FINDINGS
from cluster.monitor.table import METRICS
from flo.cli.config.table import SETTINGS
from flo.web._table import TABLE as ROUTES
from scripts import reference
from scripts.reference.markdown import prose, table


@pytest.fixture(scope="module")
def pages():
    return reference.pages()


def test_no_page_is_stale(pages):
    stale = [path.name for path, text in pages.items() if path.read_text() != text]
    assert not stale, "run `make generate`"
    assert set((reference.FOLDER / "python").iterdir()) <= pages.keys()


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        ("settings.md", [f"`{each.environment}`" for each in SETTINGS]),
        ("metrics.md", [f"| `{each.name}` | {each.kind} |" for each in METRICS]),
        ("findings.md", [f"| `{each.code}` | {each.severity} |" for each in FINDINGS]),
        ("http.md", [f"#### `{each.method} {each.path}`" for each in ROUTES]),
        ("cli.md", ["### flo stream group dlq requeue\n", "flo kv set KEY [VALUE]", "`--cas V`"]),
        ("python", [f"## `flo.{name}`\n" for name in flo.__all__]),
        ("python", ["### `KVOperations.put`", "### `FloClient.connect`", "- `attempts`: "]),
        ("python", ["Args:\n\n- `key`: ", "Raises:\n\n- `ConflictError`: ", "\nReturns: "]),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_page_is_complete(pages, page, expected):
    text = "".join(text for path, text in pages.items() if page in path.parts[-2:])
    assert not [each for each in expected if each not in text]


def test_help_is_not_taken_for_markup():
    assert prose("A * or <b>, `*`, --all") == r"A \* or &lt;b>, `*`, `--all`"
    assert prose("See docs/concepts.md.") == "See [docs/concepts.md](../concepts.md)."
    assert table(["a"], [["x|y\nz"]]) == "| a |\n|---|\n| x\\|y z |"
