"""Registered workers. Each is a system key that expires; a namespace has all in one partition."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias, cast

from cluster.gate import refusals
from cluster.primitives.kv.queries import SCAN
from cluster.primitives.kv.system import system_namespace
from cluster.routing.calls import answering
from cluster.services.relay import ignore, without_session
from cluster.state.fields import ROW_VALUE_AT
from flo.wire import shapes
from flo.wire.limits import U8_MAX, cut_text
from flo.wire.messages.core import CallContext, Done, KvDelete, KvGet, KvPut, Value
from flo.wire.messages.labels import offered_labels
from flo.wire.messages.run import KvCommitWithOutbox
from flo.wire.messages.worker import (
    ACTIVE,
    DRAINING,
    IDLE,
    UNHEALTHY,
    WorkerDeregister,
    WorkerDrain,
    WorkerEntry,
    WorkerHeartbeat,
    WorkerList,
    WorkerPage,
    WorkerRegister,
    WorkerState,
)
from flo.wire.routing import partition_of
from flo.wire.run_terms import NAME_BYTES_MAX, TAKE_MAX
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.primitives.view import Result
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.relay import SubrequestRunner

HEALTHY_MS: Final = 90_000
KEPT_MS: Final = 600_000
"""Both count from the latest heartbeat."""
_MEMORY_S: Final = 1.0
_PAGE_BYTES: Final = 256 << 10
_TRIES: Final = 8
_PREFIX: Final = b"{workers}"
_SOON: Final = CallContext(deadline_ms=250)
_ANY_REPLICA: Final = CallContext(stale=True, deadline_ms=250)

Name: TypeAlias = tuple[bytes, bytes]
"""A namespace, and the id of a worker."""


class WorkerRecord(NamedTuple):
    """The value of a worker's key, as msgpack. The stored state is `ACTIVE` or `DRAINING`."""

    entry: WorkerEntry
    labels: tuple[bytes, ...]


_KNOWN: Final = shapes.Answer(WorkerRecord, entry=shapes.Answer(WorkerEntry))


