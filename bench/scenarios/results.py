"""The file of a run: a header with the command and the machine, and the rows."""

import json
import os
import platform
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypedDict, cast

from bench.installation import IS_CLONE, NODE_PYTHON, ROOT
from flo import __version__
from flo._version import commit_of


class MachineInfo(TypedDict):
    """Where it was measured."""

    cpu: str
    cores: int
    kernel: str
    python: str


class ResultsHeader(TypedDict):
    """What was measured."""

    command: str
    """The name of the bench."""
    begun: str
    """UTC."""
    flo: str
    commit: str | None
    """The git commit, with "-dirty" if files were changed; None if it is not known."""
    machine: MachineInfo
    settings: dict[str, object]
    """The options of the command."""


class ResultsFile(TypedDict):
    """A whole file."""

    header: ResultsHeader
    rows: Sequence[object]


class ResultsError(Exception):
    """The file was not written by a benchmark; the message names it."""


def header(command: str, settings: Mapping[str, object]) -> ResultsHeader:
    """The header for new results."""
    other = {NODE_PYTHON: os.environ[NODE_PYTHON]} if NODE_PYTHON in os.environ else {}
    return {
        "command": command,
        "begun": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "flo": __version__,
        "commit": _commit(),
        "machine": {
            "cpu": _cpu(),
            "cores": len(os.sched_getaffinity(0)),
            "kernel": platform.release(),
            "python": platform.python_version(),
        },
        "settings": {name: _plain(value) for name, value in settings.items()} | other,
    }


def save(path: Path, head: ResultsHeader, rows: Sequence[object]) -> None:
    """Writes or overwrites the file."""
    path.write_text(json.dumps({"header": head, "rows": rows}, indent=1) + "\n")


def load(path: Path) -> ResultsFile:
    """Reads a file written by `save`. Raises ResultsError."""
    try:
        content = cast(object, json.loads(path.read_text()))
    except OSError as error:
        raise ResultsError(f"{path}: {error.strerror}") from error
    except ValueError as error:
        raise ResultsError(f"{path} is not valid JSON: pass a file that --json wrote") from error
    if not isinstance(content, dict) or not {"header", "rows"} <= content.keys():
        raise ResultsError(f"{path} is not a benchmark result file: pass a file that --json wrote")
    return cast(ResultsFile, content)


def _plain(value: object) -> object:
    return str(value) if isinstance(value, Path) else value


def _commit() -> str | None:
    if not IS_CLONE:
        # git would describe the repository that the environment lies in.
        return commit_of(ROOT / "flo")
    command = ["git", "-C", str(ROOT), "describe", "--always", "--dirty", "--exclude=*"]
    try:
        ended = subprocess.run(
            [*command, "--abbrev=12"], capture_output=True, text=True, timeout=10, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    return ended.stdout.strip() or None


def _cpu() -> str:
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        name, _, value = line.partition(":")
        if name.strip() == "model name":
            return value.strip()
    return platform.machine()
