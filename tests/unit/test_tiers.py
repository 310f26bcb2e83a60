"""No test drops out of its tier or of all shards unnoticed."""

import shutil
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.support.builds import interpreted_only
from tests.support.file_tables import TESTS, has_file
from tests.support.selection import interleaved
from tests.support.shards import SHARDS, shard_of
from tests.support.tiers import COMPILED, COMPILED_ONLY, NIGHTLY, QUICK, TIERS, is_in, tier_of_file

FILES = sorted(TESTS.rglob("test_*.py"))


def test_every_pattern_matches_a_file():
    for table in (QUICK, NIGHTLY, COMPILED, COMPILED_ONLY, *SHARDS.values()):
        for folder, patterns in table.items():
            for pattern in patterns.replace("**", "*").split():
                name = f"test_{pattern.lstrip('-')}.py"
                assert any((TESTS / folder).glob(name)), f"{folder}/{name}"


def test_every_file_is_in_a_shard_and_no_shard_is_empty():
    shards = {path: shard_of(path) for path in FILES}
    assert not [path for path in FILES if shards[path] is None]
    assert {*shards.values()} == {*SHARDS}


def test_no_file_is_both_quick_and_nightly():
    assert not [path for path in FILES if has_file(QUICK, path) and has_file(NIGHTLY, path)]


def test_what_is_left_to_the_compiled_build_runs_there():
    left = [path for path in FILES if has_file(COMPILED_ONLY, path)]
    assert not [path for path in left if not has_file(COMPILED, path)]


@pytest.mark.parametrize(
    ("marks", "tier"), [([], "nightly"), ([interpreted_only("it patches").mark], "extended")]
)
def test_what_cannot_run_compiled_stays_in_the_extended_tier(marks, tier):
    item = SimpleNamespace(
        path=TESTS / "resp/test_commands.py",
        name="test_it",
        fixturenames=(),
        iter_markers=lambda _name=None: marks,
    )
    assert [each for each in (*TIERS, "compiled") if is_in(item, 0, each)] == [tier, "compiled"]


def test_the_quick_tier_has_every_area():
    assert {shard_of(path) for path in FILES if tier_of_file(path) == "quick"} == {*SHARDS}


@pytest.mark.parametrize(
    ("path", "is_chosen"),
    [
        ("a/test_one.py", True),
        ("a/test_slow_one.py", False),
        ("a/below/test_one.py", False),
        ("b/below/test_one.py", True),
        ("c/test_one.py", False),
    ],
)
def test_what_a_table_chooses(path, is_chosen):
    assert has_file({"a": "* -slow_*", "b": "**"}, TESTS / path) is is_chosen


def test_cpu_bound_files_alternate_with_the_others_and_keep_their_order():
    names = ["access/a", "access/a", "access/b", "unit/c", "unit/c", "unit/raft/d"]
    items = [SimpleNamespace(path=TESTS / name, number=n) for n, name in enumerate(names)]
    assert [each.number for each in interleaved(items)] == [0, 1, 3, 4, 2, 5]


MARKED = """
import pytest

@pytest.mark.extended(after=1)
@pytest.mark.nightly(after=3)
@pytest.mark.parametrize("case", "abcd")
def test_it(case):
    assert False
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("option", "cases"),
    [
        ("--tier=quick", "a"),
        ("--tier=extended", "bc"),
        ("--tier=nightly", "d"),
        ("--tier=compiled", "abc"),
        ("--shard=unit", "abcd"),
    ],
)
def test_marks_divide_the_cases_also_in_random_order(tmp_path, option, cases):
    shutil.copytree(TESTS / "support", tmp_path / "tests/support")
    (tmp_path / "tests/__init__.py").touch()
    (tmp_path / "tests/unit/raft").mkdir(parents=True)
    (tmp_path / "tests/unit/raft/test_marked.py").write_text(MARKED)
    plugins = ("xdist", "randomly", "tests.support.selection", "tests.support.brief_output")
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "--randomly-seed=1"]
    ran = subprocess.run(
        [*command, *(f"-p{each}" for each in plugins), "--brief", option],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    lines = ran.stdout.splitlines()
    assert sorted(line[-2] for line in lines if line.startswith("failed: ")) == [*cases], ran
    assert lines[lines.index("slowest files:") + 1].endswith("tests/unit/raft/test_marked.py")
    assert lines[-1].startswith(f"{len(cases)} failed")
