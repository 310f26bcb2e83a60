"""The attempts of one call of `kv.transact`, for both clients."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from inspect import isawaitable
from typing import TypeVar

from flo._kv_read_set import ReadSet, split_names
from flo._kv_txn_routing import TxnRouting
from flo._rpc.caller import RpcCaller, timeout_s
from flo._validation.names import decode_key, encode_key
from flo._worker.acks import explained, refused_acks
from flo.argument_types import Duration
from flo.exceptions import (
    ConflictError,
    FloError,
    RequestTimeoutError,
    ServerError,
    ValidationError,
)
from flo.kv_serializable import SerializableTransaction
from flo.wire.messages.core import Body, KvMget, Result
from flo.wire.messages.reservations import RESERVED_MS_MAX, reservation
from flo.wire.status import Ran, Reason

_LAST_SHARE = 0.1
"""Nothing waits for its turn in this last share of the time, where a commit would probably end
with an unknown outcome."""
STARVED_S = 0.2
"""A call reserves its keys when it has spent so long on at least two lost attempts."""
_RESERVATIONS_MAX = 3
_RESERVED_SPARE_S = 0.25
"""A reservation lasts this much beyond twice the attempt before it, unless the commit ends it."""
_ENDS_ACKS = (Reason.STALE_REPORT, Reason.UNKNOWN_OP)

_T = TypeVar("_T")


def check_function(function: object) -> None:
    if not callable(function):
        raise ValidationError(
            f"transact needs a function that takes the transaction, not {type(function).__name__}"
        )


class Attempts:
    """Call `begin`, the function and `end` until that returns true; in any case `close`."""

    def __init__(
        self,
        caller: Callable[[], RpcCaller],
        namespace: bytes,
        routing_key: str | bytes,
        timeout_ms: Duration | None,
    ) -> None:
        self._caller = caller
        self._namespace = namespace
        self._routing_key = encode_key(namespace, routing_key, "routing key")
        opened = caller()
        self._partition = opened.partition_of(namespace, self._routing_key)
        self._routing = TxnRouting(caller, namespace, self._partition, self._routing_key)
        self._budget_s = timeout_s(opened.timeout_ms if timeout_ms is None else timeout_ms)
        self._turn = opened.contention.new_turn(namespace)
        self._began_at = self._turn.now()
        """Of the present attempt, without its wait for the turn."""
        self._deadline = self._began_at + self._budget_s
        self._conflicts = 0
        self._losses = 0
        self._lost_s = self._last_lost_s = 0.0
        """Spent on the attempts that a reservation might have saved, and on the last of them."""
        self._reservations = 0
        self._reserved: set[bytes] = set()
        self._earlier: dict[bytes, object] = {}
        self._txn: SerializableTransaction | None = None

    async def run(self, function: Callable[[SerializableTransaction], Awaitable[_T]]) -> _T:
        check_function(function)
        try:
            while True:
                txn = await self.begin()
                try:
                    result = await _awaitable(function(txn))
                except Exception as error:
                    failure = error
                else:
                    if await self.end(txn, has_failed=False):
                        return result
                    continue
                # Outside the handler, or an error of the validation would carry this one along.
                if await self.end(txn, has_failed=True):
                    raise failure
        finally:
            self.close()

    async def begin(self) -> SerializableTransaction:
        reads = ReadSet(
            self._ask, self._namespace, self._partition, confirms_missing=self._losses > 1
        )

        async def fetch(keys: Sequence[bytes]) -> None:
            self._turn.enter_if_contended(keys)
            if self._turn.must_wait:
                await self._wait()
            await reads.fetch(keys)

        txn = SerializableTransaction(
            self._caller, self._namespace, self._partition, reads, fetch, routing=self._routing
        )
        self._txn = txn
        if self._conflicts:
            await self._wait()
            await self._reserve_if_starved()
            # It will probably read the same keys. If it reads no others and writes nothing, it
            # needs no validation, so writers cannot starve it.
            if len(self._earlier) > 1:
                await reads.prefetch(list(self._earlier))
        return txn

    async def end(self, txn: SerializableTransaction, *, has_failed: bool) -> bool:
        """True if the function's result or exception stands, false if it must run again."""
        txn._ended = True
        stands = await self._end(txn, has_failed=has_failed)
        if self._reserved:
            await self._reserve(0)
            self._reserved = set()
        return stands

    def close(self) -> None:
        if self._txn is not None:
            self._txn._ended, self._txn = True, None
        self._turn.leave()

    async def _end(self, txn: SerializableTransaction, *, has_failed: bool) -> bool:
        failure = txn._failure
        if failure is None and not has_failed:
            try:
                if await self._commit(txn):
                    return True
            except FloError as error:
                if error.outcome != "not_applied":
                    raise
                if isinstance(error, ConflictError) and error.reason is Reason.CAS_MISMATCH:
                    self._note_conflict(txn, may_starve=True)
                    return False
                if txn._acks and isinstance(error, ServerError) and error.reason in _ENDS_ACKS:
                    if error.reason is Reason.STALE_REPORT:
                        refused_acks.get([]).extend(txn._acks.values())
                    raise explained(error, "txn.ack") from None
                failure = error
        # Other errors, such as an invalid key, may come from what the function has read.
        if failure is not None and failure.retryable:
            raise failure
        if not await txn._reads.is_consistent():
            # The keys of a range change, so a prefetch may never have all that is read next.
            self._note_conflict(txn, may_starve=bool(txn._reads.used_ranges))
            return False
        if failure is not None and not has_failed:
            raise failure
        return True

    async def _reserve_if_starved(self) -> None:
        """Others wait for a reservation, so it asks only for one that can help."""
        is_starved = self._losses > 1 and self._lost_s >= STARVED_S
        room_s = min(RESERVED_MS_MAX / 1000, self._deadline - self._turn.now())
        if is_starved and self._last_lost_s < room_s and self._reservations < _RESERVATIONS_MAX:
            self._reservations += 1
            self._reserved = set(self._earlier)
            await self._reserve(min(2 * self._last_lost_s + _RESERVED_SPARE_S, room_s))
            self._began_at = self._turn.now()

    async def _reserve(self, duration_s: float) -> None:
        keys, prefixes = split_names(sorted(self._reserved))
        keys, duration_ms = keys or [self._routing_key], int(duration_s * 1000)
        request = reservation(self._namespace, self._partition, keys, duration_ms, prefixes)
        with suppress(FloError):  # It is always refused, and never changes anything.
            await self._caller().call(
                request, partition=self._partition, is_write=True, timeout_ms=self._left_ms()
            )

    async def _commit(self, txn: SerializableTransaction) -> bool:
        """False if there is nothing to commit. The session repeats the request until the
        deadline."""
        request = await txn._commit_request()
        if request is None:
            return False
        if self._reserved and not self._reserved.isdisjoint(txn._reads.versions()):
            self._reserved = set()  # The commit ends the reservation.
        caller = self._caller()
        await caller.call(
            request, partition=self._partition, is_write=True, timeout_ms=self._left_ms()
        )
        txn._acks.stop_renewing(caller)
        self._turn.note_commit(txn._updated(), self._turn.now() - self._began_at)
        return True

    def _note_conflict(self, txn: SerializableTransaction, *, may_starve: bool) -> None:
        """A refusal names no key. Suspects are those that it updates, and those seen to change."""
        self._conflicts += 1
        if may_starve:
            self._losses += 1
            self._last_lost_s = self._turn.now() - self._began_at
            self._lost_s += self._last_lost_s
        used, earlier = txn._reads.versions(), self._earlier
        suspects = txn._updated() | {key for key, it in used.items() if earlier.get(key, it) != it}
        self._earlier = used
        self._turn.note_conflict(suspects, self._turn.now() - self._began_at)

    async def _wait(self) -> None:
        left_s = self._deadline - self._turn.now() - _LAST_SHARE * self._budget_s
        if left_s <= 0 or not await self._turn.wait(left_s):
            raise self._out_of_time(is_contended=True)
        self._began_at = self._turn.now()

    async def _ask(self, body: Body) -> Result:
        caller, partition = self._caller(), self._partition
        if isinstance(body, KvMget):
            values = await caller.merged_reads.read(caller.call, body, partition, self._left_ms())
            if values is not None:
                return values
        return await caller.call(body, partition=partition, timeout_ms=self._left_ms())

    def _left_ms(self) -> float:
        left_ms = (self._deadline - self._turn.now()) * 1000
        if left_ms < 1:
            raise self._out_of_time(is_contended=self._conflicts > 0)
        return left_ms

    def _out_of_time(self, *, is_contended: bool) -> FloError:
        what = (
            f"kv.transact of {decode_key(self._routing_key[:64])!r} did not commit within "
            f"{self._budget_s * 1000:g} ms, and changed nothing"
        )
        if not is_contended:
            message = f"{what}: shorten the function, or raise timeout_ms"
            return RequestTimeoutError(message, outcome="not_applied")
        return ConflictError(
            f"{what}: others kept changing its keys (conflicts: {self._conflicts}). Try again, "
            "raise timeout_ms, or spread the writes over more keys",
            reason=Reason.CAS_MISMATCH,
            ran=Ran.NO,
            retryable=True,
        )


def _awaitable(returned: Awaitable[_T]) -> Awaitable[_T]:
    if not isawaitable(returned):
        raise ValidationError(
            "the function of transact is not asynchronous: define it with `async def`, or use "
            "flo.sync.FloClient"
        )
    return returned
