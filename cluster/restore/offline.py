"""Serves requests from states without nodes, at a time that stands still."""

import asyncio
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import contextmanager
from typing import cast

from cluster.primitives.context import Context
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.bounds import HistoryLimits
from cluster.primitives.kv.system import system_namespace
from cluster.primitives.operation import to_answer
from cluster.primitives.redis.unconfirmed import give_back_all
from cluster.primitives.redis.unconfirmed_rows import first_holder
from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from cluster.primitives.runs.posts import read_batch, read_targets
from cluster.primitives.table import READS, REQUESTS, RULES
from cluster.primitives.transfer.export_queries import EXPORT
from cluster.primitives.transfer.export_runs import EXPORT_RUNS
from cluster.primitives.usage.quotas import Quotas
from cluster.primitives.view import ReadView, Result
from cluster.restore.states import ScratchPartitionStores
from cluster.state.commands import Command, encode_entry
from cluster.state.freeze import FREEZE
from cluster.state.machine import StateMachine
from cluster.storage.records import COMMANDS_KIND, RaftLogEntry
from flo._backup.files import BackupError
from flo._export.exporter import export_objects
from flo._export.fields import Document
from flo._export.settings import StoredSettings, of_namespaces
from flo._rpc.caller import RpcCaller
from flo.exceptions import FloError
from flo.functions._store.events import CURSOR
from flo.functions._store.gateway import Gateway
from flo.wire.admin.export import pack_place, unpack_place
from flo.wire.messages.core import Body
from flo.wire.messages.export import RUN_KINDS, ExportPage, ExportRead
from flo.wire.status import Refusal

_PAGE_BYTES, _PAGES_BYTES = 256 << 10, 16 << 20
_ANSWER_BYTES = 4 << 20
_LAST_SERIAL = 1 << 63


