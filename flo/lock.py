"""Distributed locks, from `client.lock`. See docs/data/key-value.md#locks for the guarantees.

A lock is a key with a time to live. The client that creates the key holds the lock and renews it;
the key's version is the fencing token. A release writes another value, which wakes the waiters and
expires at once.
"""

import asyncio
import logging
import os
import secrets
from collections.abc import Callable
from math import inf
from time import monotonic
from types import TracebackType
from typing import NamedTuple, TypeAlias
from weakref import WeakKeyDictionary, WeakValueDictionary

from flo._rpc.caller import RpcCaller
from flo._rpc.retry_loop import PAUSES
from flo._validation.names import encode_key
from flo.exceptions import (
    ConflictError,
    FloError,
    LockLostError,
    LockNotAcquiredError,
    NotFoundError,
)
from flo.functions._runtime.durable.refusals import check_lock
from flo.kv import KVOperations
from flo.types import GetOptions, GetResult, KVExpireOptions, PutOptions, WaitFor
from flo.wire.messages.core import KvExpire

NEWS_MAX_S = 1.0
"""Nobody is told when a key expires, so those who wait look this often."""
_NEWS_FIRST_S = 0.05
"""The first look comes earlier: a release between two requests is not noticed."""
_RENEWALS = 3
"""How often a lock is renewed in its time to live."""
_ASK_AGAIN_S = 0.1
_NOT_RENEWED = "the lock was not renewed in time"
_USED_SHARE = 0.9
"""The part of the time to live that a holder uses, so that its work can end before another one's
begins, also if their clocks run at somewhat different speeds."""
RELEASED = b"(released)"
_RELEASED_MS = 20
_RELEASE_S = 5.0

_logger = logging.getLogger("flo")


class AcquireOptions(NamedTuple):
    """How a lock is taken. `wait_s` may be infinite."""

    namespace: bytes
    ttl_ms: int
    wait_s: float
    owner: str


class _WaitQueue(asyncio.Lock):
    """Those who wait for one lock with the same client. Only the first asks the cluster, so that a
    release does not make all of them ask at once."""

    owner = ""
    """Who of them has the lock."""


_Lines: TypeAlias = "WeakValueDictionary[tuple[bytes, str], _WaitQueue]"
_lines: WeakKeyDictionary[RpcCaller, _Lines] = WeakKeyDictionary()
"""By client, while it is open, then by namespace and key."""


