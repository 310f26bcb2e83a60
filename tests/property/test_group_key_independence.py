"""In a key_shared group a key stays in order, has one holder, and holds up no other key: also while
the level rises, a replica restarts, or the group is exported and imported.

The consumers work as a stream worker does. They know nothing of keys, only the lanes of deliveries.
"""

from random import Random

import pytest

from cluster.levels import KEY_ORDER
from cluster.primitives.group import conversion, take, take_by_key, work
from cluster.primitives.group.layouts import WAIT_FOR_FREE_KEYS, WAIT_FOR_KEYS
from cluster.primitives.group.rows import EVERYBODY
from cluster.state.overlay import Overlay
from flo.wire.messages.export import WRITTEN
from flo.wire.messages.group import GroupMode
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.support.builds import interpreted_only
from tests.unit.state import stream_kit as kit
from tests.unit.state.export_kit import bring_back, numbered, outcomes, rows_of
from tests.unit.state.stream_audit import audit_streams
from tests.unit.state.stream_kit import Delivered, Settings, StreamBench

LEASE_MS, PAUSE_MS = 10_000, 3_000
KEYS = 7
"""Key 0 is none."""

TOPIC = b"g" + kit.NAMESPACE + b"\x00s\x00g"


def new_group(level, slots=None):
    bench = StreamBench(level=level)
    settings = Settings(LEASE_MS, max_deliver=0, slots=slots)
    bench.one(kit.group_create(mode=int(GroupMode.KEY_SHARED), settings=settings))
    return bench


def append(bench, key, count=1, at_ms=0):
    name = b"key %d" % key if key else None
    _, ms, first = bench.one(kit.append(*[b"x"] * count, key=name), at_ms=at_ms)
    return [(ms, first + place) for place in range(count)]


def deliveries(bench, command, at_ms=0):
    result = bench.one(command, at_ms=at_ms)
    rows = bench.expand(result)[2] if result[0] == 0 else ()
    return [Delivered((row[0], row[1]), row[5], row[6]) for row in rows]


def read(bench, consumer, limit, *, free_keys=False, at_ms=0):
    waits = WAIT_FOR_FREE_KEYS if free_keys else WAIT_FOR_KEYS
    return deliveries(bench, kit.read(consumer, limit, waits=waits), at_ms)


