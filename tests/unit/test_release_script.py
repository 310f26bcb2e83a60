"""`make release` in a small repository, with stand-ins for the programs that it runs."""

import os
from functools import partial

import pytest

from scripts import release as script
from scripts.release import ReleaseError, plan_release, release

WRITE = "tests/releases/0.10.0/write.py"
PAST = "tests/releases/0.9.0/three.tar.xz"


def version(number):
    return {
        "flo/_version.py": f'__version__ = "{number}"\n',
        "CHANGELOG.md": f"# Changelog\n\n## {number.partition('.dev')[0]} (unreleased)\n",
    }


def level(of):
    text = f"import types\nLEVELS = [types.SimpleNamespace(number=7, release={of!r})]"
    return {"cluster/levels.py": text}


@pytest.fixture
def git(tmp_path, monkeypatch):
    for name in [each for each in os.environ if each.startswith("GIT_")]:
        monkeypatch.delenv(name)
    for scope in ("GLOBAL", "SYSTEM"):
        monkeypatch.setenv(f"GIT_CONFIG_{scope}", os.devnull)
    for name in ("AUTHOR_NAME", "AUTHOR_EMAIL", "COMMITTER_NAME", "COMMITTER_EMAIL"):
        monkeypatch.setenv(f"GIT_{name}", "test")
    return partial(script._git, tmp_path)


@pytest.fixture
def repository(tmp_path, git):
    def make(changes):
        files = {
            WRITE: "",
            PAST: "",
            "tests/promises/releases.json": '{"0.9.0": "abc", "0.8.1.dev0": "def"}',
        }
        for name, text in (files | version("0.10.0.dev0") | level("0.10.0") | changes).items():
            if text is not None:
                (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
                (tmp_path / name).write_text(text)
        git("init")
        script._commit(tmp_path, "Begin", "")
        return tmp_path

    return make


@pytest.fixture
def steps(monkeypatch):
    """Each step leaves a file with its arguments."""

    def step(tree, _title, module, *arguments):
        (tree / module).write_text(" ".join(arguments))

    monkeypatch.setattr(script, "_step", step)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({WRITE: None}, f"{WRITE} is missing"),
        (version("0.9.0"), "0.9.0 is already released"),
        (version("0.9.0.dev1") | {PAST: None}, "0.9.0 is already released"),
        ({"tests/releases/0.10.0/three.tar.xz": ""}, "0.10.0 is already released"),
        (version("0.10.0"), "the form 1.2.3.dev0"),
        (version("0.9.1.dev0"), "older than 0.10.0"),
        (version("0.11.0.dev0"), "0.10.0, which was never released"),
        ({"CHANGELOG.md": ""}, "CHANGELOG.md lacks"),
        (level("0.9.0"), "leave out --backup"),
    ],
)
def test_refusals(repository, changes, message):
    with pytest.raises(ReleaseError, match=message):
        plan_release(repository(changes), with_backup=True)


@pytest.mark.parametrize("name", [WRITE, "untracked"])
def test_a_dirty_tree_is_refused(repository, name):
    root = repository({})
    (root / name).write_text("new")
    with pytest.raises(ReleaseError, match=f"commit or stash.*\n.*{name}"):
        plan_release(root)


def test_the_second_commit_records_the_first(repository, git, steps):
    root = repository({})
    commit = release(root, plan_release(root))
    assert git("log", "--format=%s").splitlines() == ["Pin 0.10.0", "Release 0.10.0", "Begin"]
    assert git("rev-parse", "HEAD~") == commit
    assert git("show", f"{commit}:flo/_version.py") == '__version__ = "0.10.0"'
    assert git("show", f"{commit}:CHANGELOG.md").endswith("## 0.10.0")
    for module in ("tests.releases.make", "tests.promises.write"):
        assert (root / module).read_text() == f"0.10.0 {commit}"
    assert (root / "tests.releases.export").read_text() == "0.10.0"


def test_a_release_without_a_level_stores_no_data(repository, steps):
    root = repository(version("0.9.1.dev0") | level("0.9.0"))
    release(root, plan_release(root))
    assert [each.name for each in root.glob("tests.*")] == ["tests.promises.write"]


def assert_fails_without_a_trace(root, git, message):
    with pytest.raises(ReleaseError, match=message):
        release(root, plan_release(root))
    assert (git("log", "--all", "--format=%s"), git("status", "--porcelain")) == ("Begin", "")
    assert len(git("worktree", "list").splitlines()) == 1


def test_a_failed_step_changes_nothing(repository, git, capsys):
    root = repository({"scripts/__init__.py": "", "scripts/reference.py": "1 / 0"})
    assert_fails_without_a_trace(root, git, "scripts.reference` failed")
    assert "ZeroDivisionError" in capsys.readouterr().err


def test_no_step_may_overwrite_a_file(repository, git, steps):
    root = repository({"tests.releases.export": "of a past release"})
    assert_fails_without_a_trace(root, git, "may only add new ones:\ntests.releases.export")
