"""Lets commands import Flo's `cluster` and `bench` beside a project's modules of those names."""

import os
import sys

from flo._util.server_check import Package, found_instead, hides
from flo._util.system import IS_POSIX, NO_SERVER


def claim_server() -> None:
    """`claim_package` for a command that runs the server. Raises ImportError on Windows."""
    if not IS_POSIX:
        raise ImportError(NO_SERVER)
    claim_package("cluster")


def claim_package(package: Package) -> None:
    """Takes directories with another module of that name off the path of this process and its
    children, so it is only for commands that run no code of the user.

    Raises ImportError if the other module is already imported, or installed as a library.
    """
    if package not in sys.modules or not found_instead(package):
        sys.path[:] = [each for each in sys.path if not hides(str(each), package)]
        if given := os.environ.get("PYTHONPATH"):
            kept = [each for each in given.split(os.pathsep) if not hides(each, package)]
            os.environ["PYTHONPATH"] = os.pathsep.join(kept)
    if found := found_instead(package):
        raise ImportError(
            f"`import {package}` finds {found}, not the package of Flo. Rename that module, or"
            " install Flo in a separate environment"
        )
