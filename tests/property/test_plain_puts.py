"""`put_plain` and `put_all_plain` are only shortcuts: a replica without them has the same results
and the same bytes."""

from random import Random
from unittest.mock import Mock

import pytest

from cluster.levels import FIRST, NEWEST
from cluster.primitives.kv import commands
from cluster.primitives.transaction import commands as commits
from cluster.primitives.transaction.layouts import TXN_COMMIT
from tests.support.builds import interpreted_only
from tests.unit.state import helpers as kit

KEYS = (b"a", b"b", b"hot", b"hot", b"hot", b"hot", b"{.}k", b"long" * 130)
NAMESPACES = (kit.NAMESPACE,) * 6 + (b"other", b"redis0")
SIZES = (0, 8, 100) * 20 + (1007, 1008, 1009, 3000)


def random_command(rng, *, has_bounds):
    key, value = rng.choice(KEYS), rng.randbytes(rng.choice(SIZES))
    weighted = {
        kit.put(key, value): 60,
        kit.put(key, value, ttl_ms=rng.choice((5, 500))): 2,
        kit.incr(key): 2,
        kit.expire(key, 20): 1,
        kit.delete(key): 0.5,
    }
    if has_bounds and rng.random() < 0.004:
        return kit.set_history(rng.choice((0, 4096, 1 << 16, 1 << 20)), rng.choice(NAMESPACES))
    command = rng.choices(list(weighted), list(weighted.values()))[0]
    return (*command[:4], rng.choice(NAMESPACES), *command[5:])


def random_commit(rng, *, has_bounds):
    command = random_command(rng, has_bounds=has_bounds)
    if rng.random() < 0.3:
        return command
    changes = [random_command(rng, has_bounds=False) for _ in range(rng.choice((0, 1, 2, 2, 3)))]
    return TXN_COMMIT, 0, 0, 0, rng.randint(1, 1 << 40), [(each[0], *each[4:]) for each in changes]


def run(seed, make):
    rng, bench = Random(seed), kit.Bench()
    rises_at = (0, 0, 40, None)[seed % 4]
    seen = []
    for number in range(100):
        if number == rises_at:
            bench.rise(NEWEST, founds=seed % 8 < 4)
        has_bounds = bench.replica.level > FIRST
        batch = [make(rng, has_bounds=has_bounds) for _ in range(rng.randint(1, 6))]
        bench.replica.listen(listening=number % 3 == 0)
        seen += [bench.run(*batch, at_ms=3 * number), bench.replica.take_touched()]
        if number % 10 == 9:
            seen += [bench.replica.digest(), bench.replica.recent.written.since(0, b"")]
    return seen


@interpreted_only("it replaces a function")
@pytest.mark.parametrize("seed", range(16))
@pytest.mark.parametrize(
    ("module", "name", "make"),
    [(commands, "put_plain", random_command), (commits, "put_all_plain", random_commit)],
    ids=["put", "commit"],
)
def test_the_shortcut_changes_nothing(seed, module, name, make, monkeypatch):
    taken, shortcut = [], getattr(module, name)

    def counted(*arguments):
        taken.append(shortcut(*arguments))
        return taken[-1]

    monkeypatch.setattr(module, name, counted)
    short = run(seed, make)
    assert any(taken)
    assert not all(taken)
    monkeypatch.setattr(module, name, lambda *_: 0)
    assert short == run(seed, make)


def run_with_changing_bounds(*, founds):
    rng, bench, seen = Random(0), kit.Bench(), []
    bench.rise(NEWEST, founds=founds)
    for number, nbytes in enumerate((0, 1024, 1023, 1 << 16, 0, 4096, 1)):
        bench.run(kit.set_history(nbytes, kit.NAMESPACE))
        for step in range(10):
            batch = [random_command(rng, has_bounds=False) for _ in range(8)]
            seen += [bench.run(*batch, at_ms=30 * number + 3 * step), bench.replica.digest()]
    return seen


@interpreted_only("it replaces a function")
@pytest.mark.parametrize("founds", [False, True])
def test_the_shortcut_changes_nothing_while_history_is_switched_off_and_on(founds, monkeypatch):
    short = run_with_changing_bounds(founds=founds)
    monkeypatch.setattr(commands, "put_plain", lambda *_: 0)
    assert short == run_with_changing_bounds(founds=founds)


@interpreted_only("it replaces a function")
def test_a_namespace_without_history_takes_the_shortcut(monkeypatch):
    bench, store = kit.Bench(), Mock(wraps=commands.store)
    bench.rise(NEWEST, founds=True)
    monkeypatch.setattr(commands, "store", store)
    bench.run(kit.set_history(0, kit.NAMESPACE), *[kit.put(b"key", b"value")] * 20)
    assert store.call_count == 1, "only the first overwrite, which marks the key"
