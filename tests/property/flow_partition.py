"""One partition's real state machine, seen only through requests and their responses."""

from bench.chaos.loads.run_audit import audit
from cluster.levels import NEWEST
from cluster.partition.replica import Replica
from cluster.primitives.table import REQUESTS, new_machine
from cluster.primitives.transfer.export_runs import export_runs
from cluster.primitives.transfer.run_layouts import IMPORT_RUNS
from cluster.primitives.view import ReadView
from flo.wire.admin.export import unpack_rows
from flo.wire.messages.export import IMPORT_FINISH, REFUSED, ExportRowKind
from flo.wire.rules import checked
from tests.support.memory_store import MemoryStore
from tests.unit.state.export_kit import bring_back
from tests.unit.state.helpers import NO_SESSION, Bench

_HEADS = (ExportRowKind.FUNCTION, ExportRowKind.SYSTEM, ExportRowKind.RUN)
_ENTRIES_MAX = 10_000


class Partition(Bench):
    """`now_ms` is the partition's time. A leader's clock may be behind it."""

    def __init__(self, level=NEWEST, now_ms=0):
        super().__init__()
        self.rise(level)
        self.now_ms, self.behind_ms = now_ms, 0
        self.enter()
        self._start_ms = self.replica.stamp_ms - now_ms

    def enter(self, *commands):
        return self.run(*commands, at_ms=self.now_ms - self.behind_ms)

    def ask(self, body):
        """The response to a write; None if it is refused, or has found nothing."""
        operation, args = _call_of(body)
        (result,) = self.enter((operation.code, *NO_SESSION, *args))
        if result[0]:
            return None
        with self.read() as txn:
            return operation.answer(operation.expand(txn, result) if operation.expand else result)

    def write_all(self, bodies):
        calls = [(operation.code, *NO_SESSION, *args) for operation, args in map(_call_of, bodies)]
        for at in range(0, len(calls), 500):
            assert not any(result[0] for result in self.enter(*calls[at : at + 500]))

    def look(self, body):
        operation, args = _call_of(body)
        return operation.answer(self._query(operation.run, args))

    def finds(self, body):
        """Whether the leader would propose this take, and not park it."""
        operation, args = _call_of(body)
        with self.read() as txn:
            return operation.finds(args, txn)

    def topics_of(self, body):
        operation, args = _call_of(body)
        return operation.waits_for(args)

    def _query(self, read, args):
        with self.replica.view() as (txn, stamp_ms):
            return read(ReadView(txn, stamp_ms, None, level=self.replica.level), args)

    @property
    def due_ms(self):
        return self.replica.due_ms - self._start_ms

    @property
    def is_settled(self):
        """No timer and no batch of other work is left."""
        return self.due_ms > self.now_ms

    def settle(self):
        for _ in range(_ENTRIES_MAX):
            if self.is_settled:
                return
            self.enter()
        raise AssertionError("the partition's own work never ends")

    def wait(self, ms):
        """Time passes, and the leader writes an entry whenever something is due."""
        until_ms = self.now_ms + ms
        self.settle()
        while self.now_ms < until_ms:
            self.jump(min(self.due_ms, until_ms) - self.now_ms)
            self.settle()

    def jump(self, ms):
        self.now_ms, self.behind_ms = self.now_ms + ms, 0
        self.enter()

    def audit(self):
        with self.read() as txn:
            try:
                audit(txn)
            except AssertionError as error:
                raise AssertionError(f"rows disagree at {self.now_ms} ms") from error

    def check_follower(self, rng):
        """Applies the log in other groups, with restarts and crashes."""
        store = MemoryStore()
        replica = Replica(store, new_machine())
        while (done := replica.applied_index) < len(self.log):
            results = replica.apply(self.log[done : done + rng.choice((1, 7, 90))], len(self.log))
            assert results == self.results[done : done + len(results)], (
                "replicas answer differently"
            )
            if rng.random() < 0.2:
                rng.choice((replica.abandon, replica.close, replica.close))()
                replica = Replica(store, new_machine())
        assert replica.digest() == self.replica.digest(), "replicas differ"

    def imported(self, copy=None, room=1 << 20):
        """A new partition, or `copy`, with an export of this one."""
        copy, place, number = copy or Partition(now_ms=self.now_ms), b"", 0
        while place is not None:
            _, page, place = self._query(export_runs, (b"", b"", place, room, 0, 1))
            parts = []
            for row in unpack_rows(page):
                number = 0 if row[0] in _HEADS else number + 1
                parts.append((number, row[:-2] if row[0] == ExportRowKind.RUN else row))
            for at in range(0, len(parts), 500):
                (result,) = copy.enter((IMPORT_RUNS, *NO_SESSION, 1, 0, parts[at : at + 500]))
                assert REFUSED not in result[1]
        while copy.enter(bring_back([], flags=IMPORT_FINISH))[0][2]:
            pass
        return copy


def _call_of(body):
    body = checked(body, 1 << 20)
    operation = REQUESTS[type(body)]
    return operation, operation.arguments(body)