def read_page(view: ReadView, read: ExportRead, partition_count: int) -> ExportPage:
    size = min(_PAGE_BYTES, _PAGES_BYTES // partition_count)
    args = (read.namespace or b"", read.prefix, pack_place(read.after), size)
    if read.after and read.after[0] in RUN_KINDS:
        result = READS[EXPORT_RUNS].run(view, (*args, read.partition, partition_count))
    else:
        result = READS[EXPORT].run(view, args)
    _, rows, last = cast("tuple[int, bytes, bytes | None]", result)
    return ExportPage(rows, None if last is None else unpack_place(last))


class OfflineRequestExecutor:
    """Stands in for the `RpcCaller` of a client. Raises CorruptState, StoreFull and BackupError."""

    def __init__(self, states: ScratchPartitionStores, share: Sequence[int] = ()) -> None:
        """`share` names the partitions that are open, if not all are."""
        self.states = states
        self.partition_count = states.partition_count
        self.partitions = share or range(states.partition_count)
        stamps = [states.replicas[number].stamp_ms for number in self.partitions]
        self.now_ms = max(states.at_ms, *stamps)

    def settle(self) -> None:
        """Gives everything its effect that is due or in transit between partitions.

        Posts and the cursors of events are numbered by partition, so they mean nothing elsewhere.
        """
        for number in self.partitions:
            self.apply(number)
            if self.states.replicas[number].refuses_writes:  # Following events takes writes.
                self.apply(number, (FREEZE, 0, 0, 0, _LAST_SERIAL, 0))
            with self.view(number) as view:
                has_pops = first_holder(view.txn) is not None
            if has_pops:
                with self.changing(number) as context:
                    give_back_all(context)
        self._deliver_all()
        try:
            asyncio.run(self._follow_events())
        except FloError as error:
            # Such as the library for filters, which the nodes had and this machine lacks.
            raise BackupError(
                f"the backup's pending events cannot be processed: {error}"
            ) from error
        self._deliver_all()

    def export(
        self, namespace: str | None = None, prefix: str = "", after: Document | None = None
    ) -> AsyncGenerator[Document, None]:
        """As `FloClient.export`, after `settle`."""
        return export_objects(cast(RpcCaller, self), namespace, prefix, after, is_live=False)

    def settings(self) -> list[StoredSettings]:
        """Those that differ from the defaults. Where partitions differ, the highest counts."""
        histories: dict[bytes, int] = {}
        limits: dict[bytes, int] = {}
        queues: list[StoredSettings] = []
        bounds, quotas = HistoryLimits(), Quotas()
        for number in self.partitions:
            with self.view(number) as view:
                bounds.load(view.txn)
                quotas.load(view.txn)
            for name, nbytes in bounds.named.items():
                if nbytes != bounds.default:
                    histories[name] = max(nbytes, histories.get(name, 0))
            for name, nbytes in quotas.namespaces.items():
                limits[name] = max(nbytes, limits.get(name, 0))
            for full, most in quotas.queues.items():
                namespace, _, queue = full[2:].partition(b"\x00")
                queues.append(StoredSettings(namespace, queue, None, *most))
        return of_namespaces(histories, limits) + queues

    async def call(self, body: Body, *, partition: int, **_: object) -> object:
        """The response to a request, which never waits."""
        if isinstance(body, ExportRead):
            with self.view(body.partition) as view:
                return read_page(view, body, self.partition_count)
        operation = REQUESTS[type(body)]
        args = (*operation.arguments(body), *[_ANSWER_BYTES] * operation.bounded)
        if operation.is_write:
            result: Result = self.apply(partition, (operation.code, 0, 0, 0, *cast(Command, args)))
        else:
            with self.view(partition) as view:
                result = cast(Result, READS[operation.code].run(view, args))
        answer = to_answer(operation, result)
        if isinstance(answer, Refusal):
            raise BackupError(
                f"partition {partition} cannot process its pending events: {answer.message}"
            )
        return answer

    @contextmanager
    def changing(self, number: int) -> Iterator[Context]:
        """Lets the block change a state as the handler of a command would."""
        states = self.states
        states.replicas[number].flush()
        states.replicas[number].abandon()
        context = Context(number, self.partition_count)
        machine = StateMachine(RULES, context)
        with states.stores[number].write() as txn:
            machine.load(txn)
            context.begin_entry(txn, machine.applied_index, self.now_ms)
            yield context
            machine.finish(txn)
        states.load(number)

    @contextmanager
    def view(self, number: int) -> Iterator[ReadView]:
        replica = self.states.replicas[number]
        with replica.view() as (txn, stamp_ms):
            yield ReadView(txn, stamp_ms, None, level=replica.level)

    def apply(self, number: int, *commands: Command) -> Result:
        """Applies an entry; returns the result of its last command."""
        replica = self.states.replicas[number]
        data = bytes([COMMANDS_KIND]) + encode_entry(self.now_ms, commands)
        entry = RaftLogEntry(replica.applied_index + 1, 1, data)
        (results,) = replica.apply([entry], entry.index)
        replica.take_touched()
        return results[-1] if results else ()

    def _deliver_all(self) -> None:
        """Runs timers and posts, and those that they make."""
        is_quiet = False
        while not is_quiet:
            is_quiet = True
            for source in self.partitions:
                replica = self.states.replicas[source]
                while replica.timers_due_ms <= self.now_ms:
                    self.apply(source)
                with replica.view() as (txn, _):
                    targets = read_targets(txn)
                for target in targets:
                    self._deliver(source, target)
                    is_quiet = False

    def _deliver(self, source: int, target: int) -> None:
        """The target skips posts that it had before the restore point. Causes are stored before
        effects, as an interrupted restore continues with the stores."""
        self.states.replicas[source].flush()
        with self.states.replicas[source].view() as (txn, _):
            numbers, posts = read_batch(txn, target, 0, _PAGE_BYTES)
        arrived = self.apply(target, (DELIVER, 0, 0, 0, source, numbers, posts))[1]
        self.states.replicas[target].flush()
        self.apply(source, (DELIVERED, 0, 0, 0, target, cast(int, arrived)))

    async def _follow_events(self) -> None:
        """Brings all cursors to the ends of their streams, as the engine would."""
        for number in self.partitions:
            for namespace in self._following(number):
                # Its filters are slow to import.
                from cluster.engine.followers_events import EventTriggerConsumer

                follower = EventTriggerConsumer(
                    Gateway(lambda: cast(RpcCaller, self), namespace), number
                )
                has_more = True
                while has_more:
                    has_more = await follower.round()
                    await asyncio.sleep(0)  # Lets Ctrl-C in.

    def _following(self, number: int) -> list[bytes]:
        """The namespaces whose events a partition follows."""
        head, after = system_namespace(b""), b""
        namespaces: list[bytes] = []
        with self.states.replicas[number].view() as (txn, _):
            while found := next(keyspace.scan(txn, head, after), None):
                space = head + found[0][len(head) :].partition(b"\x00")[0]
                if keyspace.get(txn, space + b"\x00" + CURSOR) is not None:
                    namespaces.append(space[len(head) :])
                after = space + b"\x01"
        return namespaces
