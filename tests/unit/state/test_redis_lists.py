"""Lists: their positions under any changes, and the work of commands on long ones."""

from random import Random

import pytest

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv import keyspace
from cluster.primitives.redis import running
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.limits import SMALL
from cluster.primitives.redis.lists import commands as lists
from cluster.primitives.redis.lists import rows as list_rows
from cluster.primitives.redis.replies import CommandError
from cluster.state.store import Table
from flo.wire.messages.redis import TAGGED
from tests.support.builds import interpreted_only
from tests.unit.state.helpers import Bench
from tests.unit.state.redis_bench import DATABASE, PREFIX, RedisBench, redis, words_of


@pytest.fixture
def bench():
    return RedisBench()


def filled(bench, count, key="l"):
    elements = [b"%d" % number for number in range(count)]
    for at in range(0, count, SMALL.elements):
        bench(["RPUSH", key, *elements[at : at + SMALL.elements]])
    return elements


def work_of(bench, command):
    """The elements that a read touches."""
    with bench.read() as txn:
        db = Database(txn, DATABASE, TAGGED, 0, 0)
        assert not running.run(db, tuple(words_of(command))).startswith(b"-")
        return db.elements


def changed(rng, model):
    """A random command, whose effect the model gets."""
    new, draw = b"%d" % rng.randrange(12), rng.randrange(40)
    if not model or draw < 6:
        model[:] = [new, new, *model] if draw % 2 else [*model, new, new]
        return ["LPUSH" if draw % 2 else "RPUSH", "l", new, new]
    old, count = rng.choice(model), rng.randint(1, 2)
    if draw < 9:
        model[:] = model[count:] if draw % 2 else model[:-count]
        return ["LPOP" if draw % 2 else "RPOP", "l", count]
    if draw < 13:
        places = [at for at, each in enumerate(model) if each == old]
        for at in reversed(places[:count] if draw % 2 else places[-count:]):
            del model[at]
        return ["LREM", "l", count if draw % 2 else -count, old]
    if draw == 13:
        first, end = rng.randrange(3), rng.choice((4, len(model) + 1, len(model) // 2 + 1))
        model[:] = model[first:end]
        return ["LTRIM", "l", first, end - 1]
    pivot, after = b"7" if b"7" in model and draw > 18 else old, draw % 4 == 0
    model.insert(model.index(pivot) + after, b"n" + new)
    return ["LINSERT", "l", "AFTER" if after else "BEFORE", pivot, b"n" + new]


@pytest.mark.parametrize("seed", range(3))
def test_any_changes_keep_order_indexes_and_bytes(bench, seed):
    rng, model = Random(seed), []
    for _ in range(700):
        bench(changed(rng, model))
        first = rng.randrange(len(model) + 1)
        assert bench(["LRANGE", "l", first, first + 2]) == model[first : first + 3]
    assert bench("LRANGE l 0 -1") == model
    with bench.read() as txn:
        head = keyspace.get(txn, PREFIX + b"l").head
    assert int.from_bytes(head[16:24], "little") == sum(map(len, model))
    bench.audit()


@interpreted_only("it lowers a limit")
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.extended(after=1)
def test_marks_stay_true_under_any_changes(bench, monkeypatch, seed):
    monkeypatch.setattr(list_rows, "MARKED_MIN", 3)
    rng, model, marked = Random(seed), [], 0
    for _ in range(500):
        if len(model) < 60:
            more = [b"%d" % rng.randrange(30) for _ in range(150)]
            bench(["RPUSH", "l", *more])
            model += more
        old, count = rng.choice(model), rng.randrange(40)
        way = rng.randrange(12)
        if way == 0:
            bench(["LREM", "l", rng.choice((0, -999)), old])
            model[:] = [each for each in model if each != old]
        elif way == 1:  # The pushes use the positions of the pops again.
            bench.run(redis(f"LPOP l {count}", "LMOVE l l RIGHT LEFT", "LPUSH l 7 7 7"))
            model[:] = [b"7"] * 3 + model[-1:] + model[count:-1]
        elif way == 2:
            bench.run(redis(f"RPOP l {count + 1}", "RPUSH l 7 7 7"))
            model[-count - 1 :] = [b"7"] * 3
        else:
            bench(changed(rng, model))
        with bench.read() as txn:
            db = Database(txn, DATABASE, TAGGED, 0, 0)
            rows = list_rows.open_list(db, b"l")
            marked += rows._marks is not None
            for first in rng.sample(range(len(model)), min(len(model), 8)):
                assert rows.elements(first, min(first + 1, len(model) - 1)) == model[first:][:2]
    assert marked > 250
    assert bench("LRANGE l 0 -1") == model


def test_an_index_stays_near_after_changes_in_the_middle(bench):
    model = [b"x" if number % 97 == 5 else b"%d" % number for number in range(6000)]
    bench(["RPUSH", "l", *model])
    bench.run(redis("LREM l 1 300", "LREM l -1 5700", "LINSERT l AFTER 3000 new", "LPOP l 400"))
    assert [work_of(bench, f"LINDEX l {at}") for at in (1000, 2599, 2601, 5000)] == [1] * 4
    bench("LREM l 0 x")
    assert max(work_of(bench, f"LINDEX l {at}") for at in range(0, 5500, 250)) <= 513
    model = [each for each in model[401:] if each not in (b"x", b"5700")]
    model.insert(model.index(b"3000") + 1, b"new")
    assert bench("LRANGE l 0 -1") == model
    assert bench("LRANGE l 2500 -1") == model[2500:]


def test_a_list_gets_no_marks_below_their_level():
    bench = Bench()
    bench.rise(LARGE_REDIS - 1)
    bench.run(redis(["RPUSH", "l", *range(2000)], "LREM l 1 10", "LREM l -1 1990"))
    with bench.read() as txn:
        assert len(keyspace.get(txn, PREFIX + b"l").head) == 56
    bench.rise()
    assert bench.one(redis("LREM l 1 1000", "LINDEX l 1000"))[2] == (b":1\r\n", b"$4\r\n1002\r\n")


@pytest.mark.parametrize("where", ["BEFORE", "AFTER"])
@pytest.mark.parametrize("pivot", [0, 50])
@pytest.mark.extended(after=2)
def test_insertions_at_one_place_move_few_elements(bench, where, pivot):
    model, moved = filled(bench, 100), 0
    for number in range(300):
        rows = set(bench.rows(Table.ELEMENTS))
        bench(["LINSERT", "l", where, pivot, f"n{number}"])
        model.insert(model.index(b"%d" % pivot) + (where == "AFTER"), b"n%d" % number)
        moved += len(rows - set(bench.rows(Table.ELEMENTS)))
    assert bench("LRANGE l 0 -1") == model
    assert moved < 300 * 8
    assert work_of(bench, "LINDEX l -45") == 1


def test_indexes_are_computed_where_positions_are_even(bench):
    model = filled(bench, 1000)
    bench("LPOP l 100")
    assert work_of(bench, "LRANGE l 400 409") == 10
    assert [bench(f"LREM l 1 {each}") for each in (400, 600)] == [1, 1]
    assert [work_of(bench, f"LINDEX l {at}") for at in (299, 310, 490, 499)] == [1, 12, 10, 1]
    bench("COPY l copy")
    assert bench("LINDEX copy 310") == model[411]
    assert work_of(bench, "LINDEX copy 299") == 1
    # A queue is even again once its gaps have left it.
    bench(["RPUSH", "l", *model])
    bench("LPOP l 500")
    assert work_of(bench, "LINDEX l 200") == 1


@pytest.mark.usefixtures("small_limits")
@pytest.mark.extended
def test_a_list_beyond_the_limit_of_one_command(bench):
    count = SMALL.elements + 10
    model = filled(bench, count)
    for command in ("LRANGE l 0 -1", f"LPOP l {count}", "LREM l 0 5"):
        assert bench(command).message.startswith("ERR too many elements")
    assert bench(f"LREM l -1 {count - 2}") == 1
    assert bench("LINSERT l AFTER 1 new") == count
    assert bench("LPOS l new") == 2
    assert bench("LTRIM l -2 -1") == b"OK"
    assert len(bench.rows(Table.ELEMENTS)) > count // 2, "the rest is garbage"
    assert bench("LPUSH l first") == 3
    assert bench("LRANGE l 0 -1") == [b"first", model[-3], model[-1]]


@pytest.mark.usefixtures("small_limits")
def test_a_reply_beyond_the_limit_takes_nothing(bench):
    for _ in range(9):
        bench(["RPUSH", "l", bytes(1 << 20)])
    for command in ("LPOP l 9", "LMPOP 1 l RIGHT COUNT 9", "LRANGE l 0 -1"):
        assert bench(command).message.startswith("ERR the reply has more than")
    assert bench("LLEN l") == 9


def test_the_last_position_is_refused_before_a_change(bench):
    bench("RPUSH l a")
    with bench.read() as txn:
        rows = list_rows.open_list(Database(txn, DATABASE, TAGGED, 0, 0), b"l")
        rows._ends[list_rows.RIGHT] = list_rows.POSITION_MAX - list_rows.GAP
        rows.afford(list_rows.RIGHT, [b"b"])
        with pytest.raises(CommandError, match="no position left"):
            rows.afford(list_rows.RIGHT, [b"b", b"c"])


def outcome_of_a_queue():
    rng, bench, seen = Random(0), RedisBench(), []
    forms = ("LPUSH l a", "RPUSH l bc", "LPOP l", "RPOP l", "BRPOP m l 0", "PEXPIRE l 3", "GET l")
    for at_ms in range(400):
        seen.append(bench.one(redis(*rng.choices(forms, k=rng.randint(1, 3))), at_ms=at_ms))
        seen += [bench.replica._machine.context.redis_work, bench.replica.digest()]
    return seen


@interpreted_only("it replaces a function and a constant")
def test_a_list_of_one_element_has_the_rows_and_the_work_of_any_list(monkeypatch):
    def push_first(db, key, element):
        rows = list_rows.ListRows(db, key, None)
        rows.afford(list_rows.LEFT, [element])
        rows.push(list_rows.LEFT, [element])
        rows.save()

    with_shortcuts = outcome_of_a_queue()
    monkeypatch.setattr(lists, "push_first", push_first)
    monkeypatch.setattr(list_rows, "_FIRST_ENDS", b"of no list")
    assert outcome_of_a_queue() == with_shortcuts
