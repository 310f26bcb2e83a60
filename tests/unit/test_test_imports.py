"""Shared helpers belong in a folder's kit or in tests/support, not in a test file."""

import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
# Patterns are much faster than parsing, and also find imports in programs that are strings.
FROM_TEST_FILE = re.compile(r"^ *from (?:[\w.]*\.)?test_\w+ import", re.MULTILINE)
WHOLE_TEST_FILE = re.compile(
    r"^ *(?:from [\w.]+ )?import (?:\([^)]*|[\w., ]*)\btest_", re.MULTILINE
)
USE_OTHER_TESTS = {
    "compat/test_kv.py",  # Checks that every scenario has a test.
    "integration/monitor/test_findings.py",  # Checks that every finding has a test.
    "ironflow/test_streaming.py",  # Repeats the tests of steps with a streaming worker.
    "simulation/ablations.py",  # Checks that tests fail when a safeguard is removed.
}


@pytest.mark.parametrize(
    ("pattern", "allowed"),
    [(FROM_TEST_FILE, set()), (WHOLE_TEST_FILE, USE_OTHER_TESTS)],
    ids=["names", "modules"],
)
def test_no_helper_is_imported_from_a_test_file(pattern, allowed):
    found = {
        path.relative_to(TESTS).as_posix()
        for path in TESTS.rglob("*.py")
        if pattern.search(path.read_text(encoding="utf-8"))
    }
    assert found == allowed, "move shared helpers to the folder's kit or to tests/support"
