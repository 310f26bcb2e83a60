"""Replicas write leases, entries, drafts, counts and results at different moments, depending on
what they read and when they store. With all primitives in one log, they still agree."""

from contextlib import suppress

import pytest

from cluster.partition.replica import Replica
from cluster.primitives.kv import databases, keyspace
from cluster.primitives.table import COMMANDS, READS, is_command, new_machine
from cluster.primitives.view import ReadView
from cluster.state.errors import StoreFull
from cluster.state.packing import pack, unpack
from flo.wire.messages.redis import REDIS_READ, TAGGED
from tests.property.mixed_commands import MixedCommands
from tests.property.run_requests import runs_of
from tests.support.memory_store import MemoryStore
from tests.unit.state import queue_bench, stream_kit
from tests.unit.state.export_kit import bring_back, numbered, rows_of
from tests.unit.state.helpers import START_MS, Bench, Triple, open_session, within
from tests.unit.state.redis_bench import DATABASE, PREFIX, words_of

ENTRIES = 200
_DEQUEUE, _READ = queue_bench.dequeue()[0], stream_kit.read(b"")[0]


class Leader(Bench):
    """Applies one entry at a time, answers, reads, and runs scripts."""

    def __init__(self, rng):
        super().__init__()
        self.rng = rng
        self.digests = {}
        """After some entries."""
        self._at_ms = self._session = self._sequence = 0
        self._imports = []
        self.replica.listen(listening=True)
        self.rise(founds=True)

    def step(self):
        """Makes and applies an entry; returns the responses."""
        rng = self.rng
        self._at_ms += rng.pick(0, 0, 0, 1, 5) if rng.randrange(40) else rng.pick(31_000, 700_000)
        commands = [self._in_session(rng.command()) for _ in range(rng.randrange(7))]
        commands = [*self._script(), *commands, *self._import()]
        assert all(map(is_command, commands))
        opens = not self._session or not rng.randrange(30)
        results = self.run(*commands, *[open_session(len(self.log))] * opens, at_ms=self._at_ms)
        if opens:
            self._session = results[-1][1]
        answers = [self._answer(*each) for each in zip(commands, results, strict=False)]
        if not rng.randrange(4):
            answers.append(self._query())
        if not rng.randrange(30):
            self.audit()
        if not rng.randrange(30):
            self.replica.flush()
        return answers

    def audit(self):
        """Notes the digest, and checks a count that all replicas could get wrong alike."""
        self.digests[len(self.log)] = self.replica.digest()
        with self.read() as txn:
            keys = sum(not record.flushed for _, record in keyspace.scan(txn, PREFIX, b""))
            assert databases.counts_of(txn, PREFIX)[0] == keys

    def _in_session(self, command):
        self._sequence += 1
        sequence = self._sequence - self.rng.pick(0, 0, 0, 0, 0, 3)
        floor = max(0, self._sequence - self.rng.pick(4, 9, 40))
        triple = Triple(self._session, max(0, sequence), floor)
        return within(triple, command) if self._session and self.rng.randrange(2) else command

    def _script(self):
        if self.rng.randrange(6):
            return []
        with self.replica.view(whole=False) as (txn, _):
            return [self.replica.begin_round(txn, START_MS + self._at_ms).run(self.rng.script())]

    def _import(self):
        """Imports an earlier export in pieces, between the other commands."""
        if not self._imports and not self.rng.randrange(60):
            rows = numbered(rows_of(self))[:400]
            flags = self.rng.randrange(2)
            self._imports = [
                bring_back(rows[at : at + 20], source=len(self.log), flags=flags)
                for at in range(0, len(rows), 20)
            ]
        return [self._imports.pop(0)] if self._imports else []

    def _answer(self, command, result):
        expand = COMMANDS[command[0]].expand
        if expand is None or result[0] != 0:
            return result
        with self.replica.view(whole=False) as (txn, _):
            answer = expand(txn, result)
        if answer is not result and command[0] == _DEQUEUE:
            self.rng.messages += [(each[0], each[-1]) for each in answer[1] if len(each) > 5]
        elif answer is not result and command[0] == _READ:
            self.rng.records += [(each[:2], each[5]) for each in answer[2] if len(each) > 5]
        return answer

    def _query(self):
        words = words_of(self.rng.pick("XPENDING s g", "XINFO GROUPS s", "DBSIZE", "KEYS *"))
        with self.replica.view(whole=False) as (txn, stamp_ms):
            self.rng.run_requests.runs = runs_of(txn)
            view = ReadView(
                txn, stamp_ms, None, level=self.replica.level, recent=self.replica.recent
            )
            return READS[REDIS_READ].run(view, (DATABASE, TAGGED, pack([words])))


def follow(leader, store, rng, one_in):
    """Applies the log in runs, without a read. After one in so many, something happens to it."""
    replica, log = Replica(store, new_machine()), leader.log
    while (done := replica.applied_index) < len(log):
        freeze_at = min(index for index in leader.digests if index > done)
        if not rng.randrange(one_in):
            replica.freeze_at(freeze_at)
        results = replica.apply(log[done : done + rng.pick(1, 3, 20)], len(log))
        assert pack(results) == pack(leader.results[done : done + len(results)])  # 1 is not True
        if replica.is_frozen:
            while not (digest := replica.digest_frozen()):
                pass
            assert digest == leader.digests[freeze_at]
            replica.thaw()
        if not rng.randrange(one_in):
            replica.thaw()
            store.full = not rng.randrange(3)
            end = rng.pick(replica.flush, replica.flush, replica.close, replica.abandon)
            with suppress(StoreFull):
                end()
            store.full = False
            if end != replica.flush:
                replica = Replica(store, new_machine())
    replica.close()
    assert Replica(store, new_machine()).digest() == leader.digests[len(log)]


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.extended(after=1)
def test_followers_agree_with_a_leader_that_reads(seed):
    leader = Leader(rng := MixedCommands(seed))
    for _ in range(ENTRIES):
        leader.step()
    leader.audit()
    for results in leader.results:
        # A result is encoded long after its command, so nothing in it may be able to change.
        assert tuple(results) == unpack(pack(results))
    for one_in in (2, 1000):
        follow(leader, MemoryStore(), rng, one_in)
