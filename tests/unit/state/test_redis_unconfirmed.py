"""What a blocking pop takes under a ticket is kept until it is confirmed, or returns."""

from random import Random

import pytest

from cluster.levels import CONFIRMED_POPS
from cluster.primitives.context import Context
from cluster.primitives.redis import unconfirmed_rows
from cluster.primitives.redis.unconfirmed import GRACE_MS, LEASE_MS, SETTLE_POPS, keep
from cluster.primitives.redis.waits import KEPT
from cluster.primitives.table import is_command, level_of
from cluster.primitives.transfer.export_queries import export
from cluster.primitives.view import ReadView
from cluster.restore.offline import OfflineRequestExecutor
from cluster.restore.states import ScratchPartitionStores
from cluster.state.freeze import FREEZE
from cluster.state.packing import pack
from cluster.state.store import Table
from flo.wire.admin.export import unpack_rows
from flo.wire.messages.export import ExportRowKind
from flo.wire.messages.redis import REDIS_TAKE, RESP3, TAGGED
from flo.wire.resp import decode_reply
from tests.unit.state.helpers import START_MS
from tests.unit.state.redis_bench import DATABASE, RedisBench, multi, redis, words_of

END_MS = LEASE_MS + GRACE_MS
REPLY = b"*2\r\n$1\r\nq\r\n$1\r\na\r\n"


def eight(*numbers):
    return b"".join(each.to_bytes(8) for each in numbers)


def take(command, number, holder=1, flags=0):
    packed = eight(holder, number) + pack([words_of(command)])
    return (REDIS_TAKE, 0, 0, 0, DATABASE, TAGGED | KEPT | flags, packed, 1 << 20)


def settle(confirmed=(), returning=(), holder=1):
    return (SETTLE_POPS, 0, 0, 0, eight(holder), eight(*confirmed), eight(*returning))


def lose_node(bench, at_ms=0):
    bench.run(at_ms=at_ms + LEASE_MS)
    bench.run(at_ms=at_ms + END_MS)


def kept_rows(bench):
    rows = [key for key, _ in bench.rows(Table.META) if key.startswith(b"pops\x00")]
    return [key for key in rows if not key.startswith(b"pops\x00x")] + bench.rows(Table.TIMERS)


@pytest.fixture
def bench():
    return RedisBench()


def test_the_commands_need_their_level():
    for command in (take("BLPOP q 0", 1), settle([1], [2])):
        assert is_command(command)
        assert level_of(command) == CONFIRMED_POPS


def test_elements_return_to_their_ends_in_the_order_of_the_pops_not_of_the_numbers(bench):
    bench("RPUSH q a b c d e f g")
    pops = ["BLPOP none q 0", "BRPOP q 0", "BLMPOP 0 1 q LEFT COUNT 2", "BRPOP q 0"]
    bench.run(*[take(each, 9 - at) for at, each in enumerate(pops)])
    bench.run(at_ms=LEASE_MS)
    assert bench("LRANGE q 0 -1", at_ms=END_MS - 1) == [b"d", b"e"]
    assert b"".join(bench("LRANGE q 0 -1", at_ms=END_MS)) == b"abcdefg"
    assert bench.replica.unconfirmed_ends == {"returned": 5, "dropped": 0}
    assert not kept_rows(bench)
    bench.audit()


@pytest.mark.parametrize("flags", [0, RESP3])
def test_members_return_unless_they_have_a_new_score(bench, flags):
    bench("ZADD z -inf a 0.1 b 3 c")
    bench.run(take("BZMPOP 0 1 z MIN COUNT 2", 1, flags=flags), take("BZPOPMAX z 0", 2))
    bench("ZADD z 7 c")
    lose_node(bench)
    assert [float(bench(f"ZSCORE z {each}")) for each in "abc"] == [float("-inf"), 0.1, 7]


def test_a_move_is_not_undone(bench):
    bench("RPUSH q a")
    bench.one(take("BLMOVE q taken LEFT LEFT 0", 1))
    assert not kept_rows(bench)


def test_a_node_that_renews_keeps_its_pops_also_through_an_outage(bench):
    bench("RPUSH q a")
    bench.one(take("BLPOP q 0", 1))
    for at_ms in (1000, 2000, 3000, 4000, 3_600_000, 3_602_500, 3_605_000):
        bench.one(settle(), at_ms=at_ms)
        assert bench("LLEN q") == 0
    bench.one(settle([1]))
    lose_node(bench, 3_605_000)
    assert bench("LLEN q") == 0
    assert not kept_rows(bench)


def test_a_frozen_partition_takes_confirmations(bench):
    bench("RPUSH q a")
    bench.run(take("BLPOP q 0", 1), (FREEZE, 0, 0, 0, 1, 1), settle([1]), (FREEZE, 0, 0, 0, 2, 0))
    lose_node(bench)
    assert bench("LLEN q") == 0


@pytest.mark.parametrize(
    ("change", "kind"),
    [
        (["FLUSHDB"], b"none"),
        (["SET q text"], b"string"),
        (["DEL q"], b"list"),
        (["RENAME q other"], b"list"),
    ],
)
def test_the_key_changes_meanwhile(bench, change, kind):
    bench("RPUSH q a b")
    bench.one(take("BLPOP q 0", 1))
    bench.one(multi(*change))
    bench("RPUSH later c")
    bench.one(take("BLPOP later 0", 2))
    lose_node(bench)
    assert (bench("TYPE q"), bench("LLEN later")) == (kind, 1)
    assert bench.replica.unconfirmed_ends["dropped"] == (kind != b"list")
    bench.audit()


