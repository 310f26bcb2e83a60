"""The watches of a client miss, repeat and reorder no change, whatever happens to the leader.

The client's watchers and feeds, the codec, the service and the replicas are the real ones. Between
them is a network that loses, repeats and delays requests and responses.
"""

import asyncio
from random import Random
from types import SimpleNamespace

import pytest

from cluster.config.node import Limits
from cluster.gate.request import ClientRequest
from cluster.primitives.kv import watch_sets
from cluster.primitives.table import READS, is_read, topics_of
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.primitives.view import ReadView
from cluster.protocols.flo_handler import V1
from cluster.services.key_calls import KeyPrefixCalls
from cluster.state import watched
from cluster.state.commands import EMPTY
from cluster.state.machine import skip_numbers
from cluster.state.recent import CHANGES_MAX, ChangeBuffer
from flo import BadRequestError
from flo._kv_watch import KeyWatcher, places_after
from flo._rpc import retry_loop, watch_feeds
from flo.exceptions import UnexpectedEofError
from flo.wire.messages.kv_watch import KvWatch, KvWatchSet
from flo.wire.rules import checked
from flo.wire.status import Reason
from tests.support.cases import examples, for_each
from tests.unit.state.helpers import NAMESPACE, Bench, delete, put

KEYS = [b"%s/%d" % (group, number) for group in (b"a", b"ab", b"b") for number in (1, 2, 10, 11)]
PREFIXES = [b"", b"a", b"a/", b"ab/", b"a/1", b"b/", b"b/1", b"c/"]


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(type(retry_loop.PAUSES), "pause_s", lambda _self, _failures: 0)
    monkeypatch.setattr(watch_feeds, "REFUSED_PAUSE_S", 0)


async def passes(count):
    for _ in range(count):
        await asyncio.sleep(0)


class Partition:
    """Two replicas, and the caller of a client that reaches the one that leads."""

    interruptions = 0
    _in_flight_max = 10_000

    def __init__(self, rng, faults=0.0):
        self.rng, self.faults = rng, faults
        self.replicas = [Bench(), Bench()]
        for each in self.replicas:
            each.rise()
        self.knows_sets = True
        self.calls = self.reads = 0
        self.values = {}
        self.parked = {}
        self._dispatcher = SimpleNamespace(read=self._dispatch)
        self._service = KeyPrefixCalls(self._dispatcher, 1, Limits())

    @property
    def leader(self):
        return self.replicas[0].replica

    def write(self, *commands):
        for each in self.replicas:
            each.run(*commands)
        touched = self.leader.take_touched()
        self.replicas[1].replica.take_touched()
        for woken, topics in self.parked.items():
            if not woken.done() and any(each in touched for each in topics):
                woken.set_result(True)

    def end_waits(self):
        for woken in self.parked:
            if not woken.done():
                woken.set_result(False)

    def fail_over(self):
        self.replicas.reverse()
        for woken in self.parked:
            if not woken.done():
                woken.set_exception(UnexpectedEofError("the leader has gone", retryable=True))

    def restart_all(self):
        for _ in self.replicas:
            self.rng.choice((self.replicas[1].restart, self.replicas[1].crash))()
            self.fail_over()

    def sweep(self, now):
        topics = {topic for each in self.parked.values() for topic in each}
        self.leader.recent.watched.sweep(now, topics.__contains__)

    async def call(self, request, *, partition, wait_ms):
        self.calls += 1
        is_set = isinstance(request, KvWatchSet)
        if is_set and not self.knows_sets:
            raise BadRequestError("unknown operation", reason=Reason.UNKNOWN_OP)
        assert checked(request, 1000) == request
        answers = []
        serve = self._service.watch_set if is_set else self._service.watch
        serve(ClientRequest(request, None, V1), answers.append)
        code, args, finished = self._dispatched
        await self._travel()
        if self.rng.random() < self.faults:
            self._read(code, args)  # Its response is lost between two nodes.
        while (result := self._read(code, args))[0] == EMPTY and wait_ms:
            args, woken = result[1], asyncio.get_running_loop().create_future()
            self.parked[woken] = topics_of(code, args)
            try:
                if not await woken:
                    break
            finally:
                del self.parked[woken]
        finished(result)
        await self._travel()
        return answers[0]

    def _dispatch(self, _partition, code, args, _context, finished, *, wait_s):
        self._dispatched = code, args, finished

    def _read(self, code, args):
        assert is_read(code, args)
        self.reads += 1
        replica = self.leader
        with replica.view(whole=False) as (txn, stamp_ms):
            view = ReadView(txn, stamp_ms, None, level=replica.level, recent=replica.recent)
            return READS[code].run(view, args)

    async def _travel(self):
        await passes(self.rng.randrange(3))
        if self.rng.random() < self.faults:
            raise UnexpectedEofError("the connection has ended", retryable=True)