class Lock:
    """A distributed lock that expires if its holder dies, from `client.lock`.

    It is not reentrant. Waiters that share a client acquire it in the order of their requests.

    Example:
        async with client.lock("report", ttl="30s") as lock:
            print(lock.token > 0)  # True
    """

    def __init__(
        self, caller: Callable[[], RpcCaller], kv: KVOperations, key: str, terms: AcquireOptions
    ) -> None:
        self._caller = caller
        self._kv = kv
        self._key = key
        self._namespace, self._ttl_ms, self._wait_s, self._owner = terms
        self._usable_s = self._ttl_ms / 1000 * _USED_SHARE
        self._reset()

    def _reset(self) -> None:
        self._process = os.getpid()
        self._turn = asyncio.Lock()
        """For those who share this object: its fields are about one holder."""
        self._line: _WaitQueue | None = None
        self._token = 0
        self._until_s = -inf
        """By the monotonic clock: the holder may rely on the lock until then."""
        self._why = "the lock is not held"
        self._renewing: asyncio.Task[None] | None = None
        self._scope: asyncio.Timeout | None = None

    def _leave_to_parent(self) -> None:
        """A forked child does not hold what its parent holds, and must not release it."""
        if self._process != os.getpid():
            self._reset()
            self._why = "a forked process does not inherit the lock"

    @property
    def key(self) -> str:
        """The key under which the lock is stored."""
        return self._key

    @property
    def token(self) -> int:
        """The fencing token, which increases with each holder. 0 until first acquired.

        Pass it to the protected resource, which should reject tokens lower than one it has seen.
        """
        return self._token

    def check(self) -> None:
        """Checks that the lock is still held, without sending a request.

        Raises:
            LockLostError: The lock is not held.

        Example:
            async with client.lock("report") as lock:
                lock.check()
        """
        self._leave_to_parent()
        if monotonic() >= self._until_s:
            raise LockLostError(f"{self._key}: {self._why}")

    async def acquire(self) -> bool:
        """Acquires the lock, and renews it until `release`.

        Call `release` even if the lock was lost, and `check` before each step that needs the lock.
        Prefer `async with`, which always releases the lock, and cancels its body if the lock is
        lost.

        Returns:
            True, or False if the lock did not become free within its `wait` time.

        Raises:
            FloError: The cluster was unreachable in that time. The lock may have been acquired, and
                then stays held until its time to live ends.

        Example:
            lock = client.lock("report", wait=0)
            if await lock.acquire():
                await lock.release()
        """
        check_lock(self._key)
        self._leave_to_parent()
        until_s = monotonic() + self._wait_s
        if not await _entered(self._turn, until_s):
            self._why = f"{self._owner} has it"
            return False
        is_taken = False
        try:
            lines = _lines.setdefault(self._caller(), WeakValueDictionary())
            line = lines.setdefault((self._namespace, self._key), _WaitQueue())
            if await _entered(line, until_s):
                self._line = line
                is_taken = await self._take(until_s)
            else:
                others = "other tasks in this program are waiting for the lock"
                self._why = f"{line.owner} has it" if line.owner else others
        finally:
            if not is_taken:
                self._leave_line()
                self._turn.release()
        return is_taken

    async def release(self) -> bool:
        """Releases the lock. If the cluster is unreachable, it expires after its time to live.

        Returns:
            Whether the lock was held until this call.

        Example:
            lock = client.lock("report")
            await lock.acquire()
            print(await lock.release())  # True
        """
        self._leave_to_parent()
        renewing, self._renewing = self._renewing, None
        if renewing is None:
            return False
        renewing.cancel()
        left_s, self._until_s = self._until_s - monotonic(), -inf
        try:
            return left_s > 0 and await self._free(left_s)
        finally:
            self._leave_line()
            self._turn.release()

    async def __aenter__(self) -> "Lock":
        if not await self.acquire():
            raise LockNotAcquiredError(f"{self._key}: {self._why}")
        self._scope = asyncio.timeout_at(self._ends_at())
        await self._scope.__aenter__()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._leave_to_parent()
        scope, self._scope = self._scope, None
        was_ended = False
        try:
            if scope is not None:
                await scope.__aexit__(kind, error, traceback)
        except TimeoutError:
            was_ended = True
        was_held = await self.release()
        if was_ended or (kind is None and not was_held):
            raise LockLostError(f"{self._key}: {self._why}") from error

    # --- taking it ---

    async def _take(self, until_s: float) -> bool:
        # It tells whether a lock is ours after an answer that got lost.
        mark = f"{self._owner} {secrets.token_hex(8)}".encode()
        interruptions, failures, news_s = self._caller().interruptions, 0, _NEWS_FIRST_S
        found: GetResult | None = None
        while True:
            try:
                if found is None or found.value in (RELEASED, mark):
                    if await self._claim(found, mark):
                        return True
                    found = await self._kv.get(self._key)
                    continue
                left_s = until_s - monotonic()
                if left_s <= 0:
                    self._why = f"{owner_of(found)} has it"
                    return False
                before = found.version
                found = await news_of(self._kv, self._key, min(news_s, left_s))
                is_same = found is not None and found.version == before
                news_s = min(2 * news_s, NEWS_MAX_S) if is_same else _NEWS_FIRST_S
                failures = 0
            except FloError as error:
                is_over = monotonic() >= until_s or self._caller().interruptions != interruptions
                if not error.retryable or is_over:
                    raise
                failures += 1
            if failures:
                await asyncio.sleep(PAUSES.pause_s(failures))

    async def _claim(self, found: GetResult | None, mark: bytes) -> bool:
        """Tries to take a lock that is free, or that an earlier try has taken."""
        sent_s = monotonic()
        try:
            if found is not None and found.value == mark:
                token = found.version
                await self._kv.expire(self._key, self._ttl_ms, KVExpireOptions(cas_version=token))
            else:
                version = 0 if found is None else found.version
                options = PutOptions(ttl_ms=self._ttl_ms, cas_version=version)
                token = (await self._kv.put(self._key, mark, options)).version
        except (ConflictError, NotFoundError):
            return False
        if monotonic() >= sent_s + self._usable_s:
            return False  # The answer came too late: the next try renews it.
        self._token, self._until_s = token, sent_s + self._usable_s
        self._why = _NOT_RENEWED
        if self._line is not None:
            self._line.owner = self._owner
        self._renewing = asyncio.create_task(self._renew(), name=f"renew {self._key}")
        return True

    # --- keeping it ---

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(self._ttl_ms / 1000 / _RENEWALS)
            if not await self._renewed() or (self._scope is not None and self._scope.expired()):
                return self._lose()
            self._why = _NOT_RENEWED
            if self._scope is not None:
                self._scope.reschedule(self._ends_at())

    async def _renewed(self) -> bool:
        """Whether the lock was renewed before its time was over.

        While there is no answer, further nodes are asked: the first one may have fallen silent.
        """
        asked_s: dict[asyncio.Task[FloError | None], float] = {}
        is_first = True
        try:
            while (left_s := self._until_s - monotonic()) > 0:
                asking = asyncio.create_task(self._ask(left_s, leader=is_first))
                asked_s[asking], is_first = monotonic(), False
                next_s = max(left_s / 4, _ASK_AGAIN_S)
                answered, _ = await asyncio.wait(
                    asked_s, timeout=next_s, return_when=asyncio.FIRST_COMPLETED
                )
                for each in answered:
                    at_s, error = asked_s.pop(each), each.result()
                    if error is None and monotonic() < self._until_s:
                        self._until_s = at_s + self._usable_s
                        return True
                    if isinstance(error, ConflictError | NotFoundError):
                        self._why = (
                            "the lock expired by the cluster's clock, or another holder has it"
                        )
                        return False
                    self._why = f"{_NOT_RENEWED}: {error}"
                if answered:
                    await asyncio.sleep(next_s)
            return False
        finally:
            for asking in asked_s:
                asking.cancel()

    async def _ask(self, left_s: float, *, leader: bool) -> FloError | None:
        """Asks for a renewal, the leader or any node; the error if it fails."""
        key = encode_key(self._namespace, self._key)
        body = KvExpire(self._namespace, key, self._ttl_ms, self._token)
        try:
            caller = self._caller()
            partition = caller.partition_of(self._namespace, key) if leader else None
            # It may run twice, so it needs no session, which only the leader could open.
            await caller.call(body, partition=partition, timeout_ms=1000 * left_s)
        except FloError as error:
            return error
        return None

    def _lose(self) -> None:
        _logger.info("lost the lock %s: %s", self._key, self._why)
        self._until_s = -inf
        self._leave_line()
        if self._scope is not None and not self._scope.expired():
            self._scope.reschedule(asyncio.get_running_loop().time())

    def _leave_line(self) -> None:
        line, self._line = self._line, None
        if line is not None:
            line.owner = ""
            line.release()

    def _ends_at(self) -> float:
        """By the event loop's clock."""
        return asyncio.get_running_loop().time() + self._until_s - monotonic()

    async def _free(self, left_s: float) -> bool:
        options = PutOptions(ttl_ms=_RELEASED_MS, cas_version=self._token)
        timeout_ms = 1000 * min(left_s, _RELEASE_S)
        try:
            await self._kv.put(self._key, RELEASED, options, timeout_ms=timeout_ms)
        except ConflictError:
            self._why = "the lock had expired by the cluster's clock"
            return False
        except FloError as error:
            _logger.warning(
                "could not release the lock %s, which expires in %.1f s: %s",
                self._key,
                left_s / _USED_SHARE,
                error,
            )
        self._why = "the lock was released"
        return True


async def _entered(lock: asyncio.Lock, until_s: float) -> bool:
    """Whether an asyncio lock was free in time."""
    try:
        async with asyncio.timeout(None if until_s == inf else until_s - monotonic()):
            await lock.acquire()
    except TimeoutError:
        return False
    return True


async def news_of(kv: KVOperations, key: str, wait_s: float) -> GetResult | None:
    """The state of a lock after its next change, or after this time."""
    waiting = GetOptions(wait_ms=max(1, int(wait_s * 1000)), wait_for=WaitFor.CHANGE)
    return await kv.get(key, waiting) or await kv.get(key)


def owner_of(found: GetResult) -> str:
    """Who holds a lock, as it named itself."""
    named, _, _ = found.value.rpartition(b" ")
    return (named or found.value).decode(errors="replace")
