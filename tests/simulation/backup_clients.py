"""Clients that write chains over partitions, and clients that make backups meanwhile."""

from hashlib import blake2b
from itertools import count

from cluster.control.topology import CONTROL
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.storage.records import RaftLogEntry
from flo._util.api_keys import digest_of
from flo.wire.crc import crc32
from flo.wire.messages import backup as wire
from flo.wire.messages.access import READ, AccessKeyCreate
from flo.wire.messages.core import CallContext, KvGet, KvIncr, KvPut, Value
from flo.wire.messages.run import KvCommitWithOutbox
from flo.wire.routing import partition_of, slot_of
from flo.wire.status import Ran, Reason, Refusal
from tests.simulation.backup_judge import Restored, Write
from tests.simulation.caller import NAMESPACE
from tests.simulation.run_facts import require

_NOT_NOW = {Reason.LEADER_UNKNOWN, Reason.ANSWER_LOST, Reason.SHARD_BUSY, Reason.WRITES_STOPPED}
_TRIES = 12


class Script:
    """An `Actor` whose `program` yields requests, which go to any node. It gets each response, or
    None if none came in time; yielding None lets a step pass."""

    pace = 1.0
    accepted = _NOT_NOW
    """Refusals that are no bugs."""
    patience = 40
    """In steps."""

    def __init__(self, world, rng, ledger):
        self.world, self.rng, self.ledger = world, rng, ledger
        self.faults_are_over = False
        self.is_busy = True
        self.is_cutting = False
        self.waits_at = 0
        self._waited = 0
        self._answers = []
        self._program = self.program()

    def program(self):
        raise NotImplementedError

    def act(self):
        self._waited += 1
        if self.waits_at and not self._answers and self._waited < self.patience:
            return
        nodes = [each for each in self.world.nodes.values() if each.runs]
        if not nodes or not self.is_busy:
            return
        answer = self._answers[0] if self._answers else None
        assert len(self._answers) <= 1, f"one request has these answers: {self._answers}"
        assert not isinstance(answer, Refusal) or answer.reason in self.accepted, answer
        self.waits_at, self._waited, self._answers = 0, 0, []
        try:
            body = self._program.send(answer)
        except StopIteration:
            self.is_busy = False
            return
        self.is_cutting = isinstance(body, wire.RestorePointCreate)
        if body is not None:
            node = self.rng.choice(nodes)
            self.waits_at = node.node_id
            node.ask(
                ClientRequest(body, CallContext(deadline_ms=600), ProtocolLimits()),
                self._answers.append,
            )

    def finish(self):
        self.faults_are_over = True
        self.act()

    def crashed(self, node_id):
        if self.waits_at == node_id:
            self.waits_at = 0


def _has_failed(answer):
    return answer is None or isinstance(answer, Refusal)


class Chain(Script):
    """Writes keys that are new, each in another partition than the one before. Between two it may
    read what another client is writing, or what a post is to bring."""

    accepted = _NOT_NOW | {Reason.NOT_FOUND, Reason.UNKNOWN_OP}
    patience = 25

    def program(self):
        partition = 0
        while not self.faults_are_over:
            draw = self.rng.random()
            if draw < 0.25 and self.ledger.writes:
                partition = yield from self._read(self.rng.choice(self.ledger.writes[-6:]))
            elif draw > 0.96:
                name = b"k%d" % self.ledger.tick()
                yield from self._write(CONTROL, name, AccessKeyCreate(name, digest_of(name), READ))
            else:
                partition = self._other(partition)
                yield from self._put(partition, has_posts=draw > 0.65)

    def _other(self, partition):
        numbers = range(self.world.founding.partition_count)
        return self.rng.choice([each for each in numbers if each != partition])

    def _new_key(self, partition):
        name, partitions = self.ledger.tick(), self.world.founding.partition_count
        keys = (b"%d-%d" % (name, each) for each in count())
        return next(key for key in keys if partition_of(NAMESPACE, key, partitions) == partition)

    def _put(self, partition, *, has_posts):
        key = self._new_key(partition)
        body, posts = KvPut(NAMESPACE, key, b"1"), []
        if has_posts:
            targets = [self._other(partition) for _ in range(self.rng.choice((1, 2)))]
            posts = [Write(each, self._new_key(each), begun=0) for each in targets]
            slot = slot_of(NAMESPACE, key, self.world.founding.partition_count)
            counts = tuple(KvIncr(NAMESPACE, each.key) for each in posts)
            body = KvCommitWithOutbox(NAMESPACE, slot, (), (body,), counts)
        yield from self._write(partition, key, body, posts)

    def _write(self, partition, key, body, posts=()):
        write = Write(partition, key, self.ledger.tick(), posts)
        self.ledger.writes.append(write)
        answer = yield body
        if not _has_failed(answer):
            self.ledger.know(write)
        elif answer is not None and partition != CONTROL:
            write.did_not_run = answer.ran is Ran.NO

    def _read(self, source):
        write = self.rng.choice([source, *source.posts])
        if write.partition != CONTROL and isinstance((yield KvGet(NAMESPACE, write.key)), Value):
            self.ledger.met["known by a read"] += self.ledger.know(write)
            self.ledger.know(source)
        return write.partition