class WorkerCalls:
    def __init__(self, relay: SubrequestRunner, dispatcher: Dispatcher) -> None:
        self._relay = relay
        self._dispatcher = dispatcher
        self._memory: dict[Name, WorkerRecord | None] = {}
        self._counts: dict[Name, tuple[int, int]] = {}
        """Completed and failed tasks that are not stored yet."""
        self._forget_at = 0.0

    def register(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast(WorkerRegister, client_request.body)
        now_ms = self._relay.clock.wall_ms()
        entry = WorkerEntry(
            cut_text(body.worker),
            min(body.kind, 1),
            ACTIVE,
            0,
            body.max_concurrency,
            0,
            0,
            now_ms,
            now_ms,
            None if body.machine is None else cut_text(body.machine, U8_MAX),
            tuple([cut_text(each.name, NAME_BYTES_MAX) for each in body.processes[:TAKE_MAX]]),
            body.metadata,
        )
        name = (body.namespace, body.worker)
        put = self._put(name, WorkerRecord(entry, offered_labels(body.metadata)), None)
        self._commit(name, (put,), client_request.context, partial(_accept, done))

    def deregister(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast(WorkerDeregister, client_request.body)
        delete = KvDelete(system_namespace(body.namespace), _PREFIX + body.worker)
        self._commit(
            (body.namespace, body.worker), (delete,), client_request.context, partial(_accept, done)
        )

    def heartbeat(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast(WorkerHeartbeat, client_request.body)
        name = (body.namespace, body.worker)

        def beat(entry: WorkerEntry) -> WorkerEntry:
            return entry._replace(load=body.load, heartbeat_ms=self._relay.clock.wall_ms())

        def probed(answer: Answer) -> None:
            done(WorkerState() if _is_not_stored(answer) else refusals.no_such_worker(body.worker))

        def changed(answer: Answer) -> None:
            if isinstance(answer, Refusal) and answer.reason is Reason.NOT_FOUND:
                # An empty commit tells whether a registration would have been stored.
                self._commit(name, (), client_request.context, probed)
            else:
                done(answer)

        self._change(name, beat, client_request.context, changed)

    def drain(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast(WorkerDrain, client_request.body)
        self._change(
            (body.namespace, body.worker), _drained, client_request.context, partial(_accept, done)
        )

    def page(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast(WorkerList, client_request.body)
        namespace = system_namespace(body.namespace)
        partition = partition_of(namespace, _PREFIX, self._relay.partition_count)
        args = (namespace, _PREFIX, _PREFIX + body.cursor, body.limit, _PAGE_BYTES, False)
        self._dispatcher.read(
            partition, SCAN, args, client_request.context, answering(self._page, done)
        )

    def look_up(self, name: Name, found: Callable[[WorkerRecord | None], None]) -> None:
        """Finds a worker as it was at most a second ago. While its partition does not answer, any
        replica does, so that work in other partitions continues."""
        if name in self._memory:
            found(self._memory[name])
            return
        memory = self._memory

        def remember(answer: Answer) -> None:
            known = _known(answer.value) if isinstance(answer, Value) else None
            memory[name] = known
            found(known)

        def read(answer: Answer) -> None:
            if isinstance(answer, Refusal) and answer.reason is not Reason.NOT_FOUND:
                self._get(name, _ANY_REPLICA, remember)
            else:
                remember(answer)

        self._get(name, _SOON, read)

    def state_of(self, entry: WorkerEntry) -> int:
        if entry.state == DRAINING:
            return DRAINING
        if self._relay.clock.wall_ms() - entry.heartbeat_ms > HEALTHY_MS:
            return UNHEALTHY
        return ACTIVE if entry.load else IDLE

    def count(self, name: Name, *, failed: bool) -> None:
        """Counts a task that has ended. The counts are stored once a second."""
        completed, failures = self._counts.get(name, (0, 0))
        self._counts[name] = (completed, failures + 1) if failed else (completed + 1, failures)

    def tick(self, now: float) -> None:
        if now >= self._forget_at:
            self._forget_at = now + _MEMORY_S
            self._memory = {}
            counts, self._counts = self._counts, {}
            for name, (completed, failed) in counts.items():
                self._change(name, partial(_counted, completed, failed), None, ignore)

    def _page(self, result: Result) -> WorkerPage:
        entries = [
            _known(row[ROW_VALUE_AT]).entry for row in cast("Sequence[Sequence[bytes]]", result[1])
        ]
        end = cast("bytes | None", result[2])
        workers = tuple([each._replace(state=self.state_of(each)) for each in entries])
        return WorkerPage(workers, None if end is None else end[len(_PREFIX) :])

    def _change(
        self,
        name: Name,
        change: Callable[[WorkerEntry], WorkerEntry],
        context: CallContext | None,
        done: DoneCallback,
        *,
        tries: int = _TRIES,
    ) -> None:
        """Reads a worker, and writes it unless somebody else has. Answers with its state."""

        def written(state: int, answer: Answer) -> None:
            if not isinstance(answer, Refusal):
                done(WorkerState(state))
            elif answer.reason is not Reason.CAS_MISMATCH:
                done(answer)
            elif tries > 1:
                self._change(name, change, context, done, tries=tries - 1)
            else:
                done(refusals.WORKER_CONTENDED)

        def read(answer: Answer) -> None:
            if isinstance(answer, Value):
                known = _known(answer.value)
                entry = change(known.entry)
                put = self._put(name, WorkerRecord(entry, known.labels), answer.version)
                self._commit(name, (put,), context, partial(written, entry.state))
            elif isinstance(answer, Refusal) and answer.reason is Reason.NOT_FOUND:
                done(refusals.no_such_worker(name[1]))
            else:
                done(answer)

        self._get(name, without_session(context), read)

    def _get(self, name: Name, context: CallContext | None, done: DoneCallback) -> None:
        self._relay.send(KvGet(system_namespace(name[0]), _PREFIX + name[1]), context, done)

    def _put(self, name: Name, known: WorkerRecord, version: int | None) -> KvPut:
        ttl_ms = max(1, known.entry.heartbeat_ms + KEPT_MS - self._relay.clock.wall_ms())
        namespace, key = system_namespace(name[0]), _PREFIX + name[1]
        return KvPut(namespace, key, shapes.pack(known), ttl_ms, cas=version)

    def _commit(
        self,
        name: Name,
        changes: tuple[KvPut | KvDelete, ...],
        context: CallContext | None,
        done: DoneCallback,
    ) -> None:
        def committed(answer: Answer) -> None:
            self._memory.pop(name, None)
            done(answer)

        if len(name[1]) > NAME_BYTES_MAX:
            done(refusals.not_served(f"worker ids longer than {NAME_BYTES_MAX} bytes"))
            return
        namespace = system_namespace(name[0])
        commit = KvCommitWithOutbox(
            namespace, self._relay.slot_of(namespace, _PREFIX), changes=changes
        )
        self._relay.send(commit, without_session(context), committed)


def _known(value: bytes) -> WorkerRecord:
    return cast(WorkerRecord, _KNOWN.read(shapes.unpack(value), "a worker"))


def _drained(entry: WorkerEntry) -> WorkerEntry:
    return entry._replace(state=DRAINING)


def _counted(completed: int, failed: int, entry: WorkerEntry) -> WorkerEntry:
    return entry._replace(completed=entry.completed + completed, failed=entry.failed + failed)


def _is_not_stored(answer: Answer) -> bool:
    """Workers of streams must continue below level 7, and with ids that are too long to store."""
    return isinstance(answer, Refusal) and answer.reason is Reason.UNKNOWN_OP


def _accept(done: DoneCallback, answer: Answer) -> None:
    done(answer if isinstance(answer, Refusal) and not _is_not_stored(answer) else Done())
