"""A frozen state against a model, through repeated commands, restarts and snapshots."""

from random import Random

import pytest

from cluster.state.commands import FROZEN
from cluster.state.freeze import FREEZE
from tests.unit.state.helpers import Bench, Triple, incr, open_session, put, within


@pytest.mark.parametrize("seed", range(5))
def test_only_writes_outside_a_freeze_count_and_each_once(seed):
    rng, bench = Random(seed), Bench()
    bench.rise()
    session = bench.one(open_session(1))[1]
    serial, is_on, applied, refused = 0, 0, {}, set()
    for step in range(150):
        batch = [
            (FREEZE, 0, 0, 0, max(0, serial + rng.randint(-1, 1)), rng.randrange(2))
            if rng.random() < 0.4
            else within(Triple(session, step + rng.randint(1, 6), 1), incr(b"n"))
            for _ in range(3)
        ]
        for command, result in zip(batch, bench.run(*batch), strict=True):
            if command[0] == FREEZE:
                if command[4] > serial:
                    serial, is_on = command[4:]
                assert result == (0, serial, is_on)
            elif is_on and command[2] not in applied:
                assert result == (FROZEN,)
                refused.add(command[2])
            else:
                assert result[0] == 0
                assert applied.setdefault(command[2], result) == result
        if rng.random() < 0.2:
            rng.choice((bench.restart, bench.crash, bench.copy))()
        assert int.from_bytes(bench.value(b"n") or b"", "little") == len(applied)
    assert refused & applied.keys()


def test_keys_expire_and_sessions_open():
    bench = Bench()
    bench.rise()
    bench.run(put(b"k", b"v", ttl_ms=10), (FREEZE, 0, 0, 0, 1, 1))
    assert bench.one(open_session(1), at_ms=10)[0] == 0
    assert bench.value(b"k") is None
