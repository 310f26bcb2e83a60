"""Releases the .dev version of this checkout, in two local commits.

The first sets the version. The second adds what that commit promises: its compatibility list, its
snippet index and, if it closes a level, its stored data. Both are made in a temporary worktree, so
a failure leaves the checkout as it was. Nothing is pushed. See tests/releases/README.md.
"""

import argparse
import json
import os
import re
import runpy
import shutil
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import NamedTuple

_ROOT = Path(__file__).parents[1]
_VERSION = "flo/_version.py"
_PINNED = "tests/promises/releases.json"


class ReleaseError(Exception):
    """The message names the mistake and its remedy."""


class Plan(NamedTuple):
    dev_version: str
    version: str
    closes_level: bool
    with_backup: bool


def plan_release(root: Path, *, with_backup: bool = False) -> Plan:
    """Checks all that can be checked before the work. Raises ReleaseError."""
    if changes := _git(root, "status", "--porcelain", "--untracked-files=normal"):
        raise ReleaseError(f"commit or stash these changes first:\n{changes}")
    dev_version = runpy.run_path(str(root / _VERSION))["__version__"]
    version = dev_version.partition(".dev")[0]
    folder = root / "tests" / "releases" / version
    pinned = json.loads((root / _PINNED).read_text())
    if version in pinned or any(folder.glob("*.xz")):
        raise ReleaseError(f"{version} is already released: set a later .dev version in {_VERSION}")
    if not re.fullmatch(r"\d+\.\d+\.\d+\.dev\d+", dev_version):
        raise ReleaseError(f"{_VERSION} has {dev_version}: give it the form 1.2.3.dev0")
    level = runpy.run_path(str(root / "cluster" / "levels.py"))["LEVELS"][-1]
    newest = max(version, level.release, *pinned, key=lambda each: [*map(int, each.split(".")[:3])])
    if newest != version:
        raise ReleaseError(f"{version} is older than {newest}: raise the version in {_VERSION}")
    if f"\n## {version} (unreleased)\n" not in (root / "CHANGELOG.md").read_text():
        raise ReleaseError(f"CHANGELOG.md lacks the section `## {version} (unreleased)`: add it")
    closes_level = level.release == version
    if closes_level:
        if not (folder / "write.py").exists():
            raise ReleaseError(
                f"tests/releases/{version}/write.py is missing: commit one that stores what level"
                f" {level.number} adds, as tests/releases/README.md shows"
            )
    elif not any((folder.parent / level.release).glob("*.xz")):
        raise ReleaseError(
            f"level {level.number} belongs to {level.release}, which was never released: name"
            f" {version} in its row of cluster/levels.py"
        )
    elif with_backup:
        raise ReleaseError(f"{version} has no level, and so no stored data: leave out --backup")
    return Plan(dev_version, version, closes_level, with_backup)


def release(root: Path, plan: Plan) -> str:
    """Adds the two commits to the present branch, and returns the first. Raises ReleaseError."""
    with TemporaryDirectory(prefix="flo-release-") as directory:
        tree = Path(directory) / "tree"
        _git(root, "worktree", "add", "--detach", str(tree))
        try:
            commit = _set_version(tree, plan)
            _git(root, "merge", "--ff-only", _record(tree, plan, commit))
        finally:
            _git(root, "worktree", "remove", "--force", str(tree))
    return commit


def _set_version(tree: Path, plan: Plan) -> str:
    for path, old, new in (
        (tree / _VERSION, f'"{plan.dev_version}"', f'"{plan.version}"'),
        (tree / "CHANGELOG.md", f"## {plan.version} (unreleased)", f"## {plan.version}"),
    ):
        path.write_text(path.read_text().replace(old, new, 1))
    _step(tree, "Writing the reference pages", "scripts.reference")
    return _commit(tree, f"Release {plan.version}", "The next commit names this one by its hash.")


def _record(tree: Path, plan: Plan, commit: str) -> str:
    version = plan.version
    tests = ["tests/unit/test_released.py", "tests/promises/test_public_names.py"]
    if plan.closes_level:
        _step(tree, "Recording the stored data", "tests.releases.make", version, commit)
        _step(tree, "Exporting it", "tests.releases.export", version)
        tests += ["tests/releases/test_states.py", "tests/releases/test_reading.py"]
    if plan.with_backup:
        _step(tree, "Recording a backup", "tests.releases.make_backup", version)
        tests += ["tests/releases/test_backup.py"]
    _step(tree, "Writing the compatibility list and index", "tests.promises.write", version, commit)
    _step(tree, "Testing the result", "pytest", "-q", "-x", "-k", "not superseded", *tests)
    if changed := _git(tree, "diff", "--name-only", "--", ".", f":!{_PINNED}"):
        raise ReleaseError(f"a step changed these files, but may only add new ones:\n{changed}")
    return _commit(tree, f"Pin {version}", "Later versions are tested against these files.")


def _step(tree: Path, title: str, *command: str) -> None:
    """Runs a Python module of the worktree, without the FLO_ settings of the caller."""
    _say(f"{title} ...")
    began = time.monotonic()
    environment = {name: text for name, text in os.environ.items() if not name.startswith("FLO_")}
    environment["PYTHONPATH"] = str(tree)
    # Shown only after a failure: the recorded programs log errors on purpose.
    with TemporaryFile("w+", errors="replace") as log:
        python = [sys.executable, "-m", *command]
        exit_code = subprocess.call(python, cwd=tree, env=environment, stdout=log, stderr=log)
        log.seek(0)
        printed = log.read()
    if exit_code:
        sys.stderr.write(printed)
        raise ReleaseError(f"`python -m {command[0]}` failed: fix the error above, and try again")
    _say(f"  done in {time.monotonic() - began:.0f} s")


def _commit(tree: Path, subject: str, body: str) -> str:
    _git(tree, "add", "--all")
    _git(tree, "commit", "-m", subject, "-m", body)
    return _git(tree, "rev-parse", "HEAD")


def _git(tree: Path, *arguments: str) -> str:
    ran = subprocess.run(["git", *arguments], cwd=tree, capture_output=True, text=True, check=False)
    if ran.returncode:
        raise ReleaseError(f"`git {arguments[0]}` failed: {ran.stderr.strip()}")
    return ran.stdout.rstrip()


def _check_programs() -> None:
    for program in ("git", "tar", "xz"):
        if not shutil.which(program):
            raise ReleaseError(f"{program} is not on the PATH: install it")
    if "GNU" not in subprocess.getoutput("tar --version"):
        raise ReleaseError("the stored data needs GNU tar: put it on the PATH as `tar`")


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m scripts.release", description=__doc__)
    parser.add_argument("--dry-run", action="store_true", help="only check that it can begin")
    parser.add_argument("--backup", action="store_true", help="also keep a backup of this release")
    options = parser.parse_args()
    try:
        _check_programs()
        plan = plan_release(_ROOT, with_backup=options.backup)
        if options.dry_run:
            _say(f"{plan.dev_version} can be released as {plan.version}.")
            return
        _say(f"Releasing {plan.version}, which takes a few minutes.")
        commit = release(_ROOT, plan)
    except ReleaseError as error:
        sys.exit(f"Not released: {error}")
    except KeyboardInterrupt:
        sys.exit("Not released: interrupted")
    _say(f"{plan.version} is commit {commit[:7]}. Nothing was pushed.")
    _say("Tests find it by that hash, so push the two new commits without a rebase or squash.")


if __name__ == "__main__":
    main()
