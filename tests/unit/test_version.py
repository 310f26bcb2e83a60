"""What a version says of itself: its number, and the commit where one is known."""

import subprocess

import pytest

import flo
from flo import _version
from tests.support.prerequisites import require_program

PROGRAM = ["git", "-c", "user.name=Flo", "-c", "user.email=flo@localhost"]


@pytest.fixture(autouse=True)
def has_git():
    require_program("git")


@pytest.fixture
def package(tmp_path):
    """Where a copy of the package lies: nothing around it says where it is from."""
    package = tmp_path / "flo"
    package.mkdir()
    (package / "client.py").touch()
    return package


def git(package, *arguments):
    ran = subprocess.run(
        [*PROGRAM, *arguments], cwd=package.parent, check=True, capture_output=True, text=True
    )
    return ran.stdout.strip()


def check_in(package):
    git(package, "init")
    git(package, "add", ".")
    git(package, "commit", "--message", "All")
    return git(package, "rev-parse", "HEAD")


def test_the_full_version_begins_with_the_number():
    assert _version.full_version().split(" (commit ")[0] == flo.__version__


def test_a_checkout_is_asked_for_its_commit(package):
    assert check_in(package).startswith(_version.commit_of(package))


def test_a_work_tree_of_its_own_is_a_checkout_too(package, tmp_path):
    commit = check_in(package)
    git(package, "worktree", "add", "other")
    assert commit.startswith(_version.commit_of(tmp_path / "other" / "flo"))


def test_a_built_package_has_it_in_a_file(package):
    check_in(package)
    (package / _version.COMMIT_FILE).write_text("5df20b3\n")
    assert _version.commit_of(package) == "5df20b3"


def test_a_release_has_none(package):
    assert _version.commit_of(package) is None


def test_the_repository_of_something_else_is_not_taken_for_its_own(package):
    (package / "client.py").rename(package.parent / "something.py")
    check_in(package)
    (package / "client.py").touch()
    assert _version.commit_of(package) is None


def test_a_broken_repository_is_none(package):
    check_in(package)
    inner = package / "lib" / "flo"
    inner.mkdir(parents=True)
    (inner.parent / ".git").mkdir()
    assert _version.commit_of(inner) is None


def test_without_git_there_is_none(package, monkeypatch):
    check_in(package)
    monkeypatch.setenv("PATH", "")
    assert _version.commit_of(package) is None
