"""Who waits for whom at contended keys, on a clock that stands still."""

import asyncio
from random import Random

import pytest

from flo._rpc import contention
from flo._rpc.contention import SERIES_MAX, KeyContention

NS, HOT = b"ns", b"hot"
TOOK_S = 0.002


@pytest.fixture
def clock(monkeypatch):
    now = [100.0]
    monkeypatch.setattr(contention, "monotonic", lambda: now[0])
    monkeypatch.setattr(contention, "_uniform", lambda least, _most: least)
    return now


def commit(keys, clock, *, losses=0):
    """Returns whether the next call has to wait."""
    turn = keys.new_turn(NS)
    for _ in range(losses and losses + 1):
        turn.note_conflict({HOT}, TOOK_S)
    clock[0] += TOOK_S
    turn.note_commit([HOT], TOOK_S)
    turn.leave()
    return must_wait(keys)


def must_wait(keys):
    turn = keys.new_turn(NS)
    turn.enter_if_contended([HOT])
    turn.leave()
    return turn.must_wait


def test_a_client_that_always_wins_leaves_gaps_for_others(clock):
    keys = KeyContention()
    assert [commit(keys, clock) for _ in range(SERIES_MAX)] == [False] * (SERIES_MAX - 1) + [True]


def test_a_client_that_has_lost_pauses_after_its_commits_until_it_is_alone(clock):
    keys = KeyContention()
    assert commit(keys, clock, losses=3)
    pauses = [commit(keys, clock) for _ in range(12)]
    assert (pauses[0], pauses[-1]) == (True, False)


def test_a_key_that_is_only_read_stops_holding_calls_up(clock):
    keys = KeyContention()
    keys.new_turn(NS).note_conflict({HOT}, TOOK_S)
    waits = [must_wait(keys) for _ in range(20)]
    assert (waits[0], waits[-1]) == (True, False)


def test_idle_keys_are_forgotten(clock):
    keys = KeyContention()
    for number in range(10_000):
        keys.new_turn(NS).note_commit([b"%d" % number], TOOK_S)
    assert len(keys.queues) < 3000


@pytest.mark.parametrize("seed", range(5))
async def test_turns_of_several_keys_exclude_each_other_and_all_come(clock, monkeypatch, seed):
    monkeypatch.setattr(contention, "HOLD_S", 3600)
    keys, rng, held = KeyContention(), Random(seed), set()

    async def call():
        turn, wanted = keys.new_turn(NS), set()
        for _ in range(rng.randint(1, 3)):
            wanted |= set(rng.sample([b"a", b"b", b"c", b"d", b"e"], 2))
            turn.note_conflict(set(wanted), TOOK_S)
            assert await turn.wait(60)
            assert held.isdisjoint(wanted)
            held.update(wanted)
            await asyncio.sleep(0)
            held.difference_update(wanted)
        turn.leave()

    await asyncio.gather(*(call() for _ in range(30)))
