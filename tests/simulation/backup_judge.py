"""Rebuilds a cut from what a backup has read, and compares it with what the clients know."""

from collections import Counter
from dataclasses import dataclass, field
from math import inf

from bench.chaos.histories.operations import counter_bytes
from cluster.control.keys import ApiKeyTableReader
from cluster.control.topology import CONTROL
from cluster.partition.replica import Replica
from cluster.primitives.kv.commands import kv_get
from cluster.primitives.runs.layouts import DELIVER
from cluster.primitives.runs.posts import read_batch, read_targets
from cluster.primitives.table import new_machine
from cluster.state.commands import encode_entry
from cluster.storage.records import COMMANDS_KIND, RaftLogEntry
from flo.wire.crc import crc32
from tests.simulation.caller import NAMESPACE
from tests.simulation.releases import NEXT
from tests.simulation.run_facts import require
from tests.support.memory_store import MemoryStore


@dataclass(eq=False)
class Write:
    """The only write of a key. Times are ticks of the ledger."""

    partition: int
    key: bytes
    begun: int
    posts: "list[Write]" = field(default_factory=list, repr=False)
    """Each adds 1 to a counter of its own."""
    known: float = inf
    """When it was acknowledged, or read."""
    did_not_run: bool = False


class Restored:
    """The states of a backup."""

    def __init__(self, partition_count):
        self._partition_count = partition_count
        self.replicas = {}

    def load(self, number, snapshot):
        counts = {"partition": number, "partition_count": self._partition_count}
        machine = new_machine(NEXT.rules, NEXT.newest_level, **counts)
        self.replicas[number] = Replica(MemoryStore.from_dump(snapshot), machine)

    def apply(self, number, entries):
        while entries:
            entries = entries[len(self.replicas[number].apply(entries, entries[-1].index)) :]

    def value_of(self, write):
        if write.partition not in self.replicas:
            return None
        with self.replicas[write.partition].view() as (txn, stamp_ms):
            record = kv_get(txn, stamp_ms, NAMESPACE, write.key)
        return None if record is None else record.value

    def api_keys(self):
        if CONTROL not in self.replicas:
            return set()
        with self.replicas[CONTROL].view() as (txn, _):
            return {each.name.encode() for each in ApiKeyTableReader().read(-1, txn).keys}

    def delivered(self):
        """A copy in which all pending posts were delivered, as after a restore."""
        copy = Restored(self._partition_count)
        for number, replica in self.replicas.items():
            replica.flush()
            copy.load(number, replica.backing.dump())
        for source, replica in self.replicas.items():
            with replica.view() as (txn, _):
                for target in read_targets(txn):
                    last = 0
                    while (batch := read_batch(txn, target, last, 1 << 20))[0]:
                        copy._run(target, (DELIVER, 0, 0, 0, source, *batch))
                        last = batch[0][-1]
        return copy

    def _run(self, number, command):
        replica = self.replicas[number]
        data = bytes((COMMANDS_KIND,)) + encode_entry(replica.stamp_ms, [command])
        self.apply(number, [RaftLogEntry(replica.applied_index + 1, 0, data)])


class Ledger:
    """What the clients have done. Its checks raise Violation."""

    def __init__(self):
        self.writes = []
        self.marks = []
        """Of all cuts that were reported as valid."""
        self.met = Counter()
        self._ticks = 0

    def tick(self):
        self._ticks += 1
        return self._ticks

    def know(self, write):
        """True if it is news."""
        is_news = write.known == inf
        write.known = min(write.known, self.tick())
        return is_news

    @staticmethod
    def check_mark(mark, entry):
        found = (entry.index, entry.term, crc32(entry.data))
        require(found == (mark.entry, mark.term, mark.crc), "the log lacks a cut", mark, entry)

    def judge(self, restored, asked, digests):
        """For the states of a cut that was asked for at the tick `asked`."""
        for number, digest in digests.items():
            require(restored.replicas[number].digest() == digest, "another digest", number)
        api_keys = restored.api_keys()

        def has(write):
            if write.partition == CONTROL:
                return write.key in api_keys
            return restored.value_of(write) is not None

        posts = [post for each in self.writes for post in each.posts]
        inside = {each for each in (*self.writes, *posts) if has(each)}
        latest = max(inside, key=lambda each: each.begun, default=Write(0, b"", 0))
        for write in (*self.writes, *posts):
            if write in inside:
                require(not write.did_not_run, "a cut has a refused write", write)
            else:
                require(write.known > asked, "a cut lacks an acknowledged write", write, asked)
                require(write.known > latest.begun, "a cut breaks a chain", write, latest)
        self._judge_posts(restored, inside)
        self.met["cut"] += 1
        self.met["digest"] += len(digests)
        self.met["cut with API keys"] += bool(api_keys)
        self.met["cut without a control partition"] += CONTROL not in restored.replicas
        self.met["cut with a write that began after it was asked for"] += latest.begun > asked

    def _judge_posts(self, restored, inside):
        later = restored.delivered()
        for source in self.writes:
            for post in source.posts:
                value = later.value_of(post)
                if source in inside:
                    require(value is not None, "a post is lost", source, post)
                    require(value == counter_bytes(1), "a post took effect twice", source, post)
                    self.met["post pending"] += post not in inside
                else:
                    require(value is None, "a post has arrived without its source", source, post)
        for source, replica in restored.replicas.items():
            with replica.view() as (txn, _):
                for target in read_targets(txn):
                    keys = {post[2] for post in read_batch(txn, target, 0, 1 << 20)[1]}
                    again = [
                        each for each in inside if each.key in keys and each.partition != source
                    ]
                    self.met["post delivered and still pending"] += len(again)