class Model:
    def __init__(self, seed):
        self.rng = Random(seed)
        self.bench = new_group(KEY_ORDER - 1, slots=self.rng.choice((1, 2, 1024)))
        self.at_ms = self.born = 0
        self.held = {}
        """Of each living consumer, in the order of arrival."""
        self.leases = {}
        """Consumer and end, by record."""
        self.paused = {}
        self.delayed = {}
        self.unordered = set()
        """Records that were given back with a delay, which gives up their place."""
        self.open = {}
        """The key of each record that is not done."""
        for _ in range(3):
            self.bear()

    def bear(self):
        self.born += 1
        self.held[b"%d" % self.born] = []

    def one(self, command):
        return self.bench.one(command, at_ms=self.at_ms)

    def step(self):
        rng = self.rng
        name = rng.choice(sorted(self.held))
        actions = (
            *(self.append, self.append, self.read, self.read, self.read, self.end, self.end),
            *(self.end, self.end, self.renew, self.wait, self.upset),
        )
        rng.choice(actions)(name)

    def append(self, _name):
        key = self.rng.randrange(KEYS)
        ids = append(self.bench, key, self.rng.choice((1, 1, 2, 6)), self.at_ms)
        self.open |= dict.fromkeys(ids, key)

    def read(self, name):
        by_key = self.bench.replica.level >= KEY_ORDER
        limit, free_keys = self.rng.randint(1, 5), by_key and self.rng.random() < 0.4
        holders = {self.open[of]: who for of, (who, _) in self.leases.items()}
        got = read(self.bench, name, limit, free_keys=free_keys, at_ms=self.at_ms)
        for each in got:
            self.receive(name, each)
        keys = [self.open[each.id] for each in got if self.open[each.id]]
        if free_keys:
            assert len(set(keys)) == len(keys)
            assert not set(keys) & holders.keys()
        if not by_key or self.bench.group_record().is_converting:
            return
        # What is left must wait for its own key, unless the read is full of free keys.
        blocked = {self.open[of] for of in self.paused}
        for of, key in self.open.items():
            if of in self.leases or of in self.paused or of in self.delayed:
                continue
            if key and (key in blocked or holders.get(key, name) != name):
                continue
            if key and free_keys and (key in holders or key in keys):
                continue
            assert len(got) == limit, f"{of} of key {key} is held up"

    def receive(self, name, delivery):
        of, key = delivery.id, self.open[delivery.id]
        assert of not in self.leases
        assert of not in self.paused
        assert of not in self.delayed
        if key:
            mine = [each for each in self.open if self.open[each] == key]
            assert {self.leases[each][0] for each in mine if each in self.leases} <= {name}
            assert not any(each in self.paused for each in mine)
            earlier = [each for each in mine if each < of and each not in self.unordered]
            assert all(each in self.leases for each in earlier), f"{of} overtakes"
            lanes = {each.lane for each in self.held[name] if self.open[each.id] == key}
            assert lanes <= {delivery.lane}, "the worker would run two records of a key at once"
        assert (delivery.lane is None) == (not key)
        self.held[name].append(delivery)
        self.leases[of] = (name, self.at_ms + LEASE_MS)

    def end(self, name):
        held = self.held[name]
        if not held:
            return
        lane = self.rng.choice(held).lane
        first, *rest = [each for each in held if each.lane == lane]
        outcome = self.rng.choice([*[DeliveryOutcome.DONE] * 4, DeliveryOutcome.FAILED, None])
        if outcome is DeliveryOutcome.DONE:
            reports = [kit.report(first.id, first.token, outcome)]
            del self.open[first.id]
        elif outcome is None:
            reports = [kit.report(first.id, first.token, DeliveryOutcome.BACK, PAUSE_MS)]
            self.delayed[first.id] = self.at_ms + PAUSE_MS
            self.unordered.add(first.id)
        else:
            reports = [kit.report(first.id, first.token, outcome, PAUSE_MS)]
            (self.delayed if lane is None else self.paused)[first.id] = self.at_ms + PAUSE_MS
            reports += [kit.report(each.id, each.token, DeliveryOutcome.UNSEEN) for each in rest]
        assert self.one(kit.settle(*reports, consumer=name)) == (0, ())
        for ms, sequence, *_ in reports:
            del self.leases[ms, sequence]
        self.held[name] = [each for each in held if each.id in self.leases]

    def renew(self, name):
        held = self.held[name]
        reports = [kit.report(each.id, each.token, DeliveryOutcome.HELD) for each in held]
        assert self.one(kit.settle(*reports, consumer=name)) == (0, ())
        self.leases |= {each.id: (name, self.at_ms + LEASE_MS) for each in held}

    def wait(self, _name):
        for name in self.held:
            self.renew(name)
        self.at_ms += self.rng.choice((1, 1_000, 4_000))
        self.bench.run(at_ms=self.at_ms)
        self.leases = {of: each for of, each in self.leases.items() if each[1] > self.at_ms}
        self.paused = {of: ms for of, ms in self.paused.items() if ms > self.at_ms}
        self.delayed = {of: ms for of, ms in self.delayed.items() if ms > self.at_ms}

    def upset(self, name):
        what = self.rng.choice(("die", "crash", "restart", "move", "trim"))
        if what == "die":
            # Its leases end together.
            self.renew(name)
            del self.held[name]
            self.bear()
        elif what == "crash":
            self.bench.crash()
        elif what == "restart":
            self.bench.restart()
        elif what == "move":
            self.move()
        elif self.open:
            of = min(self.open)
            self.one(kit.trim(of))
            for table in (self.open, self.leases, self.paused, self.delayed):
                table.pop(of, None)
            for who, held in self.held.items():
                self.held[who] = [each for each in held if each.id != of]
            # Any command of the group lets go of the trimmed record.
            self.one(kit.claim(b"nobody"))

    def move(self):
        """To another cluster, with other consumers."""
        for name in sorted(self.held):
            self.renew(name)
            del self.held[name]
            self.bear()
        rows = numbered(rows_of(self.bench))
        self.bench = StreamBench(level=self.bench.replica.level)
        assert set(outcomes(self.one(bring_back(rows)))) == {WRITTEN}

    def audit(self):
        self.bench.tidy(self.at_ms)
        with self.bench.read() as txn:
            audit_streams(txn)


