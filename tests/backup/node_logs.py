"""Writes entries into the logs of stopped nodes."""

from contextlib import closing, contextmanager

from cluster.control.topology import CONTROL
from cluster.primitives.runs.delivery import to_posts
from cluster.state.commands import encode_entry
from cluster.storage.files import DiskStorage
from cluster.storage.records import HardState
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.core import KvIncr
from flo.wire.routing import partition_of
from flo.wire.runs.run_ops import SYSTEM_COMMIT
from tests.support.waiting import until

NS = b"default"
COUNTERS = [
    next(key for n in range(99) if partition_of(NS, key := b"n%d" % n, 2) == number)
    for number in range(2)
]
"""One of each partition."""


async def is_same_everywhere(nodes):
    def is_same():
        cores = [each._core for each in nodes.nodes.values()]
        return all(
            len({core._data.replicas[number].applied_index for core in cores}) == 1
            for number in (0, 1, CONTROL)
        )

    await until(is_same)


@contextmanager
def log_of(path):
    with closing(DiskStorage(str(path / "wal"))) as storage:
        wal = Wal.open(storage, WalConfig(segment_bytes=5 << 20))
        yield wal
        ticket = wal.seal()
        wal.write_and_sync(ticket)
        wal.complete(ticket)
        wal.close()


def append(log, command, *, term=None, commits=False):
    term = term or log.last_term
    log.set_hard_state(HardState(max(term, log.hard_state.term), *log.hard_state[1:]))
    log.append(log.last_index + 1, term, b"\0" + encode_entry(0, [command]))
    if commits:
        log.note_commit(log.last_index)


def counting(partition, delta):
    return to_posts((KvIncr(NS, COUNTERS[partition], delta),))


def posting(posts):
    return SYSTEM_COMMIT, 0, 0, 0, NS, (), (), posts