def test_a_key_gets_its_expiry_back(bench):
    bench.one(redis("RPUSH short a", "PEXPIRE short 1000", "RPUSH long a", "PEXPIRE long 60000"))
    bench.run(take("BLPOP short 0", 1), take("BLPOP short long 0", 2))
    lose_node(bench)
    assert (bench("EXISTS short"), bench("PEXPIRETIME long")) == (0, START_MS + 60_000)


def test_many_pops_return_in_several_entries(bench):
    elements = [b"%d" % each for each in range(1300)]
    bench(["RPUSH", "q", *elements])
    bench.run(*[take("BLPOP q 0", each) for each in range(1300)])
    lose_node(bench)
    assert bench.replica.unconfirmed_ends["returned"] < 1300
    bench.audit()
    assert bench("LRANGE q 0 -1") == elements


def test_a_backup_that_is_exported_or_divided_anew_has_them(tmp_path):
    with ScratchPartitionStores(tmp_path, 1) as states:
        states.begin_empty(0)
        offline = OfflineRequestExecutor(states)
        with offline.changing(0) as context:
            pop = (eight(1), DATABASE, TAGGED, pack([words_of("BLPOP q 0")]), REPLY, 0)
            keep(context, eight(1), pop)
        offline.settle()
        assert decode_reply(offline.apply(0, redis("LRANGE q 0 -1"))[2][0]) == [b"a"]


def exported(bench, max_bytes, namespace=b""):
    """The rows of all pages, without the positions of elements."""
    rows, place = [], b""
    with bench.replica.view() as (txn, stamp_ms):
        view = ReadView(txn, stamp_ms, None, level=bench.replica.level)
        while place is not None:
            _, page, place = export(view, (namespace, b"", place, max_bytes))
            rows += unpack_rows(page)
    return [(*row[:4], row[5]) if row[0] == ExportRowKind.ELEMENT else row for row in rows]


@pytest.mark.parametrize("max_bytes", [1, 150, 1 << 20])
def test_an_export_of_a_running_cluster_has_them(bench, max_bytes):
    bench("RPUSH flushed a")
    bench.one(take("BLPOP flushed 0", 0))
    bench.one(multi("FLUSHDB"))
    bench.one(redis("RPUSH a 1", "PEXPIRE a 60000", "SET b 1", "RPUSH c 1 2 3 4 5", "RPUSH d 1"))
    bench.one(redis("ZADD y 1 a 2 b", "ZADD z 1 a"))
    whole = exported(bench, max_bytes)
    pops = ["BLPOP a 0", "BLPOP c 0", "BLPOP c 0", "BRPOP c 0", "BZPOPMIN y 0", "BZPOPMAX z 0"]
    bench.run(*[take(each, at, holder=2 + at % 2) for at, each in enumerate(pops)])
    bench.run(take("BLPOP d 0", 1), settle([1]))
    assert exported(bench, max_bytes) == [row for row in whole if row[2] != b"{.}d"]
    assert exported(bench, max_bytes, b"other") == []
    assert bench("LRANGE c 0 -1") == [b"3", b"4"]


def test_a_salvaged_state_returns_them(bench):
    bench("RPUSH q a b")
    bench.run(take("BLPOP q 0", 1), take("BLPOP q 0", 1, holder=2))
    new, context = RedisBench(), Context()
    with bench.read() as source, new.damage() as context.txn:
        unconfirmed_rows.copy_all(source, context)
    new.restart()
    assert sorted(new("LRANGE q 0 -1")) == [b"a", b"b"]
    assert not kept_rows(new)


@pytest.mark.parametrize("seed", range(4))
def test_every_element_is_confirmed_or_in_its_list_once(bench, seed):
    rng, now_ms = Random(seed), 0
    pushed, confirmed, held = [], [], {}
    for number in range(250):
        holder, roll = rng.randrange(3), rng.random()
        now_ms += rng.choice([0, 0, 100, 1500])
        bench.run(at_ms=now_ms)
        if roll < 0.3:
            pushed.append(b"%d" % number)
            bench([rng.choice(["LPUSH", "RPUSH"]), "q", number])
        elif roll < 0.65:
            pop = f"BLMPOP 0 1 q {rng.choice(['LEFT', 'RIGHT'])} COUNT {rng.randint(1, 2)}"
            if len(result := bench.one(take(pop, number, holder))) > 1:
                held[holder, number] = decode_reply(result[2][0])[1]
        elif roll < 0.95:
            mine = [each for owner, each in held if owner == holder and rng.random() < 0.6]
            cut = rng.randint(0, len(mine))
            with bench.read() as txn:
                kept = [n for n in mine if unconfirmed_rows.id_of(txn, eight(holder), eight(n))]
            for _ in range(2):  # A retry changes nothing.
                assert bench.one(settle(mine[:cut], mine[cut:], holder)) == (0, b"")
            confirmed += [element for n in mine[:cut] if n in kept for element in held[holder, n]]
        else:
            rng.choice([bench.crash, bench.restart])()
    lose_node(bench, now_ms)
    assert sorted(confirmed + bench("LRANGE q 0 -1")) == sorted(pushed)
    assert confirmed
    assert not kept_rows(bench)
    bench.audit()
