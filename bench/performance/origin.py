"""What is measured, and where. All results of one page must agree in this."""

import platform
import subprocess
from pathlib import Path
from typing import TypedDict

from bench.installation import ROOT
from bench.performance.page import OUTPUTS
from bench.scenarios.results import MachineInfo, header

_BUILD = (
    "import cluster; from cluster.state import machine; "
    "print(machine.__file__); print(cluster.__path__[0])"
)


class Origin(TypedDict):
    commit: str
    host: str
    machine: MachineInfo
    smoke: bool


class RefusedError(Exception):
    """The measurement cannot begin or go on; the message has the remedy."""


def present_origin(*, is_smoke: bool, root: Path = ROOT) -> Origin:
    """Raises RefusedError if files differ from the commit, except in a smoke run."""
    others = [f":!{each}" for each in OUTPUTS]
    if not is_smoke and (changed := _git(root, "status", "--short", "--", ".", *others)):
        raise RefusedError(
            f"the figures must be those of a commit: commit or stash these files first\n{changed}"
        )
    return {
        "commit": _git(root, "rev-parse", "--short=8", "HEAD").strip(),
        "host": platform.node(),
        "machine": header("performance", {})["machine"],
        "smoke": is_smoke,
    }


def check_build(python: Path, *, is_smoke: bool) -> None:
    """Raises RefusedError unless this Python has a compiled build of the present sources."""
    try:
        module, package = _output(str(python), "-I", "-c", _BUILD).splitlines()
    except (OSError, subprocess.CalledProcessError):
        raise RefusedError(f"{python} has no Flo: run `make compile`") from None
    if module.endswith(".py"):
        raise RefusedError(f"the Flo of {python} is not compiled: run `make compile`")
    if is_smoke:
        return
    for source in (*(ROOT / "cluster").rglob("*.py"), *(ROOT / "flo").rglob("*.py")):
        name = source.relative_to(ROOT)
        built = Path(package).parent / name
        if not built.is_file() or built.read_bytes() != source.read_bytes():
            raise RefusedError(f"the Flo of {python} has another {name}: run `make compile`")


def _git(root: Path, *arguments: str) -> str:
    try:
        return _output("git", "-C", str(root), *arguments)
    except (OSError, subprocess.CalledProcessError):
        raise RefusedError("this needs git, and a clone of Flo's repository") from None


def _output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout
