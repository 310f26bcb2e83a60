"""Looks at the sorted sets of a bench without a log entry."""

from cluster.primitives.kv import keyspace
from cluster.primitives.redis import running
from cluster.primitives.redis.database import Database
from flo.wire.messages.redis import TAGGED
from flo.wire.resp import decode_reply
from tests.unit.state.redis_bench import DATABASE, PREFIX, words_of
from tests.unit.state.zset_audit import check_index


class Counting:
    """A transaction that counts the rows read."""

    def __init__(self, txn):
        self._txn, self.rows = txn, 0

    def get(self, table, key):
        self.rows += 1
        return self._txn.get(table, key)

    def scan(self, table, start):
        return self._counted(self._txn.scan(table, start))

    def scan_back(self, table, start):
        return self._counted(self._txn.scan_back(table, start))

    def _counted(self, rows):
        for row in rows:
            self.rows += 1
            yield row


def read(bench, command):
    """The reply of a read, and the rows that it needed."""
    with bench.read() as txn:
        db = Database(Counting(txn), DATABASE, TAGGED, 0, 0)
        db.set_level(bench.replica.level)
        return decode_reply(running.run(db, tuple(words_of(command)))), db.txn.rows


def nodes_of(bench, key=b"z"):
    with bench.read() as txn:
        record = keyspace.get(txn, PREFIX + key)
        return [] if record is None else check_index(txn, record.head, bench.replica.level)
