"""The shell commands of the manual's recovery page."""

import os
import re
import sys
from pathlib import Path

from tests.support.processes import child_environment

_PAGE = Path(__file__).parents[2] / "docs" / "reference" / "recovery.md"


def recipe(heading):
    """The code blocks under a heading."""
    section = _PAGE.read_text().split(f"# {heading}\n")[1].partition("\n##")[0]
    return re.findall(r"```text\n(.*?)```", section, re.DOTALL)


def shell_environment():
    """One in which a shell finds `flo`."""
    return child_environment(PATH=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
