"""A snippet of a release gets a test case when the present pages lose it."""

import pytest

from tests.promises.snippets import index_of, uncovered

PROGRAM = "```python\nprint(1)\n```\n"
SET, GET = "```console\n$ flo kv set a 1\n```\n", "```console\n$ flo kv get a\n1\n```\n"
MODULE = "```python\n# shop.py\nprice = 1\n```\n"
RELEASED = {
    "README.md": PROGRAM + SET + GET,
    "docs/backup.md": SET,
    "docs/shop.md": MODULE + GET,
    "tests/docs/in_order.py": "",
    "examples/order.py": "pass",
    "examples/order.yaml": "name: order",
}


def indexed(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return index_of(root)


@pytest.mark.parametrize(
    ("changes", "kinds"),
    [
        ({}, []),
        ({"README.md": "", "docs/moved.md": SET + SET + GET + PROGRAM}, []),
        ({"README.md": PROGRAM.replace("1", "2") + SET + GET}, ["python"]),
        ({"README.md": PROGRAM + SET + GET.replace("1", "2")}, ["console"]),
        ({"README.md": PROGRAM + GET + SET}, ["console"]),
        ({"README.md": PROGRAM + SET, "docs/split.md": GET}, ["console"]),
        ({"docs/backup.md": "", "docs/moved.md": SET}, ["procedure"]),
        ({"docs/shop.md": "", "docs/moved.md": MODULE + PROGRAM + GET}, []),
        ({"docs/shop.md": MODULE.replace("1", "2") + GET}, ["procedure"]),
        ({"examples/order.yaml": "name: other"}, ["example"]),
    ],
)
def test_only_what_has_changed_needs_a_case(changes, kinds, tmp_path):
    old, new = indexed(tmp_path / "old", RELEASED), indexed(tmp_path / "new", RELEASED | changes)
    found = [kind for kind in old for each in old[kind].values() if uncovered(kind, each, [new])]
    assert found == kinds