@pytest.mark.nightly(after=10)
@pytest.mark.parametrize("seed", range(30))
def test_a_key_keeps_its_order_and_its_holder_and_holds_up_no_other(seed, monkeypatch):
    monkeypatch.setattr(conversion, "CONVERTED_MAX", (2, 1_000)[seed % 2])
    model = Model(seed)
    for number in range(260):
        if number == seed % 5 * 25:
            model.bench.rise(KEY_ORDER)
        model.step()
        if number % 20 == 0:
            model.audit()
    for _ in range(2_000):
        if not model.open:
            break
        for name in model.held:
            model.read(name)
            model.end(name)
        model.wait(None)
    assert not model.open
    model.audit()
    record = model.bench.group_record()
    assert (record.pending, record.due, record.parked, record.free) == (0, 0, 0, 0)


def fail(bench, delivery):
    assert bench.settle(delivery, DeliveryOutcome.FAILED, PAUSE_MS)


def test_the_rise_of_the_level_frees_the_keys_that_shared_a_slot_with_a_failing_one():
    bench = new_group(KEY_ORDER - 1, slots=1)
    append(bench, 1, 2)
    healthy = append(bench, 2, 2)
    fail(bench, read(bench, b"one", 1)[0])
    assert read(bench, b"one", 10) == []
    bench.rise(KEY_ORDER)
    assert [each.id for each in read(bench, b"one", 10)] == healthy
    assert bench.one(kit.configure(Settings(slots=7))) == (0,)


def test_the_rise_of_the_level_keeps_a_lease_behind_a_failed_record():
    bench = new_group(KEY_ORDER - 1)
    append(bench, 1, 2)
    first, second = read(bench, b"one", 2)
    fail(bench, first)
    bench.rise(KEY_ORDER)
    assert read(bench, b"two", 10) == []
    held = kit.report(second.id, second.token, DeliveryOutcome.HELD)
    assert bench.one(kit.settle(held, consumer=b"one")) == (0, ())


def test_a_read_prefers_keys_that_its_consumer_does_not_hold():
    bench = new_group(KEY_ORDER)
    busy, others = append(bench, 1, 12), append(bench, 2) + append(bench, 3)
    assert [each.id for each in read(bench, b"one", 3)] == busy[:3]
    assert [each.id for each in read(bench, b"one", 3)] == [busy[3], *others]
    assert read(bench, b"one", 3, free_keys=True) == []
    assert [each.id for each in read(bench, b"one", 100)] == busy[4:]


def test_the_group_waits_at_the_bound_and_wakes_its_readers_below_it(monkeypatch):
    monkeypatch.setattr(work, "PASSED_MAX", 5)
    bench = new_group(KEY_ORDER)
    busy, other = append(bench, 1, 7), append(bench, 2)
    read(bench, b"one", 1)
    assert read(bench, b"two", 1) == []
    assert bench.group_record().parked == 5
    bench.replica.take_touched()
    assert [each.id for each in read(bench, b"one", 1)] == [busy[1]]
    assert bench.replica.take_touched()[TOPIC] >= EVERYBODY
    assert [each.id for each in read(bench, b"two", 1)] == other


def test_a_read_that_only_passes_over_records_wakes_the_next(monkeypatch):
    for module in (take, take_by_key):
        monkeypatch.setattr(module, "PARKED_MAX", 3)
    bench = new_group(KEY_ORDER)
    append(bench, 1, 6)
    other = append(bench, 2)
    read(bench, b"one", 1)
    bench.replica.take_touched()
    assert read(bench, b"one", 1, free_keys=True) == []
    assert TOPIC in bench.replica.take_touched()
    assert [each.id for each in read(bench, b"one", 1, free_keys=True)] == other


@interpreted_only("it counts the rows that an overlay reads")
def test_a_read_costs_the_same_behind_any_backlog(monkeypatch):
    count, scan, get = 0, Overlay.scan, Overlay.get

    def counted_scan(self, table, start):
        nonlocal count
        for row in scan(self, table, start):
            count += 1
            yield row

    def counted_get(self, table, key):
        nonlocal count
        count += 1
        return get(self, table, key)

    monkeypatch.setattr(Overlay, "scan", counted_scan)
    monkeypatch.setattr(Overlay, "get", counted_get)
    costs = []
    for backlog in (10, 900):
        bench = new_group(KEY_ORDER)
        for key in (1, 2, 3):
            append(bench, key, backlog if key < 3 else 5)
            (first,) = read(bench, b"%d" % key, 1)
            if key == 2:
                fail(bench, first)
        assert read(bench, b"other", 1) == []
        assert bench.settle(first, DeliveryOutcome.DONE)
        count = 0
        assert len(read(bench, b"other", 3)) == 3
        costs.append(count)
    assert costs[0] == costs[1]
