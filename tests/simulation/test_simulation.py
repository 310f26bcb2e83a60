"""Random runs of whole clusters: failed plans, fixed seeds, and fresh ones.

`--seeds N` simulates N fresh seeds, `--seed N` runs one seed at every size. `make simulate` does
the same faster, and keeps a tally.
"""

from collections import Counter
from secrets import randbits

import pytest

from bench.chaos.histories.operations import OpKind, OpOutcome
from tests.simulation.keeper import kept
from tests.simulation.kit import run
from tests.simulation.plan import SIZES, plan_of
from tests.simulation.run import Run
from tests.simulation.shrink import run_of
from tests.simulation.txn_clients import PAIR

LOOKED_AT = 40
"""The first seeds of each size: what happens in them is counted, too."""
FIXED_SEEDS = 100
"""Per size, with those; a run takes half a second."""
CHUNK = 10
CHUNKS = [
    pytest.param(size, first, marks=() if first == LOOKED_AT and size > 3 else pytest.mark.long)
    for size in SIZES
    for first in range(LOOKED_AT, FIXED_SEEDS, CHUNK)
]
COUNTED_SIZES = [pytest.param(size, marks=pytest.mark.long if size > 3 else ()) for size in SIZES]
"""Without `--long`, the larger sizes have one chunk instead."""
FRESH_SEEDS = 30
FRESH_BATCH = 5


def test_what_failed_before(only_seed: int | None) -> None:
    if only_seed is not None:
        pytest.skip("--seed names another")
    for path, plan in kept():
        simulation = run_of(plan)
        try:
            simulation.execute()
        except Exception as error:
            raise AssertionError(f"{path.name} fails still: {plan}: {error}") from error


@pytest.mark.parametrize(("size", "first"), CHUNKS)
def test_fixed_seeds(size: int, first: int, only_seed: int | None) -> None:
    if only_seed is not None:
        pytest.skip("--seed names another")
    for seed in range(first, first + CHUNK):
        run(plan_of(seed, size))


def test_the_last_acknowledgement_is_refused() -> None:
    run(plan_of(159103714445247, 3))


@pytest.mark.parametrize("size", SIZES)
def test_named_seed(size: int, only_seed: int | None) -> None:
    if only_seed is None:
        pytest.skip("runs with --seed")
    run(plan_of(only_seed, size))


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Fresh seeds run in batches, so that they spread over the processors."""
    if "fresh_seeds" in metafunc.fixturenames:
        left = metafunc.config.getoption("--seeds")
        marks = pytest.mark.long if left is None else ()
        left = FRESH_SEEDS if left is None else left
        counts = [min(FRESH_BATCH, left - begun) for begun in range(0, left, FRESH_BATCH)]
        batches = [pytest.param(count, marks=marks) for count in counts]
        metafunc.parametrize("fresh_seeds", batches, ids=range(len(counts)))


def test_fresh_seeds(fresh_seeds: int, only_seed: int | None) -> None:
    if only_seed is not None:
        pytest.skip("--seed names another")
    for _ in range(fresh_seeds):
        seed = randbits(48)
        for size in SIZES:
            run(plan_of(seed, size))


AT_LEAST = {
    "disconnect": 150,
    "one end disconnects": 12,
    "loss noticed late": 50,
    "connection replaced": 15,
    "message lost": 300,
    "one way lost": 15,
    "slow link": 15,
    "parted, noticed at once": 8,
    "parted, noticed later": 8,
    "link without room": 5,
    "late message": 100,
    "repeated message": 25,
    "bit flip on the way": 2,
    "crash process": 40,
    "crash synced": 40,
    "crash subset": 40,
    "crash with a sync in flight": 5,
    "unsynced bytes lost": 10,
    "write torn": 2,
    "power cut at the start": 3,
    "disk lost": 8,
    "emptied founder refused": 8,
    "voter added": 8,
    "bit flip on the disk": 3,
    "bit flip found at the start": 3,
    "pause": 50,
    "turn put off": 500,
    "clock jump": 80,
    "clock leap": 5,
    "everybody sleeps": 40,
    "slow disk": 30,
    "write failed": 2,
    "sync failed": 2,
    "disk failed": 5,
    "log full": 3,
    "state full": 5,
    "snapshot without space": 20,
    "snapshot piece damaged": 4,
    "snapshot installed": 5,
    "hand-over": 10,
    "release changed": 40,
    "no way back": 4,
    "refused: leader_unknown": 300,
    "refused: answer_lost": 100,
    "refused: writes_stopped": 5,
    "refused: session_unknown": 3,
}
"""Minimum counts in `LOOKED_AT` runs of one size."""
AT_LEAST_OF_THE_REST = {
    "QueueEnqueue": 40,
    "QueueEnqueueBatch": 8,
    "QueueDequeue": 100,
    "QueueAck": 40,
    "QueueNack": 1,
    "QueueTouch": 1,
    "queue: delivered again": 40,
    "queue: surely acknowledged": 3,
    "StreamAppend": 25,
    "StreamRead": 30,
    "GroupRead": 70,
    "GroupAck": 20,
    "GroupNack": 1,
    "GroupClaim": 1,
    "group: delivered again": 20,
    "group: surely acknowledged": 10,
    "commit ok": 10,
    "commit failed": 5,
}
"""Minimum counts of other results in the same runs."""


@pytest.mark.nightly
@pytest.mark.parametrize("size", COUNTED_SIZES)
def test_faults_take_effect_and_work_gets_done(size: int) -> None:
    """Without this, all other seeds could pass because nothing happens in them."""
    faults: Counter[str] = Counter()
    said: Counter[str] = Counter()
    found: Counter[str] = Counter()
    terms = 0
    for seed in range(LOOKED_AT):
        simulation = run(plan_of(seed, size))
        faults += simulation.world.faults
        terms += len(simulation.world.leaders)
        for (kind, outcome), count in simulation.verdict.operations.items():
            said[f"{kind} {outcome}"] += count
        found += done_with_the_rest(simulation)
    assert terms > 60, "leaders come and go"
    few_done = {kind: said[f"{kind} ok"] for kind in OpKind if said[f"{kind} ok"] < 30}
    assert not few_done
    assert sum(said[f"{kind} unknown"] for kind in OpKind) > 50
    for least, counts in ((AT_LEAST, faults), (AT_LEAST_OF_THE_REST, found)):
        too_few = {name: counts[name] for name, count in least.items() if counts[name] < count}
        assert not too_few


def done_with_the_rest(simulation: Run) -> Counter[str]:
    """Counts what was done with queue, stream and transactions."""
    crowd = simulation.crowd
    calls = crowd.queue.calls + crowd.stream.calls
    done = Counter(type(each.body).__name__ for each in calls if each.outcome is OpOutcome.OK)
    for name, evidence in simulation.evidence.items():
        done[f"{name}: delivered again"] += evidence.again
        done[f"{name}: surely acknowledged"] += evidence.certain
    commits = [each for each in crowd.history.ended if each.key == PAIR and each.kind is OpKind.PUT]
    done.update(f"commit {each.outcome}" for each in commits)
    return done


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.nightly(after=1)
def test_seed_replays_exactly(size: int) -> None:
    one, other = (run(plan_of(5, size)) for _ in range(2))
    assert one.trace == other.trace
    assert one.world.faults == other.world.faults
