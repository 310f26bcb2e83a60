"""Runs the function of `kv.transact` in the caller's thread, and its attempts in the client's."""

from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TypeVar

from flo._kv_transact import Attempts, check_function
from flo.exceptions import NotConnectedError, ValidationError
from flo.sync._kv_serializable import SerializableTransaction
from flo.sync._runner import Runner

_T = TypeVar("_T")


def transact(
    runner: Runner, new: Callable[[], Attempts], function: Callable[[SerializableTransaction], _T]
) -> _T:
    """The blocking form of `Attempts.run`."""
    check_function(function)
    runner = runner.pinned()
    attempts = runner.run(_called(new))
    try:
        while True:
            txn = runner.run(attempts.begin())
            try:
                result = _plain(function(SerializableTransaction(txn, runner)))
            except Exception as error:
                failure = error
            else:
                if runner.run(attempts.end(txn, has_failed=False)):
                    return result
                continue
            if runner.run(attempts.end(txn, has_failed=True)):
                raise failure
    finally:
        with suppress(NotConnectedError):  # The queues end with the client.
            runner.run(_called(attempts.close))


async def _called(function: Callable[[], _T]) -> _T:
    return function()


def _plain(returned: _T) -> _T:
    if isinstance(returned, Coroutine):
        returned.close()
        raise ValidationError(
            "the blocking client cannot run an `async def` function in transact: define it with "
            "`def`, or use flo.FloClient"
        )
    return returned
