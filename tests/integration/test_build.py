"""What `pip install .` makes of a checkout, and of sources that come without one."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.fixture
def sources(tmp_path):
    """A copy of what a package is built from."""
    copy = tmp_path / "sources"
    copy.mkdir()
    for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, copy)
    for name in ("flo", "cluster"):
        built = shutil.ignore_patterns("__pycache__", "*.so", "COMMIT")
        shutil.copytree(ROOT / name, copy / name, ignore=built)
    return copy


def run(*command, cwd):
    return subprocess.run(command, cwd=cwd, check=True, capture_output=True, text=True).stdout


def built(sources):
    """What the package says as its commit."""
    pip = (sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation")
    wheels = sources.parent / "wheels"
    run(*pip, "--wheel-dir", str(wheels), ".", cwd=sources)
    (wheel,) = wheels.iterdir()
    with zipfile.ZipFile(wheel) as package:
        assert "cluster/py.typed" in package.namelist()
        console = [each for each in sources.glob("flo/web/console/**/*") if each.is_file()]
        assert console
        assert {str(each.relative_to(sources)) for each in console} <= set(package.namelist())
        found = [package.read(name) for name in package.namelist() if name == "flo/COMMIT"]
    wheel.unlink()
    return found


@pytest.mark.skipif(shutil.which("git") is None, reason="there is no git")
def test_a_package_names_the_commit_that_it_was_built_from(sources):
    git = ("git", "-c", "user.name=Flo", "-c", "user.email=flo@localhost")
    run(*git, "init", cwd=sources)
    run(*git, "add", ".", cwd=sources)
    run(*git, "commit", "--message", "All", cwd=sources)
    commit = run(*git, "rev-parse", "HEAD", cwd=sources)
    assert built(sources) == [f"{commit[:7]}\n".encode()]
    assert not (sources / "flo" / "COMMIT").exists()
    # The build directory still has the file: it must not get into a package without a commit.
    shutil.rmtree(sources / ".git")
    assert built(sources) == []


def wheel_of(sources, **environment):
    """A build on a machine without a C compiler."""
    pip = (sys.executable, "-m", "pip", "wheel", "--no-deps", "--no-build-isolation", "--verbose")
    return subprocess.run(
        [*pip, "--wheel-dir", str(sources.parent / "wheels"), "."],
        cwd=sources,
        env={**os.environ, "CC": "no-such-compiler -O1", **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def test_a_build_that_must_compile_says_what_is_missing(sources):
    ended = wheel_of(sources, FLO_COMPILE="1")
    assert ended.returncode != 0
    assert "FLO_COMPILE=1, but this is missing: a C compiler (no-such-compiler" in ended.stdout


def test_a_build_that_may_compile_does_without(sources):
    ended = wheel_of(sources, FLO_COMPILE="auto")
    assert ended.returncode == 0
    assert "flo: not compiled, since this is missing: a C compiler" in ended.stdout
    (wheel,) = (sources.parent / "wheels").iterdir()
    assert wheel.name.endswith("-py3-none-any.whl")


def test_an_unknown_way_to_build_is_refused(sources):
    ended = wheel_of(sources, FLO_COMPILE="yes")
    assert ended.returncode != 0
    assert "FLO_COMPILE is 0, 1 or auto, not yes" in ended.stdout
