"""`.ci/run` and `make test-all`, in a clone whose `make` is a shell script."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from scripts import run_shards
from tests.support.prerequisites import require_program
from tests.support.shards import SHARDS

ROOT = Path(__file__).parents[2]
MAKE = """#!/bin/sh
echo "$*" >>.apart/calls
case "$*" in $FAILING) echo "1 failed, 2 passed in 0.10s"; exit 2;; esac
case "$*" in *test*) echo "3 passed in 0.10s";; esac
"""


@pytest.fixture(autouse=True)
def clone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run([require_program("git"), "init", "--quiet"], check=True)
    shutil.copytree(ROOT / ".ci", ".ci")
    shutil.copy(ROOT / ".gitignore", ".")
    Path(".ci/install").write_text("")
    Path("make").write_text(MAKE)
    Path("make").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)


def calls():
    """The arguments of `make` since the last look."""
    path = Path(".apart/calls")
    found = path.read_text().splitlines()
    path.write_text("")
    return found


def shards_run():
    return [re.search(r"(\S+) ARGS=--shard=(\w+) \S+seed=(\d+)", each).groups() for each in calls()]


@pytest.mark.parametrize(
    ("failing", "failed"),
    [("nothing", []), ("test", ["quick"]), ("*check", ["check"]), ("compiled-*", ["compiled"])],
)
def test_ci_runs_and_times_every_stage_whichever_fails(monkeypatch, failing, failed):
    monkeypatch.setenv("FAILING", failing)
    ran = subprocess.run(["bash", ".ci/run"], capture_output=True, text=True, check=False)
    assert ran.returncode == bool(failed)
    assert {"test", "check", "test-extended", "compiled-pytest"} <= {*" ".join(calls()).split()}
    stages = dict(re.findall(r"^(\w+) +\d+ s  (\w+)$", ran.stdout, re.MULTILINE))
    assert [*stages] == ["packages", "install", "quick", "check", "extended", "compiled"]
    assert [name for name, result in stages.items() if result == "FAILED"] == failed
    assert ran.stdout.endswith(" passed in 0.10s\n")


def test_a_second_run_repeats_only_the_failed_shards_with_the_same_seed(monkeypatch, capsys):
    monkeypatch.setenv("FAILING", "* pytest*=redis*")
    assert run_shards.main([]) == 1
    first = shards_run()
    assert len({*first}) == 2 * len(SHARDS) - 1
    (seed,) = {each[2] for each in first}
    assert f"make test-all SHARDS=redis BUILD=interpreted SEED={seed}" in capsys.readouterr().out
    monkeypatch.delenv("FAILING")
    assert run_shards.main([]) == 0
    assert shards_run() == [("pytest", "redis", seed)]
    assert run_shards.main([]) == 0
    assert not calls()


@pytest.mark.parametrize(
    ("more", "edited"),
    [(["--seed=2"], ""), (["--", "--long"], ""), ([], "new.py"), ([], ".apart/test-all.json")],
)
def test_a_result_does_not_outlive_a_change(more, edited):
    assert run_shards.main(["web", "--build=compiled", "--seed=1"]) == 0
    assert shards_run() == [("compiled-pytest", "web", "1")]
    if edited:
        Path(edited).write_text("{")
    assert run_shards.main(["web", "--build=compiled", *more]) == 0
    assert len(calls()) == 1


def test_the_command_that_repeats_a_long_shard_is_long_too(monkeypatch, capsys):
    monkeypatch.setenv("FAILING", "*--long")
    assert run_shards.main(["web", "--build=compiled", "--seed=1", "--", "--long"]) == 1
    assert "SHARDS=web BUILD=compiled SEED=1 ARGS=--long\n" in capsys.readouterr().out


def test_the_nightly_workflow_runs_the_long_tests():
    workflow = (ROOT / ".github/workflows/nightly.yml").read_text()
    assert re.search(r"run: make test-all .* ARGS=--long", workflow)


def test_an_unknown_shard_is_refused_with_the_known_ones(capsys):
    with pytest.raises(SystemExit, match="2"):
        run_shards.main(["resp"])
    assert "no shard is named 'resp'; the shards are: packaging unit" in capsys.readouterr().err


def test_workflows_call_only_existing_targets():
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    workflows = "".join(each.read_text() for each in ROOT.glob(".github/workflows/*.yml"))
    assert {"test-all"} <= {*re.findall(r"run: make (\S+)", workflows)} <= {*targets}
