"""Each published guarantee has a row in `tests/support/guarantees.toml`, and CI runs its tests."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support.file_tables import TESTS
from tests.support.guarantees import PATTERNS, TABLE, file_of, matches, sentences_of

ROOT = TESTS.parent
PAGES = [(ROOT / name).read_text() for name in ("README.md", "docs/concepts.md")]
QUOTED = [*TABLE["no_guarantee"], *(each for row in TABLE["guarantee"] for each in row["says"])]
STAGES = {"quick": "test", "extended": "test-extended", "compiled": "compiled-pytest"}
"""The target of make that runs each tier."""


def test_each_sentence_under_guarantees_is_in_the_table():
    for page in PAGES:
        section = page.split("\n## Guarantees\n")[1].partition("\n## ")[0]
        assert [each for each in sentences_of(section) if each not in QUOTED] == []


def test_each_sentence_of_the_table_is_published():
    published = {each for page in PAGES for each in sentences_of(page)}
    assert [each for each in QUOTED if each not in published] == []


def test_each_row_has_sentences_and_tests():
    assert [row for row in TABLE["guarantee"] if not (row["says"] and row["tests"])] == []


@pytest.mark.parametrize(("tier", "target"), STAGES.items())
def test_a_stage_of_ci_runs_the_tier(tier, target):
    assert f"\nstage {tier} make {target}\n" in (ROOT / ".ci/run").read_text()
    assert re.search(rf"\n{target}:.*\n\t.*--tier {tier} ", (ROOT / "Makefile").read_text())


def run_pytest(*options, cwd=ROOT):
    command = [sys.executable, "-m", "pytest", "-q", "--disable-plugin-autoload", *options]
    environment = {**os.environ, "CI": "true"}
    return subprocess.run(
        command, cwd=cwd, env=environment, capture_output=True, text=True, check=False
    )


def collected(*options):
    # Files given as arguments would be collected even if the tier ignores them.
    files = " ".join({str(file_of(each).relative_to(ROOT)) for each in PATTERNS})
    plugins = ("-pxdist", "-pasyncio", "-ptimeout", "-phypothesispytest")
    ran = run_pytest("--collect-only", *plugins, "-o", f"python_files={files}", *options)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return {line for line in ran.stdout.splitlines() if line.startswith("tests/")}


@pytest.mark.extended
def test_each_named_test_exists_and_ci_selects_it():
    in_ci = {each for tier in STAGES for each in collected(f"--tier={tier}", "-m", "not skip")}
    left_out = {each for each in collected() - in_ci if "-superseded" not in each}
    assert [each for each in PATTERNS if not any(matches(each, test) for test in in_ci)] == []
    assert [test for test in left_out if any(matches(each, test) for each in PATTERNS)] == []


NIGHTLY_FILE = """
import pytest

@pytest.mark.nightly
@pytest.mark.parametrize("case", "ab")
def test_slow(case): pass

def test_skips(): pytest.skip("not today")

def test_skips_too(): pytest.skip("not today")

@pytest.mark.xfail
def test_fails(): assert False
"""


@pytest.mark.extended
def test_a_named_test_is_neither_nightly_nor_skipped(tmp_path):
    shutil.copytree(TESTS / "support", tmp_path / "tests/support")
    (tmp_path / "tests/__init__.py").touch()
    (tmp_path / "tests/bench").mkdir()
    (tmp_path / "tests/bench/test_it.py").write_text(NIGHTLY_FILE)
    names = [f"bench/test_it.py::test_{each}" for each in ("slow[b]", "skips", "fails")]
    (tmp_path / "tests/support/guarantees.toml").write_text(f"[[guarantee]]\ntests = {names}")
    ran = run_pytest("-ptests.support.selection", "--tier=extended", "-rA", cwd=tmp_path)
    assert re.findall(r"(?m)^([A-Z]+) \S+::test_(\S+)", ran.stdout) == [
        ("PASSED", "slow[b]"),
        ("FAILED", "skips"),
        ("FAILED", "fails"),
    ]
    assert "2 deselected" in ran.stdout
    assert ran.returncode == 1