class Program:
    """Keeps what a watch tells it, and checks the order."""

    def __init__(self, partition, prefix, *, exact=False, after=None, known=()):
        self.prefix, self.exact = prefix, exact
        self.known, self.versions = dict(known), {}
        self.is_current, self.latest, self.position = False, 0, after
        request = KvWatch(0, NAMESPACE, prefix, exact, places_after(after, 1)[0])
        self._watcher = KeyWatcher(lambda: partition, [request], mark_current=True)
        self._watcher.begin()
        self._task = asyncio.create_task(self._follow())

    async def _follow(self):
        while True:
            change = await self._watcher.next()
            assert not change.compacted, "it had to start over"
            self.position = change.position
            if change.current:
                self.is_current = True
                continue
            key = change.key.encode()
            assert self.matches(key)
            assert change.version > self.versions.get(key, 0), "a change was repeated"
            self.versions[key] = change.version
            if self.is_current:
                assert change.version >= self.latest, "changes were reordered"
            self.latest = max(self.latest, change.version)
            if change.value is None:
                self.known.pop(key, None)
            else:
                self.known[key] = change.value

    def matches(self, key):
        return key == self.prefix if self.exact else key.startswith(self.prefix)

    def knows(self, values):
        if self._task.done():
            self._task.result()
        expected = {key: value for key, value in values.items() if self.matches(key)}
        return self.is_current and self.known == expected

    async def close(self):
        self.knows({})
        self._task.cancel()
        await self._watcher.end()


async def all_know(partition, programs):
    for _ in range(5000):
        if all(each.knows(partition.values) for each in programs):
            return await passes(20)
        await asyncio.sleep(0)
    pytest.fail("a change was missed")


def change_keys(partition, rng, number):
    commands = []
    for key in rng.sample(KEYS, rng.randrange(1, 4)):
        if rng.random() < 0.35:
            commands.append(delete(key))
            partition.values.pop(key, None)
        else:
            commands.append(put(key, b"%d" % number))
            partition.values[key] = b"%d" % number
    if rng.random() < 0.2:
        commands = [(TXN_COMMIT, 0, 0, 0, number + 1, [(each[0], *each[4:]) for each in commands])]
    partition.write(*commands)


async def change_watches(partition, rng, programs):
    if len(programs) < rng.randrange(1, 12):
        exact = rng.random() < 0.3
        programs.append(Program(partition, rng.choice(KEYS if exact else PREFIXES), exact=exact))
        return
    closed = programs.pop(rng.randrange(len(programs)))
    await closed.close()
    if closed.is_current and rng.random() < 0.5:
        resumed = {"exact": closed.exact, "after": closed.position, "known": closed.known}
        programs.append(Program(partition, closed.prefix, **resumed))


@for_each(range(examples(20)))
def test_no_change_is_missed_repeated_or_reordered(seed):
    rng = Random(seed)

    async def run():
        partition, programs = Partition(rng, rng.choice((0, 0.1))), []
        partition.knows_sets = seed % 5 != 0
        for step in range(150):
            kind = rng.randrange(20)
            if kind < 10:
                change_keys(partition, rng, step)
            elif kind < 15:
                await change_watches(partition, rng, programs)
            elif kind < 17:
                partition.sweep(step * watched.SWEEP_S)
            elif kind < 19:
                rng.choice((partition.fail_over, partition.restart_all, partition.end_waits))()
            else:
                await all_know(partition, programs)
            await passes(rng.choice((0, 0, 1, 3, 10)))
        await all_know(partition, programs)
        for each in programs:
            await each.close()
        assert not partition.parked
        for step in range(1000, 1005):
            partition.sweep(step * watched.SWEEP_S)
        assert not partition.leader.recent.watched.count

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(watch_feeds, "ADDED_MAX", rng.choice((1, 3, 256)))
        patch.setattr(watch_sets, "MEMBERS_PER_READ", rng.choice((1, 256)))
        asyncio.run(run())


async def many(partition, count):
    programs = [Program(partition, b"user/%d/" % number) for number in range(count)]
    await all_know(partition, programs)
    return programs


async def close_all(programs):
    for each in programs:
        await each.close()


