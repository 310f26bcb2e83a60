"""Redis commands on a replica, and how its rows must agree."""

from collections import Counter

from cluster.levels import NEWEST
from cluster.primitives.kv import databases, keyspace
from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.kv.retained_versions import ZSET
from cluster.state.checksum import unseal
from cluster.state.packing import pack
from cluster.state.store import Table
from flo.wire.messages.redis import ATOMIC, REDIS_WRITE, SCRIPTED, TAGGED
from flo.wire.resp import decode_reply
from tests.unit.state.helpers import Bench
from tests.unit.state.zset_audit import check_index

DATABASE = b"redis0"
PREFIX = b"redis0\x00{.}"


def words_of(command):
    words = command.split() if isinstance(command, str) else command
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


def redis(*commands, flags=TAGGED, watched=(), namespace=DATABASE):
    packed = pack([words_of(each) for each in commands])
    return (REDIS_WRITE, 0, 0, 0, namespace, flags, packed, tuple(watched), 1 << 20)


def multi(*commands, watched=()):
    return redis(*commands, flags=TAGGED | ATOMIC, watched=watched)


def native(command):
    """A command of `helpers`, for a key of the database."""
    return (*command[:4], DATABASE, b"{.}" + command[5], *command[6:])


def zadd(key, count):
    return ["ZADD", key, *(word for number in range(count) for word in (number, f"m{number}"))]


class RedisBench(Bench):
    def __init__(self, *, founds=True, level=NEWEST):
        super().__init__()
        self.rise(level, founds=founds)

    def __call__(self, command, at_ms=0, **options):
        return decode_reply(self.one(redis(command, **options), at_ms=at_ms)[2][0])

    def rows(self, table):
        with self.read() as txn:
            return list(txn.scan(table, b""))

    def audit(self):
        """Lets the cleanup end; then no row may be missing or left over."""
        while self.replica.due_ms <= self.replica.stamp_ms:
            self.run()
        with self.read() as txn:
            records = dict(keyspace.scan(txn, PREFIX, b""))
            expiring = sum(each.expires_at_ms > 0 for each in records.values())
            assert databases.counts_of(txn, PREFIX) == (len(records), expiring)
        assert len(self.rows(Table.EXPIRY)) == expiring
        heads = [(each.head, 1 + (each.kind == ZSET)) for each in records.values() if each.head]
        expected = [(head[:8], rows * int.from_bytes(head[8:16], "little")) for head, rows in heads]
        stores = [row for row in self.rows(Table.META) if row[0].startswith(b"scripts\x00")]
        stores = [unseal(Table.META, *row) for row in stores]
        expected += [(head[:8], 3 * int.from_bytes(head[8:16], "little")) for head in stores]
        zsets = [each.head for each in records.values() if each.kind == ZSET]
        with self.read() as txn:
            nodes = {key for head in zsets for key in check_index(txn, head, self.replica.level)}
        found = Counter(key[:8] for key, _ in self.rows(Table.ELEMENTS) if key not in nodes)
        assert found == Counter(dict(expected))  # A stream has no such rows.
        assert len(dict(expected)) == len(expected)
        history = [key for key, _ in self.rows(Table.HISTORY)]
        dead = {key for key in history if len(key) == 16}
        assert len(dead) == len(self.rows(Table.GRAVES))
        assert not dead & {digest_of(full) for full in records}
        owners = dead | {digest_of(full) for full, each in records.items() if not each.kind}
        assert {key[:16] for key in history} <= owners


def in_round(bench, *commands):
    with bench.replica.view() as (txn, stamp_ms):
        effects = bench.replica.begin_round(txn, stamp_ms).run(
            redis(*commands, flags=TAGGED | SCRIPTED)
        )
    return [decode_reply(each) for each in bench.one(effects)[2]]
