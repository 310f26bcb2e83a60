"""Runs optimistic transactions of Redis commands, through Flo's clients or those of redis-py."""

import asyncio
import os
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, partial
from typing import Any, Generic, NamedTuple, Protocol, TypeAlias, TypeVar, cast

from flo.exceptions import ConflictError
from flo.functions._store.gateway import Gateway
from flo.jobs._calling import CALLING_LOOP, call, in_loop, resolved
from flo.jobs._errors import FlowliDriverError
from flo.wire.messages.redis import ATOMIC, TAG, TAGGED, RedisRead, RedisWrite, Watched
from flo.wire.phrases import TRANSIENT_REDIS_ERRORS
from flo.wire.resp import ReplyError, decode_reply
from flo.wire.shapes import pack

THREADS_MAX = 32
CONNECTIONS_MAX = 64
TURN_WAIT_S = 30

_T = TypeVar("_T")
Command: TypeAlias = tuple[bytes | str | float, ...]
Decision: TypeAlias = tuple[list[Command], _T]


class Transaction(NamedTuple, Generic[_T]):
    """`decide` gets the replies to `reads` as arguments, and returns writes and a result. The
    writes run atomically, unless a `watched` key has changed since before the reads."""

    watched: Sequence[bytes]
    reads: Sequence[Command]
    decide: Callable[..., Decision[_T]]


class ChangedError(Exception):
    """A watched key has changed, and nothing was written."""


class Transport(Protocol):
    async def run(self, transaction: Transaction[_T]) -> _T:
        """Raises ChangedError, FloError."""


class AsyncTransport:
    """For an asynchronous client, which only its own event loop may use."""

    def __init__(self, run: Callable[[Transaction[Any]], Any]) -> None:
        self._run = run

    async def run(self, transaction: Transaction[_T]) -> _T:
        if not in_loop() and CALLING_LOOP.get() is None:
            raise FlowliDriverError(
                "a blocking call needs a driver with a blocking client: flo.sync.FloClient or"
                " redis.Redis"
            )
        return cast(_T, await resolved(self._run(transaction)))


def in_turns(
    run: Callable[[Transaction[Any]], Any], pool_size: int
) -> Callable[[Transaction[Any]], Any]:
    """Uses at most half of a pool of redis-py, which raises an error when it is exhausted."""
    turns = asyncio.Semaphore(max(1, min(pool_size // 2, CONNECTIONS_MAX)))

    async def run_in_turn(transaction: Transaction[Any]) -> Any:
        try:
            async with asyncio.timeout(TURN_WAIT_S):
                await turns.acquire()
        except TimeoutError:
            raise FlowliDriverError(
                f"no connection became free in {TURN_WAIT_S} s: check the server, or make fewer"
                " calls at once",
                outcome="unknown",  # An earlier try may have run.
                retryable=True,
            ) from None
        try:
            return await run(transaction)
        finally:
            turns.release()

    return run_in_turn


class BlockingTransport:
    """For a blocking client."""

    def __init__(self, run: Callable[[Transaction[Any]], Any]) -> None:
        self._run = run

    async def run(self, transaction: Transaction[_T]) -> _T:
        return cast(_T, await call(partial(self._run, transaction), _threads(os.getpid())))


@cache
def _threads(_process: int) -> ThreadPoolExecutor:
    """Handlers cannot occupy these, so heartbeats go on. A forked process needs new ones."""
    return ThreadPoolExecutor(THREADS_MAX, "flo.jobs driver")


def _encoded(commands: Sequence[Command]) -> list[list[bytes]]:
    return [
        [part if isinstance(part, bytes) else str(part).encode() for part in command]
        for command in commands
    ]


def _checked(replies: list[Any]) -> list[Any]:
    for reply in replies:
        if isinstance(reply, ReplyError | Exception):
            told = reply.message if isinstance(reply, ReplyError) else reply
            raise FlowliDriverError(f"the server refused a command: {told}", outcome="unknown")
    return replies


async def run_on_flo(gateway: Gateway, transaction: Transaction[_T]) -> _T:
    keys, reads, decide = transaction
    slot = gateway.home(TAG)
    commands = _encoded([("WATCH", *keys), *reads] if keys else reads)
    replies: list[Any] = []
    while rest := commands[len(replies) :]:
        answer = await gateway.ask(RedisRead(gateway.namespace, slot, TAGGED, pack(rest)), slot)
        replies += _checked([decode_reply(each) for each in answer.replies])
    watched: Watched = tuple(zip(keys, replies.pop(0), strict=True)) if keys else ()
    writes, result = decide(*replies)
    if writes:
        body = RedisWrite(gateway.namespace, slot, TAGGED | ATOMIC, pack(_encoded(writes)), watched)
        try:
            answer = await gateway.write(body, slot)
            while not answer.replies:  # A busy partition has put it off.
                answer = await gateway.write(body, slot)
        except ConflictError:
            raise ChangedError from None
        _checked([decode_reply(each) for each in answer.replies])
    return result


def _round_trips(transaction: Transaction[_T]) -> Generator[Sequence[Command], Any, _T]:
    """Yields the commands to send at once, and is sent their replies.

    They go to a bare connection of the pool. A pipeline of redis-py takes a round trip for each
    read after WATCH, and repeats an unwatched transaction that may have run.
    """
    keys, reads, decide = transaction
    watch: list[Command] = [("WATCH", *keys)] if keys else []
    replies = (yield [*watch, *reads]) if reads else []
    writes, result = decide(*replies[len(watch) :])
    if writes:
        *_, executed = yield [("MULTI",), *writes, ("EXEC",)]
        if executed is None:
            raise ChangedError
        _checked(executed)
    elif keys:
        yield [("UNWATCH",)]
    return result


async def run_on_redis(pool: Any, transaction: Transaction[_T]) -> _T:
    """With the pool of a blocking client, this never suspends."""
    with _redis_errors():
        try:
            connection = await resolved(pool.get_connection())
        except TypeError:  # Before redis-py 5.3.
            connection = await resolved(pool.get_connection("MULTI"))
        trips, replies = _round_trips(transaction), None
        try:
            while True:
                commands = _encoded(trips.send(replies))
                packed = connection.pack_commands(commands)
                # A health check may reconnect, which would forget the watched keys.
                await resolved(connection.send_packed_command(packed, check_health=replies is None))
                read = partial(connection.read_response, disable_decoding=True)
                replies = [await resolved(read()) for _ in commands]
        except StopIteration as end:
            return cast(_T, end.value)
        except ChangedError:
            raise
        except BaseException:
            # Its next user must not find our replies or watched keys.
            await resolved(connection.disconnect())
            raise
        finally:
            await resolved(pool.release(connection))


@contextmanager
def _redis_errors() -> Iterator[None]:
    import redis
    from redis.exceptions import TryAgainError

    try:
        yield
    except redis.RedisError as error:
        outages = (redis.ConnectionError, redis.TimeoutError, redis.ReadOnlyError, TryAgainError)
        is_outage = isinstance(error, outages) or str(error).startswith(TRANSIENT_REDIS_ERRORS)
        retryable = is_outage and not isinstance(error, redis.AuthenticationError)
        raise FlowliDriverError(
            f"Redis: {error}", outcome="unknown", retryable=retryable
        ) from error
