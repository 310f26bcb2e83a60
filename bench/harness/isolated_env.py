"""Installs packages outside the project's environment, for separate programs.

The official SDK has the same import name as ours, so the two never share an environment.
"""

import fcntl
import hashlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.installation import cache_directory

OFFICIAL_SDK = "flo-python==0.1.2"
REDIS = "redis==5.2.1"

_INSTALL_TIMEOUT_S = 300


class NotInstalledError(Exception):
    """The package could not be installed; the message says why."""


def installed(*requirements: str) -> Path:
    """The directory of Python packages, for PYTHONPATH; installs them if needed.

    Concurrent processes install them only once. Raises NotInstalledError.
    """
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "install", "--quiet"]
    name = requirements[0].replace("==", "-")
    if len(requirements) > 1:
        name += f"-{_digest(requirements)}"
    return _installed(name, [*pip, *requirements, "--target"])


def installed_from_npm(*packages: str) -> Path:
    """The same for JavaScript packages and NODE_PATH."""
    npm = ["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]
    return _installed(f"npm-{_digest(packages)}", [*npm, *packages, "--prefix"]) / "node_modules"


def installed_from_conda(package: str) -> Path:
    """The directory with the programs of a conda-forge package. They must work when moved."""
    create = ["micromamba", "create", "--yes", "--quiet", "--override-channels", "-c"]
    return _installed(package.replace("=", "-"), [*create, "conda-forge", package, "-p"]) / "bin"


def run_apart(paths: Sequence[Path], *arguments: str) -> "subprocess.Popen[str]":
    """Starts Python with imports from `paths` and the standard library only."""
    search = ":".join(map(str, paths))
    # -S leaves out the packages beside this interpreter, -P the directory of the program.
    python = [sys.executable, "-S", "-P", *arguments]
    return subprocess.Popen(
        ["env", f"PYTHONPATH={search}", *python],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def _digest(packages: Sequence[str]) -> str:
    return hashlib.sha256(" ".join(packages).encode()).hexdigest()[:8]


def _installed(name: str, command: Sequence[str]) -> Path:
    """`command` installs into the directory that is appended to it."""
    parent = cache_directory()
    try:
        parent.mkdir(parents=True, exist_ok=True)
        lock = (parent / f"{name}.lock").open("w")
    except OSError as error:
        raise NotInstalledError(
            f"cannot write to {parent}: {error.strerror}; set XDG_CACHE_HOME to a writable "
            "directory"
        ) from None
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        target = parent / name
        if not target.is_dir():
            _install(command, target)
        return target


def _install(command: Sequence[str], target: Path) -> None:
    # Renamed when complete, so that an interrupted installation is not mistaken for a complete one.
    with tempfile.TemporaryDirectory(dir=target.parent) as unfinished:
        made = Path(unfinished) / "packages"
        try:
            ended = subprocess.run(
                [*command, str(made)],
                capture_output=True,
                text=True,
                timeout=_INSTALL_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise NotInstalledError(
                f"{target.name}: the installation timed out after {_INSTALL_TIMEOUT_S} s"
            ) from None
        except FileNotFoundError:
            raise NotInstalledError(f"{command[0]} is not on the PATH") from None
        if ended.returncode:
            said = ended.stderr.strip() or "the installation failed"
            raise NotInstalledError(f"{target.name}: {said}")
        shutil.move(made, target)
