"""Ranges of records and leases without rows are only shortcuts: a replica that takes none has the
same results and the same bytes."""

from random import Random

import pytest

from cluster.primitives.group import commands, unwritten
from cluster.primitives.group.take import DELIVERY
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.support.builds import interpreted_only
from tests.unit.state import stream_kit as kit
from tests.unit.state.helpers import START_MS

ENTRIES = 120
CONSUMERS = (b"one", b"two")
OUTCOMES = (*DeliveryOutcome, *[DeliveryOutcome.DONE] * 6, *[DeliveryOutcome.HELD] * 3)


def random_command(rng, delivered):
    consumer = rng.choice(CONSUMERS)
    recent = delivered[-20:] or [(START_MS, 0, 1)]
    some = rng.choices(recent, k=rng.randint(1, 8))
    ids = [each[:2] for each in some]
    reports = [
        kit.report(
            (ms, sequence),
            rng.choice((token, token, token, 0, 2)),
            rng.choice(OUTCOMES),
            rng.choice((None, 0, 30)),
        )
        for ms, sequence, token in some
    ]
    payloads = [b"x" * rng.choice((0, 5, 5, 60, 200)) for _ in range(rng.choice((1, 9, 70)))]
    settings = kit.Settings(ack_timeout_ms=rng.choice((0, 50, 900)), max_deliver=rng.choice((1, 3)))
    weighted = {
        kit.append(*payloads, key=rng.choice((None, b"a", b"b"))): 6,
        kit.read(consumer, rng.choice((1, 3, 8, 90)), max_bytes=rng.choice((200, 600, 10**6))): 12,
        kit.ack(*ids, consumer=consumer): 4,
        kit.ack(*[each[:2] for each in delivered[-100:]]): 3,
        kit.settle(*reports, consumer=consumer): 8,
        kit.claim(consumer, rng.choice((0, 10)), limit=3): 1,
        kit.trim(rng.choice(ids)): 1,
        kit.configure(settings): 1,
        kit.requeue(*ids): 0.5,
        kit.leave(consumer): 0.5,
        kit.delete(force=True): 0.1,
    }
    return rng.choices(list(weighted), list(weighted.values()))[0]


def run(seed, *, rises):
    """The results of a random log, and the state at some of its entries."""
    rng = Random(seed)
    bench = kit.StreamBench(level=17)
    bench.run(kit.group_create(mode=seed % 3))
    delivered, digests, at_ms = [], [], 0
    for number in range(ENTRIES):
        at_ms += rng.choice((0, 0, 1, 1, 7, 40))
        batch = [random_command(rng, delivered) for _ in range(rng.randint(1, 4))]
        for result in bench.run(*batch, at_ms=at_ms):
            if result[1:2] == (b"delivered",):
                delivered += [each[:3] for each in DELIVERY.iter_unpack(result[3])]
        if number == ENTRIES // 2:
            bench.rise(18 if rises else 17)
        if rng.random() < 0.1:
            digests.append(bench.replica.digest())
            rng.choice((bench.crash, bench.restart))()
    assert delivered
    return bench.results, [*digests, bench.replica.digest()]


@interpreted_only("it replaces parts of the server")
@pytest.mark.parametrize("seed", range(9))
@pytest.mark.extended(after=1)
def test_shortcuts_change_neither_results_nor_rows(seed, monkeypatch):
    with_shortcuts = run(seed, rises=True)
    monkeypatch.setattr(commands, "take_range", lambda *_: b"")
    monkeypatch.setattr(unwritten, "FRESH_MAX", 0)
    assert run(seed, rises=True) == with_shortcuts


@pytest.mark.parametrize("seed", range(9, 12))
@pytest.mark.extended(after=1)
def test_level_18_changes_no_result(seed):
    assert run(seed, rises=True)[0] == run(seed, rises=False)[0]
