"""Recycles Django's database connections around user code, as Django does around a request.

Django is imported here only after the program has imported it.
"""

import asyncio
import logging
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

_logger = logging.getLogger("flo.worker")


def is_configured() -> bool:
    if "django.db" not in sys.modules:
        return False
    # Another thread may still be importing it.
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings is not None and settings.configured


def recycling(_call: object) -> AbstractContextManager[None]:
    """A middleware, for a program in which Django `is_configured`."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return _in_this_thread()
    return _in_own_thread()


@contextmanager
def _in_this_thread() -> Iterator[None]:
    _close_old()
    try:
        yield
    finally:
        _close_old()


@contextmanager
def _in_own_thread() -> Iterator[None]:
    """Async code queries through `sync_to_async`, by default in one thread for the whole process,
    whose connection no job could close safely. So each call gets a thread at its first query, as
    a request does under ASGI."""
    from asgiref.sync import SyncToAsync, ThreadSensitiveContext
    from django.db import connections

    # `async with` on it would end the thread without closing its connections.
    context = ThreadSensitiveContext()
    token = SyncToAsync.thread_sensitive_context.set(context)
    try:
        yield
    finally:
        if executor := SyncToAsync.context_to_thread_executor.pop(context, None):
            executor.submit(connections.close_all)
            executor.shutdown(wait=False)
        SyncToAsync.thread_sensitive_context.reset(token)


def _close_old() -> None:
    from django.db import connections

    for connection in connections.all(initialized_only=True):
        if connection.in_atomic_block:
            continue  # It belongs to the code around, such as a test case.
        try:
            connection.close_if_unusable_or_obsolete()
        except Exception as error:  # Django has dropped it all the same, and the job is done.
            _logger.warning("cannot close the database connection %r: %s", connection.alias, error)
