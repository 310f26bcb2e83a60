"""No request about runs stops a replica, and all replicas of a log end with the same bytes."""

import pytest

from bench.chaos.loads.run_audit import audit
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.levels import NEWEST
from cluster.partition.replica import Replica
from cluster.primitives.runs import rows
from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from cluster.primitives.runs.operations import WITH_LATER_FIELDS
from cluster.primitives.runs.posts import read_batch, read_count, read_targets
from cluster.primitives.table import REQUESTS, is_command, is_read, new_machine
from cluster.primitives.transfer.export_runs import export_runs
from cluster.primitives.transfer.run_layouts import IMPORT_RUNS
from cluster.primitives.view import ReadView
from cluster.services.later_fields import has_later_fields
from cluster.storage.lmdb_store import LmdbStore
from flo.wire.admin.export import unpack_rows
from flo.wire.errors import ProtocolError
from flo.wire.limits import VALUE_BYTES_MAX_DEFAULT
from flo.wire.messages.export import IMPORT_FINISH, REFUSED, ExportRowKind
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import RunState
from tests.property.run_requests import Requests, runs_of
from tests.support.memory_store import MemoryStore
from tests.unit.state.export_kit import bring_back
from tests.unit.state.helpers import NO_SESSION, START_MS, commands_entry, level_entry

PARTITIONS = 2
ROUNDS = 250


class Leader:
    """A replica that applies one entry at a time, and is never reloaded."""

    def __init__(self, number):
        self.number = number
        self.replica = self.open(MemoryStore())
        self.replica.listen(listening=True)
        self.log = [level_entry(1, NEWEST, founds=True)]
        self.results = self.replica.apply(self.log, 1)
        self.now_ms = START_MS

    def open(self, store):
        return Replica(store, new_machine(partition=self.number, partition_count=PARTITIONS))

    def run(self, *commands):
        assert all(map(is_command, commands))
        self.log.append(commands_entry(len(self.log) + 1, self.now_ms, *commands))
        self.results += self.replica.apply(self.log[-1:], len(self.log))
        return self.results[-1]

    def look(self, read, *args):
        with self.replica.view() as (txn, _):
            return read(txn, *args)

    def query(self, read, args):
        with self.replica.view() as (txn, stamp_ms):
            return read(ReadView(txn, stamp_ms, None), args)

    def serve(self, calls):
        """Applies writes as one entry, and makes their responses."""
        results = self.run(*[(operation.code, *NO_SESSION, *args) for operation, args in calls])
        for (operation, _), result in zip(calls, results, strict=True):
            if result[0] == 0:
                expand = operation.expand
                operation.answer(self.look(expand, result) if expand else result)


def admitted(requests, partition):
    """Operations and arguments of the requests that a node would pass to the partition."""
    calls = []
    for request in requests:
        codec, operation = OP_OF_REQUEST[type(request)].v1, REQUESTS[type(request)]
        if partition_of_slot(operation.slot(request), PARTITIONS) != partition:
            continue
        try:
            body = codec.decode_request(codec.encode_request(request), VALUE_BYTES_MAX_DEFAULT)
        except ProtocolError:
            continue
        if type(body) in WITH_LATER_FIELDS and has_later_fields(
            ClientRequest(body, None, ProtocolLimits())
        ):
            operation = WITH_LATER_FIELDS[type(body)]
        if operation.early is None or operation.early(body) is None:
            calls.append((operation, operation.arguments(body)))
    return calls


def deliver(source, leaders, *, is_answered=True):
    for target in source.look(read_targets):
        batch = source.look(read_batch, target, 0, 1 << 20)
        [(_, last)] = leaders[target].run((DELIVER, *NO_SESSION, source.number, *batch))
        if is_answered:
            source.run((DELIVERED, *NO_SESSION, target, last))


def drain(leaders):
    for _ in range(100):
        for leader in leaders:
            deliver(leader, leaders)
    assert not any(leader.look(read_count) for leader in leaders)


def play(rng, leaders, rounds):
    """Returns the states that runs had."""
    states = set()
    for _ in range(rounds):
        rng.runs = [run for leader in leaders for run in leader.look(runs_of)]
        states.update(run.state for run in rng.runs)
        writes, read = [rng.request() for _ in range(rng.randrange(10))], rng.read()
        for leader in leaders:
            leader.now_ms += rng.rarely(500, rng.pick(-5, 0, 1, 20), 30)
            leader.serve(admitted(writes, leader.number))
            for operation, args in admitted([read], leader.number):
                assert is_read(operation.code, args)
                if (result := leader.query(operation.run, args))[0] == 0:
                    operation.answer(result)
            if rng.flag():
                deliver(leader, leaders, is_answered=rng.flag())
            if rng.rarely(True, False):
                leader.look(audit)
    drain(leaders)
    return states


def follow(rng, leader, store):
    """Applies the leader's log in other groups, with restarts and crashes."""
    replica, log = leader.open(store), leader.log
    while (done := replica.applied_index) < len(log):
        results = replica.apply(log[done : done + rng.pick(1, 2, 20)], len(log))
        assert results == leader.results[done : done + len(results)]
        if rng.flag():
            rng.rarely(replica.abandon, replica.close)()
            replica = leader.open(store)
    assert replica.digest() == leader.replica.digest()
    with replica.view() as (txn, _):
        audit(txn)
    replica.close()


def births(txn):
    return {(run.namespace, run.id): rows.need(txn, run, rows.BIRTH) for run in runs_of(txn)}


def imported(leader):
    """A new partition with the functions and runs of this one."""
    copy, place, number = Leader(leader.number), b"", 0
    while place is not None:
        args = (b"", b"", place, 1000, leader.number, PARTITIONS)
        _, page, place = leader.query(export_runs, args)
        parts = []
        for row in unpack_rows(page):
            number = (
                0
                if row[0] in (ExportRowKind.FUNCTION, ExportRowKind.SYSTEM, ExportRowKind.RUN)
                else number + 1
            )
            parts.append((number, row[:-2] if row[0] == ExportRowKind.RUN else row))
        for at in range(0, len(parts), 500):
            [result] = copy.run((IMPORT_RUNS, *NO_SESSION, 1, 0, parts[at : at + 500]))
            assert REFUSED not in result[1]
    before, after = (
        sorted((it.id, it.namespace, it.steps, it.messages, it.nbytes) for it in each.look(audit))
        for each in (leader, copy)
    )
    assert before == after
    assert copy.look(births) == leader.look(births)
    copy.now_ms = leader.now_ms
    while copy.run(bring_back([], flags=IMPORT_FINISH))[0][2]:
        pass
    return copy


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.extended(after=1)
def test_replicas_agree_on_random_requests_also_after_an_import(seed, tmp_path):
    rng, leaders = Requests(seed), [Leader(number) for number in range(PARTITIONS)]
    states = play(rng, leaders, ROUNDS)
    copies = [imported(leader) for leader in leaders]
    states |= play(rng, copies, ROUNDS // 5)
    store = LmdbStore(str(tmp_path), boot_id="boot")
    try:
        follow(rng, leaders[0], store)
    finally:
        store.close()
    for leader in (*leaders[1:], *copies):
        follow(rng, leader, MemoryStore())
    assert states == set(RunState)
