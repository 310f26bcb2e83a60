"""Warnings that point at the line of the program that has called Flo."""

import sys
import warnings
from contextvars import ContextVar

deferred_warning: ContextVar[str] = ContextVar("flo_deferred_warning")
"""Set in the loop of a blocking client, for the thread that waits for the call."""


def warn(message: str) -> None:
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").startswith("flo."):
        if frame.f_code.co_qualname == "Job._serve":
            deferred_warning.set(message)
            return
        frame, level = frame.f_back, level + 1
    warnings.warn(message, stacklevel=level)
