"""What a test needs besides Python: programs, packages, root, the git history."""

import os
import shutil
from contextlib import contextmanager

import pytest

from bench.harness.isolated_env import NotInstalledError


def require(is_present, what):
    """Skips the test without `what`, and fails it where CI is set."""
    if is_present:
        return
    if os.environ.get("CI"):
        pytest.fail(f"needs {what}")
    pytest.skip(f"needs {what}")


def require_program(*names):
    """The path of the first of these programs that is installed."""
    path = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])
    found = next(filter(None, (shutil.which(name, path=path) for name in names)), None)
    require(found, " or ".join(names))
    return found


@contextmanager
def require_packages():
    """Around the installers of `bench.harness.isolated_env`."""
    try:
        yield
    except NotInstalledError as error:
        require(False, f"a package that cannot be installed: {error}")