async def test_a_change_costs_only_for_the_watches_that_it_matches():
    partition = Partition(Random(1))
    programs = await many(partition, 600)
    assert len(partition.parked) == 1
    calls, reads = partition.calls, partition.reads
    for key in (b"other", b"user/", b"user/7", b"user/600/name", b"zebra"):
        partition.write(put(key, b"v"))
    await passes(20)
    assert (partition.calls, partition.reads) == (calls, reads)
    partition.write(put(b"user/7/name", b"Ada"))
    (members,) = partition.leader.recent.watched.sets.values()
    assert [each.prefix.name for each in members.ready] == [NAMESPACE + b"\x00user/7/"]
    await all_know(SimpleNamespace(values={b"user/7/name": b"Ada"}), programs)
    assert (partition.calls, partition.reads) == (calls + 1, reads + 2)
    await close_all(programs)


@pytest.mark.parametrize("knows_sets", [True, False])
async def test_a_quiet_watch_outlasts_many_deletions_and_a_rolling_restart(knows_sets):
    partition = Partition(Random(1))
    partition.knows_sets = knows_sets
    partition.write(put(b"a/1", b"1"))
    partition.values[b"a/1"] = b"1"
    program = Program(partition, b"a/")
    await all_know(partition, [program])
    long_key = b"z" * 2600  # It counts eleven times.
    for _ in range(9):
        partition.write(*[put(long_key, b""), delete(long_key)] * 100)
        await passes(20)
    assert partition.leader.recent.gone.floor > int(program.position)
    partition.restart_all()
    partition.write(delete(b"a/1"))
    partition.values.clear()
    await all_know(partition, [program])
    await program.close()


async def test_watches_beyond_the_limit_begin_when_there_is_room(monkeypatch, caplog):
    monkeypatch.setattr(watched, "WATCHES_MAX", 7)
    partition = Partition(Random(1))
    programs = await many(partition, 3)
    late = Program(partition, b"late/")
    await passes(50)
    assert not late.is_current
    assert "too many watches" in caplog.text
    await programs.pop().close()
    await all_know(partition, [late])
    await close_all([*programs, late])


async def test_calls_for_old_nodes_take_turns_and_leave_room_for_others():
    partition = Partition(Random(1))
    partition.knows_sets, partition._in_flight_max = False, 8
    programs = [Program(partition, key, exact=True) for key in KEYS]
    partition.values = dict.fromkeys(KEYS, b"v")
    await passes(100)
    assert len(partition.parked) == 4
    partition.write(*[put(key, b"v") for key in KEYS])
    for _ in KEYS:
        await passes(20)
        partition.end_waits()
    await all_know(partition, programs)
    await close_all(programs)


def test_stored_deletions_are_the_same_however_often_a_replica_restarts():
    rng, benches = Random(1), [Bench(), Bench()]
    for each in benches:
        each.rise()
    for _ in range(30):
        keys = [b"%d" % rng.randrange(99) * rng.choice((1, 2000)) for _ in range(rng.randrange(99))]
        for each in benches:
            each.run(*[command for key in keys for command in (put(key, b""), delete(key))])
        rng.choice((benches[0].restart, benches[0].crash, benches[0].replica.flush))()
    assert benches[0].replica.digest() == benches[1].replica.digest()
    benches[0].restart()
    restarted, steady = (each.replica.recent.gone for each in benches)
    assert len(steady.after(0)) == CHANGES_MAX
    assert (restarted.floor, restarted.after(0)) == (steady.floor, steady.after(0))


def test_a_restored_cluster_continues_no_watch_of_the_former_one():
    bench = Bench()
    bench.rise()
    bench.run(put(b"k", b"v"), delete(b"k"))
    with bench.damage() as txn:
        skip_numbers(txn, 1000)
    bench.restart()
    assert (bench.replica.recent.gone.floor, bench.replica.recent.gone.after(0)) == (1002, [])


def test_prefixes_are_found_among_many_and_sorting_changes_no_result():
    rng, buffer, changes = Random(1), ChangeBuffer(16), []

    def word():
        return bytes(rng.choices(b"\x01ab\xff", k=rng.randrange(5)))

    for revision in range(1, 500):
        names, key = sorted({word() for _ in range(rng.randrange(30))}), word()
        assert watched.prefixes_in(names, key) == [e for e in names[::-1] if key.startswith(e)]
        buffer.add(revision, key)
        changes.append((revision, key))
        after, prefix = rng.randint(buffer.floor, revision), word()[:1]
        expected = {key: at for at, key in changes[after:] if key.startswith(prefix)}
        assert buffer.since(after, prefix) == expected
