"""Watches the source files for `flo worker --reload`."""

import logging
import os
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from flo.exceptions import ValidationError


def check_reload() -> None:
    """Raises ValidationError."""
    if find_spec("watchfiles") is None:
        raise ValidationError(
            "--reload needs the package watchfiles: pip install 'flo-cluster[reload]'"
        )


async def on_changes(changed: Callable[[str], None]) -> None:
    """Calls `changed` with one of the Python files that have changed below the current directory,
    until it is cancelled."""
    from watchfiles import PythonFilter, awatch

    logging.getLogger("watchfiles").setLevel(logging.WARNING)
    watched = awatch(Path.cwd(), watch_filter=PythonFilter(), ignore_permission_denied=True)
    async for changes in watched:
        changed(os.path.relpath(min(path for _, path in changes)))  # noqa: ASYNC240
