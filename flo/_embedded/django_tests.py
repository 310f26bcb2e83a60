"""Temporary directories that replace a project's own during Django's tests. Imports no Django."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path

from flo._rpc.environment import (
    DIRECTORY_AT_IMPORT,
    INHERITED_TEST_DIRECTORY,
    REPLACED_BY_PARENT,
    export_test_directory,
    is_under_pytest,
    names_django_settings,
)

_PROGRAMS = ("manage.py", "django-admin", "django/__main__.py")
_SUBPROCESS = -1
_replaced = set[str]()


def runner_id() -> int | None:
    """None outside of Django's tests; the worker's number with `--parallel`, -1 in a test's
    subprocess, and otherwise 0."""
    inherited = _SUBPROCESS if INHERITED_TEST_DIRECTORY else None
    modules = sys.modules
    if "django.conf" not in modules:
        return inherited
    is_configured = getattr(getattr(modules["django.conf"], "settings", None), "configured", False)
    # Not `mail.outbox`, which a mail backend can also create in production.
    is_set_up = hasattr(getattr(modules.get("django.test.utils"), "_TestState", None), "saved_data")
    # Both runners import the project, which may create a client, before that setup.
    is_command = sys.argv[1:2] == ["test"] and sys.argv[0].endswith(_PROGRAMS)
    has_project = is_configured or names_django_settings()
    is_pytest = has_project and "pytest_django.plugin" in modules and is_under_pytest()
    if is_set_up or is_command or is_pytest:
        return int(getattr(modules.get("django.test.runner"), "_worker_id", 0))
    return inherited


def replaces_variable(directory: str) -> bool:
    """Whether tests run, and have not set FLO_EMBEDDED to a temporary directory themselves. A
    change alone proves nothing, as settings may load a `.env` file."""
    if runner_id() is None or is_chosen_by_parent(directory):
        return False
    if runner_id() == _SUBPROCESS or directory == DIRECTORY_AT_IMPORT:
        return True
    return not _is_temporary(directory)


def is_chosen_by_parent(directory: str) -> bool:
    """Whether a test has given this subprocess a directory of its own."""
    return runner_id() == _SUBPROCESS and _real(directory) not in REPLACED_BY_PARENT


def _real(directory: object) -> str:
    return os.path.realpath(os.path.expanduser(str(directory)))


def _is_temporary(directory: str) -> bool:
    from tempfile import gettempdir

    return directory.startswith((f"{gettempdir()}/", f"{os.path.realpath(gettempdir())}/"))


def temporary_directory(replaces: object) -> Path:
    """The same for all tests of this runner and their subprocesses, and deleted when it exits."""
    runner = runner_id()
    directory = Path(INHERITED_TEST_DIRECTORY) if runner == _SUBPROCESS else _directory_of(runner)
    if runner != _SUBPROCESS:
        _replaced.update(_real(each) for each in (replaces, DIRECTORY_AT_IMPORT) if each)
        export_test_directory(str(directory), _replaced)
    return directory


def at_exit(action: Callable[[], object]) -> None:
    """Like `atexit.register`, but also in a forked worker, and only in the calling process."""
    from multiprocessing.util import Finalize

    Finalize(None, action, exitpriority=0)


@cache
def _directory_of(_runner: int | None) -> Path:
    from shutil import rmtree
    from tempfile import mkdtemp

    root = Path(mkdtemp(prefix="flo-test-"))

    def delete() -> None:
        with suppress(OSError):  # The node may still be creating files.
            (root / "data").rename(root / "deleted")
        rmtree(root, ignore_errors=True)

    at_exit(delete)
    return root / "data"
