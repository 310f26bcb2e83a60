"""Other releases of Flo, for nodes to run."""

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from bench.installation import IS_CLONE, ROOT


class ReleaseInterpreter(NamedTuple):
    """`command` is a Python that imports the release; it may begin with variables for `env`."""

    command: tuple[str, ...]


class NoSuchProgramError(Exception):
    """The message says what was tried."""


def find_program(name: str, directory: Path) -> ReleaseInterpreter:
    """The Python of another environment, or else a commit of this repository, which is unpacked
    into the new `directory`. Raises NoSuchProgramError."""
    if Path(name).is_file():
        return _checked(name, ReleaseInterpreter((str(Path(name).absolute()), "-P")))
    if not IS_CLONE:
        raise NoSuchProgramError(
            f"{name!r} is not a file, and commits need a clone of the repository: install that "
            "release into another environment, and pass the path of its Python"
        )
    git = ["git", "-C", str(ROOT), "archive", "--end-of-options", name, "flo", "cluster"]
    try:
        archive = subprocess.run(git, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise NoSuchProgramError(
            f"{name!r} is neither a file nor a commit of this clone: pass the path of another "
            "environment's Python, or a commit"
        ) from error
    directory.mkdir()
    subprocess.run(["tar", "-x", "-C", str(directory)], input=archive, check=True)
    return _checked(
        name, ReleaseInterpreter((f"PYTHONPATH={os.fspath(directory)}", sys.executable, "-P"))
    )


def _checked(name: str, program: ReleaseInterpreter) -> ReleaseInterpreter:
    command = ["env", *program.command, "-c", "import flo.cli, cluster.node"]
    ended = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL, check=False)
    if ended.returncode:
        reason = ended.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise NoSuchProgramError(f"{name!r} cannot run a node ({reason}): install Flo there")
    return program
