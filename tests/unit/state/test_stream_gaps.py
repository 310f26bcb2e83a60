"""XDEL in the middle of streams that Flo's own clients use too."""

from random import Random

import pytest

from cluster.levels import LARGE_REDIS
from cluster.monitor.records import dead_letters_of
from cluster.primitives.group import take
from cluster.state.store import Table
from flo.wire.messages.export import WRITTEN, ExportRowKind
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.resp import decode_reply
from tests.support.builds import interpreted_only
from tests.unit.state import stream_kit as kit
from tests.unit.state.export_kit import bring_back, numbered, outcomes, rows_of
from tests.unit.state.helpers import NAMESPACE, START_MS
from tests.unit.state.redis_bench import redis
from tests.unit.state.stream_audit import audit_streams

MODES = {b"shared": 0, b"exclusive": 1, b"keyed": 2}


def text(of):
    return b"%d-%d" % of


def by_name(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


class GapsBench(kit.StreamBench):
    """Redis commands on the streams of the default namespace."""

    def __init__(self, level=LARGE_REDIS):
        super().__init__(level=level)

    def __call__(self, command):
        return decode_reply(self.one(redis(command, flags=0, namespace=NAMESPACE))[2][0])

    def xdel(self, *ids, key="s"):
        return self(["XDEL", key, *map(text, ids)])

    def audit(self):
        self.tidy()
        with self.read() as txn:
            audit_streams(txn)


class Model:
    """Changes a stream, and keeps its records in a dictionary."""

    def __init__(self, seed):
        self.rng, self.bench = Random(seed), GapsBench()
        self.records, self.now_ms, self.last = {}, 0, (0, 0)
        self.finished = {group: set() for group in MODES}
        self.held = []
        self.bench.one(kit.create(1 + seed % 2))
        for group, mode in MODES.items():
            self.bench.one(kit.group_create(group, mode=mode, settings=kit.Settings(50, 3)))

    def some_id(self):
        return self.rng.choice([*self.records, self.last])

    def append(self):
        count = self.rng.choice((1, 2, 3, 5, 40, 40, 1100 if len(self.records) < 30 else 1))
        payloads = [bytes(self.rng.randrange(9)) for _ in range(count)]
        _, ms, first = self.bench.one(kit.append(*payloads, key=self.rng.choice((b"x", b"y"))))
        assert (ms, first) > self.last
        self.records |= {(ms, first + at): each for at, each in enumerate(payloads)}
        self.last = (ms, first + count - 1)

    def delete(self):
        ids, rng = [*self.records], self.rng
        start = rng.randrange(len(ids) + 1)
        held = [each.id for _, _, each in self.held[-3:]]
        runs = (ids[:1], ids[-2:], ids[1:-1], ids[start : start + 70], ids[start::3], held, held)
        chosen = [*rng.choice(runs), self.some_id()]
        count = len(self.records.keys() & chosen)
        assert self.bench.xdel(*rng.sample(chosen, len(chosen))) == count
        for of in chosen:
            self.records.pop(of, None)

    def trim(self):
        ids, rng, bench = [*self.records], self.rng, self.bench
        if not ids:
            return
        cut = rng.choice((0, min(1, len(ids) - 1), rng.randrange(len(ids))))
        while cut and not self.records[ids[cut - 1]]:
            cut -= 1  # A limit of bytes would keep this empty one.
        length, nbytes = len(ids) - cut, sum(len(self.records[of]) for of in ids[cut:])
        way = rng.randrange(5 if nbytes else 3)
        if way < 2:
            bound = ["MINID", text(ids[cut])] if way else ["MAXLEN", length]
            assert bench(["XTRIM", "s", *bound]) == cut
        elif way < 4:
            bounds = kit.Bounds(length) if way == 2 else kit.Bounds(max_bytes=nbytes)
            assert bench.one(kit.trim(bounds=bounds))[1] == cut
        else:
            bounds = rng.choice((kit.Bounds(length), kit.Bounds(max_bytes=nbytes)))
            bench.run(kit.alter(bounds), kit.alter(kit.Bounds(0, 0, 0)))
        self.records = {of: self.records[of] for of in ids[cut:]}

    def read(self):
        group, consumer = self.rng.choice([*MODES]), self.rng.choice((b"a", b"b"))
        read, claim = kit.read(consumer, 4, group=group), kit.claim(consumer, 1, group=group)
        self.receive(group, consumer, self.rng.choice((read, read, read, claim)))

    def receive(self, group, consumer, command):
        result = self.bench.one(command)
        rows = self.bench.expand(result)[2] if result[0] == 0 else ()
        assert not rows or len(rows) * take.DELIVERY.size == len(result[3])
        for row in rows:
            assert self.records[row[:2]] == row[4]
            self.held.append((group, consumer, kit.Delivered(row[:2], *row[5:])))
        return rows

    def settle(self):
        for group, consumer, each in self.held[-6:]:
            outcome = self.rng.choice([*DeliveryOutcome])
            report = kit.report(each.id, each.token, outcome, self.rng.choice((None, 0, 20)))
            _, lost = self.bench.one(kit.settle(report, consumer=consumer, group=group))
            if outcome == DeliveryOutcome.DONE and not lost:
                self.finished[group].add(each.id)
        del self.held[-4:]

    def requeue(self):
        group = self.rng.choice([*MODES])
        self.bench.one(kit.requeue(*(each.id for _, _, each in self.held), group=group))

    def wait(self):
        self.now_ms += self.rng.choice((1, 60))
        self.bench.run(at_ms=self.now_ms)
        self.rng.choice((self.bench.restart, self.bench.crash, self.bench.audit))()

    def check(self):
        ids, bench = [*self.records], self.bench
        ends = (*ids[0], *ids[-1]) if ids else (0, 0, 0, 0)
        assert bench.info()[1:7] == (*ends, len(ids), sum(map(len, self.records.values())))
        start = self.some_id()
        later = [of for of in ids if of >= start]
        assert [each.id for each in bench.records(start, limit=3)] == later[:3]
        found = bench(["XREAD", "COUNT", 1, "STREAMS", "s", text(start)])
        assert (found and found[0][1][0][0]) == next((text(of) for of in later if of > start), None)
        for told in map(by_name, bench("XINFO GROUPS s")):
            info = bench.group_info(told[b"name"])
            lag = sum(of > info[3] for of in ids)
            assert told[b"lag"] == lag
            assert info[5] == lag or told[b"name"] == b"keyed"

    def drain(self):
        """Each remaining record is done or dead in the end, and no group keeps anything else."""
        bench = self.bench
        self.trim()
        self.now_ms += 10**6
        bench.run(at_ms=self.now_ms)
        dead = {
            (row[3], row[4])
            for row in rows_of(bench)
            if row[0] == ExportRowKind.PENDING and row[12:] == (1,)
        }
        for group, finished in self.finished.items():
            while rows := self.receive(group, b"z", kit.read(b"z", 1000, group=group)):
                bench.one(kit.ack(*(row[:2] for row in rows), group=group))
                finished.update(row[:2] for row in rows)
            letters = {of for name, of in dead if name == group}
            assert letters <= self.records.keys() <= finished | letters
            info = bench.group_info(group)
            assert (info[4], info[5], info[8]) == (0, 0, len(letters))
        bench.audit()


def check_import(bench, at_ms):
    rows, other = rows_of(bench), GapsBench()
    in_order = numbered(rows)
    for at in range(0, len(rows), 500):
        result = other.one(bring_back(in_order[at : at + 500]), at_ms=at_ms)
        assert set(outcomes(result)) == {WRITTEN}
    kept = (ExportRowKind.STREAM, ExportRowKind.RECORD)
    assert [row for row in rows_of(other) if row[0] in kept] == [r for r in rows if r[0] in kept]
    assert other.info() == bench.info()


@pytest.mark.parametrize("seeds", [2, pytest.param(40, marks=pytest.mark.long)])
def test_any_mix_agrees_with_a_model(seeds):
    for seed in range(seeds):
        model = Model(seed)
        steps = [model.append, model.delete, model.read, model.read, model.settle] * 2
        for _ in range(100):
            model.rng.choice([*steps, model.trim, model.requeue, model.wait])()
            model.check()
        check_import(model.bench, model.now_ms)
        model.drain()
        model.bench.one(kit.delete(force=True))
        model.bench.run(at_ms=2 * model.now_ms)  # The timer of a lease outlasts its stream.
        model.bench.audit()


def check_without_caches(bench):
    """A replica that restarts after each entry gets the same results and rows."""
    other = kit.StreamBench()
    for entry, results in zip(bench.log, bench.results, strict=True):
        assert other.replica.apply([entry], entry.index) == [results]
        other.restart()
    assert other.replica.digest() == bench.replica.digest()


@pytest.mark.parametrize("outcome", DeliveryOutcome)
def test_replicas_agree_on_a_report_about_a_record_that_was_just_deleted(outcome):
    bench = GapsBench()
    ids = bench.append(b"a", b"b", b"c")
    deleting = redis(["XDEL", "s", text(ids[1])], flags=0, namespace=NAMESPACE)
    for command in (kit.read(b"c"), deleting, kit.settle(kit.report(ids[1], 1, outcome))):
        bench.one(command)
    check_without_caches(bench)
    assert [each[0] for each in bench.pending()] == [ids[0], ids[2]]


def test_rows_do_not_grow_with_the_deleted_records():
    bench = GapsBench()
    [oldest] = bench.append(b"stays")
    for _ in range(5):
        assert bench.xdel(*bench.append(*[b"job"] * 1000)) == 1000
        assert bench.rows(Table.STREAM_RECORDS, Table.STREAM_PARTS) <= 1 + 5
    assert bench.info()[1:7] == (*oldest, *oldest, 1, 5)
    assert bench.xdel(oldest) == 1
    assert bench.rows(*kit.STREAM_TABLES) == 0


@pytest.mark.parametrize("first", [0, 1000])
def test_a_trim_by_length_passes_a_long_gap(first):
    """The gap has all 1,024 ordinals of a node, which may follow the first record's at once."""
    bench = GapsBench()
    ids = [of for _ in range(3) for of in bench.append(*[b"job"] * 700)]
    bench.xdel(*ids[:first], *ids[1020:2050])
    assert bench("XTRIM s MAXLEN 10") == 1060 - first
    assert [each.id for each in bench.records()] == ids[-10:]
    bench.audit()


def test_a_copy_has_the_same_gaps():
    bench = GapsBench()
    for number in range(1, 100):
        bench(f"XADD s {number} f v")
    bench.xdel(*[(number, 0) for number in range(2, 100, 2)])
    assert [bench(each) for each in ("COPY s t", "DEL s", "RENAME t u")] == [1, 1, b"OK"]
    assert bench("XTRIM u MAXLEN 3") == 47
    assert [each[0] for each in bench("XRANGE u - +")] == [b"95-0", b"97-0", b"99-0"]
    assert by_name(bench("XINFO STREAM u"))[b"max-deleted-entry-id"] == b"98-0"
    bench.audit()


def test_retention_passes_a_deleted_last_record():
    bench = GapsBench()
    ids = bench.append(*[b"old"] * 100)
    bench.xdel(ids[-1])
    bench.one(kit.alter(kit.Bounds(max_bytes=1)))
    assert [each.id for each in bench.records()] == [ids[-2]]
    bench.one(kit.alter(kit.Bounds(max_age_s=1)))
    bench.run(at_ms=1000)
    assert bench.rows(*kit.STREAM_TABLES) == 0


def test_an_import_goes_on_after_its_first_records_have_aged():
    bench, other = GapsBench(), GapsBench()
    bench.one(kit.create(1, kit.Bounds(max_age_s=1)))
    ids = [*bench.append(b"old"), *bench.append(b"new", b"deleted", at_ms=900)]
    bench.xdel(ids[2])
    *first, new = numbered(rows_of(bench))
    other.one(bring_back(first), at_ms=900)
    assert outcomes(other.one(bring_back([new]), at_ms=1100)) == [WRITTEN]
    assert other.payloads() == [b"new"]
    assert "equal or smaller" in other(["XADD", "s", text(ids[2]), "f", "v"]).message


def test_a_claim_takes_no_other_record_in_place_of_a_deleted_one():
    """A worker claims the pending records that it has missed, and is handling the next one."""
    bench = GapsBench()
    ids = bench.append(b"done", b"deleted", b"missed", b"in hand")
    bench.take(b"c")
    bench.xdel(ids[1])
    result = bench.one(kit.claim(b"c", 0, start=ids[1], limit=2))
    assert ([row[4] for row in bench.expand(result)[2]], result[4]) == ([b"missed"], ids[3])
    assert [each[0] for each in bench.pending()] == [ids[0], *ids[2:]]


def test_a_deleted_record_is_no_dead_letter():
    bench = GapsBench()
    bench.one(kit.group_create(settings=kit.Settings(max_deliver=1)))
    ids = bench.append(b"a", b"b", b"c", b"d")
    bench.take(b"c")
    bench.one(kit.nack(ids[1], ids[2]))
    bench.xdel(ids[2], ids[3])
    bench.run(kit.nack(ids[3]), kit.requeue(ids[2]))
    assert (bench.letters(), bench.payloads(b"s.dlq")) == ([ids[1]], [b"b", b"c"])
    assert [each[0] for each in bench.pending()] == [ids[0]]
    group = bench.group_record()
    with bench.read() as txn:
        assert dead_letters_of(txn, (NAMESPACE, b"s", b"g"), group, START_MS) == 1
    assert bench.one(kit.purge()) == (0, 1)


@interpreted_only("it lowers a limit")
def test_parked_records_that_are_deleted_neither_count_nor_change_the_order(monkeypatch):
    monkeypatch.setattr(take, "GONE_MAX", 2)
    bench = GapsBench()
    bench.one(kit.group_create(mode=2))
    bench.one(kit.append(*[b"job"] * 6, key=b"k"))
    ids = [each.id for each in bench.records()]
    assert (bench.take(b"a", 1), bench.take(b"b")) == (ids[:1], [])
    bench.xdel(*ids[1:4])
    bench.one(kit.append(b"late", key=b"k"))
    assert bench.group_info()[5] == 3
    assert bench.take(b"a") == []
    assert bench.take(b"a", 2) == ids[4:]


@pytest.mark.parametrize(("level", "key"), [(LARGE_REDIS - 1, b"s"), (LARGE_REDIS, b"@events")])
def test_only_the_oldest_go_below_the_level_and_in_the_streams_of_the_engine(level, key):
    bench = GapsBench(level)
    ids = bench.append(b"a", b"b", b"c", stream=key)
    assert "at its front only" in bench.xdel(ids[0], ids[2], key=key).message
    assert bench.xdel(ids[1], ids[0], key=key) == 2
    assert by_name(bench(["XINFO", "STREAM", key]))[b"max-deleted-entry-id"] == b"0-0"
