"""What `pip install .` makes of a checkout, and of sources that come without one."""

import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

from tests.support.prerequisites import require_program
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]


@pytest.fixture
def sources(tmp_path):
    """A copy of what a package is built from."""
    copy = tmp_path / "sources"
    copy.mkdir()
    for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, copy)
    for name in ("flo", "cluster", "bench"):
        built = shutil.ignore_patterns("__pycache__", "*.so", "COMMIT", "results")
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


@pytest.mark.nightly
def test_a_package_names_the_commit_that_it_was_built_from(sources):
    require_program("git")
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
        env={**child_environment(), "CC": "no-such-compiler -O1", **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def test_a_build_that_must_compile_says_what_is_missing(sources):
    ended = wheel_of(sources, FLO_COMPILE="1")
    assert ended.returncode != 0
    assert "FLO_COMPILE=1, but this is missing: a C compiler (no-such-compiler" in ended.stdout


@pytest.mark.nightly
def test_a_build_that_may_compile_does_without(sources):
    ended = wheel_of(sources, FLO_COMPILE="auto")
    assert ended.returncode == 0
    assert "flo: not compiled, since this is missing: a C compiler" in ended.stdout
    (wheel,) = (sources.parent / "wheels").iterdir()
    assert wheel.name.endswith("-py3-none-any.whl")
    check_benches(wheel, sources)


def check_benches(wheel, sources):
    """They work without a checkout, in a directory with a user's modules of the same names."""
    site, home = sources.parent / "site", sources.parent / "home"
    with zipfile.ZipFile(wheel) as package:
        package.extractall(site)
    needed = {
        each.relative_to(sources)
        for each in sources.glob("bench/**/*")
        if each.is_file() and each.suffix != ".md" and each.name != "counters.json"
    }
    assert Path("bench/chaos/power_shim.c") in needed
    assert not [each for each in needed if not (site / each).exists()]
    home.mkdir()
    own = [home / f"{name}.py" for name in ("bench", "cluster", "flo", "tests")]
    for module in own:
        module.write_text("raise SystemExit('a module of the user was imported')")
    # -S keeps the editable installation away. Nodes have it, but PYTHONPATH comes first.
    path = os.pathsep.join((str(site), sysconfig.get_path("platlib")))
    environment = child_environment(PYTHONPATH=path, HOME=str(home), FLO_ACCESS="required")

    def python(*words):
        command = (sys.executable, "-S", "-P", *words)
        return subprocess.run(
            command, cwd=home, env=environment, capture_output=True, text=True, check=False
        )

    briefly = ("--count", "20", "--warmup", "0", "--repetitions", "1", "--keys", "100")
    small = ("--nodes", "1", "--partitions", "1", "--clients", "leaders", "--outstanding", "1")
    ran = python("-m", "flo", "bench", "run", "--operations", "put", *briefly, *small)
    assert ran.returncode == 0, ran.stderr
    assert "\nflo        put " in ran.stdout
    refused = python("-m", "bench", "rolling", "--from", "HEAD")
    assert refused.returncode == 2
    assert "commits need a clone of the repository" in refused.stderr
    program = (
        "import sys, bench.chaos.run, bench.__main__, bench.installation as here\n"
        "print(here.ROOT, here.cache_directory().parents[1])\n"
        "print({'tests', 'pytest', 'matplotlib', 'ironflow'} & sys.modules.keys())"
    )
    environment.pop("XDG_CACHE_HOME", None)
    loaded = python("-c", program)
    assert loaded.stdout == f"{site} {home / '.cache' / 'flo'}\nset()\n", loaded.stderr
    assert sorted(home.iterdir()) == own
    (home / "project" / "bench").mkdir(parents=True)
    (home / "project" / "bench" / "speed.py").write_text("print('mine')")
    environment["PYTHONPATH"] = os.pathsep.join((str(home / "project"), path))
    assert python("-m", "bench.speed").stdout == "mine\n"


def test_an_unknown_way_to_build_is_refused(sources):
    ended = wheel_of(sources, FLO_COMPILE="yes")
    assert ended.returncode != 0
    assert "FLO_COMPILE is 0, 1 or auto, not yes" in ended.stdout