class _GapError(Exception):
    """The client needs new snapshots."""


class Backup(Script):
    """Reads snapshots, and then the log up to one cut after the other. After the faults it needs
    one more cut, with all digests."""

    accepted = _NOT_NOW | {Reason.NOT_FOUND}
    patience = 200

    def program(self):
        while True:
            try:
                restored = yield from self._snapshots()
                while self.rng.random() < 0.95:
                    if (yield from self._cut(restored)):
                        return
            except _GapError as gap:
                self.ledger.met[str(gap)] += 1

    def _snapshots(self):
        while _has_failed(plan := (yield wire.BackupSourcesRequest())):
            pass
        restored = Restored(plan.partition_count)
        for number, _, nodes in plan.partitions:
            while number not in restored.replicas:
                content = yield from self._snapshot(self.rng.choice(nodes), number)
                if content:
                    restored.load(number, content)
        return restored

    def _snapshot(self, node, number):
        newest = yield wire.SnapshotTake(node, number)
        if _has_failed(newest):
            return None
        # An older snapshot serves as well, with more of the log.
        least = self.rng.choice((min(1, newest.applied), newest.applied))
        for _ in range(_TRIES):
            if _has_failed(newest) or newest.entry >= least:
                break
            newest = yield wire.SnapshotTake(node, number, least)
        if _has_failed(newest) or not newest.entry:
            return None
        content = b""
        while len(content) < newest.size:
            piece = yield wire.SnapshotRead(node, number, newest.digest, len(content))
            if _has_failed(piece):
                return None
            content += piece.data
        is_whole = blake2b(content, digest_size=wire.DIGEST_BYTES).digest() == newest.digest
        return content if is_whole else None

    def _cut(self, restored):
        """True if it was the last one."""
        met, is_last = self.ledger.met, self.faults_are_over
        for _ in range(self.rng.randrange(8)):
            yield None
        with_digests, asked = is_last or self.rng.random() < 0.5, self.ledger.tick()
        made = yield wire.RestorePointCreate(with_digests)
        if _has_failed(made):
            met["cut refused"] += made is not None
            met["two cuts at once"] += made is not None and "another restore point" in made.message
            return False
        self.ledger.marks += made.marks
        if restored.replicas.keys() != {each.partition for each in made.marks}:
            raise _GapError("the control partition is new")
        digests = {}
        for mark in made.marks if with_digests else ():
            digests |= yield from self._digest(mark)
        for mark in made.marks:
            yield from self._log(restored, mark)
        self.ledger.judge(restored, asked, digests)
        met["cut during the faults"] += not is_last
        return is_last and len(digests) == len(made.marks)

    def _digest(self, mark):
        for _ in range(_TRIES):
            answer = yield wire.RestorePointDigestRequest(mark.node, mark.partition, mark.entry)
            if _has_failed(answer):
                break
            if answer.digest:
                return {mark.partition: answer.digest.decode()}
        return {}

    def _log(self, restored, mark):
        replica = restored.replicas[mark.partition]
        require(replica.applied_index < mark.entry, "a cut is before what was read earlier", mark)
        is_control = mark.partition == CONTROL
        nodes = self.world.node_ids if is_control else self.world.founding.replicas[mark.partition]
        compacted = set()
        while (first := replica.applied_index + 1) <= mark.entry:
            node = self.rng.choice(nodes)
            piece = yield wire.LogRead(node, mark.partition, first, mark.entry)
            if not _has_failed(piece):
                entries = list(_entries(piece.records, first))
                if entries and entries[-1].index >= mark.entry:
                    self.ledger.check_mark(mark, entries[-1])
                restored.apply(mark.partition, entries)
            elif piece is not None and piece.reason is Reason.NOT_FOUND:
                compacted.add(node)
                if len(compacted) > 1:
                    raise _GapError("the log was compacted")


def _entries(records, first):
    at = 0
    for index in count(first):
        if at == len(records):
            return
        term, length, crc = wire.RECORD_HEAD.unpack_from(records, at)
        at += wire.RECORD_HEAD.size + length
        assert crc32(records[at - length : at]) == crc
        yield RaftLogEntry(index, term, records[at - length : at])
