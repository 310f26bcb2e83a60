"""The parts of the loads on keys and queues that need no cluster."""

import asyncio
import json
import math
from contextlib import suppress
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from bench.chaos.clocks import NodeClockOffsets
from bench.chaos.histories.deliveries import NEVER_ANSWERED, Added, Taken, judge_deliveries
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.judge import Verdict
from bench.chaos.histories.operations import HistoryRecorder, OpOutcome, load
from bench.chaos.histories.timing import ONE_CLOCK, ClockAssumptions
from bench.chaos.loads import keys
from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.events import deploy_workflow
from bench.chaos.loads.key_traffic import UNKNOWN_MAX, KeyTraffic, padded, unpadded
from bench.chaos.loads.pacer import Pacer
from bench.chaos.loads.queue_accounts import (
    DeliveredItem,
    DeliveryHistory,
    QueueTarget,
    StreamTarget,
)
from bench.chaos.loads.queue_verdict import store, timing_of
from bench.chaos.loads.queues import targets_in
from bench.chaos.loads.worker_load import WorkerLoad
from bench.chaos.meter import ThroughputMeter
from bench.chaos.rounds import InconclusiveRun
from flo import BadRequestError, GenericServerError, UnavailableError
from flo.wire.routing import partition_of

YEAR_S = 3e7


async def answer(result):
    await asyncio.sleep(0)
    if isinstance(result, Exception):
        raise result
    return result


async def test_a_caller_tells_what_became_of_a_call():
    meter = ThroughputMeter()
    caller = LoadClient(None, meter=meter, load="some")
    errors = [UnavailableError("no", outcome=each) for each in ("not_applied", "unknown")]
    ended = [await caller.ended(answer(each)) for each in (7, *errors)]
    assert [each.outcome for each in ended] == [OpOutcome.OK, OpOutcome.FAILED, OpOutcome.UNKNOWN]
    assert (ended[0].answer, ended[2].end, meter.total) == (7, NEVER_ANSWERED, 1)
    with pytest.raises(BadRequestError):
        await caller.ended(answer(BadRequestError("no fault explains it")))


async def test_a_caller_insists():
    results = [7, UnavailableError("not yet")]
    assert await LoadClient(None).insist(lambda _: answer(results.pop())) == 7


async def test_a_rush_ends_pauses_and_prevents_new_ones():
    pacer = Pacer(Random(1))
    pausing = asyncio.create_task(pacer.pause(YEAR_S))
    await asyncio.sleep(0)
    assert not pausing.done()
    pacer.rush(math.inf)
    await pausing
    await pacer.pause(YEAR_S)


@pytest.mark.parametrize("value", [b"value 1 +0", b"value 12 +3000", b"the end", b". +1...."])
def test_the_history_has_values_without_their_padding(value):
    stored = value if value.startswith(b".") else padded(value)
    assert unpadded(stored) == value


@pytest.mark.parametrize(
    "stored", [b"value 1 +3", b"value 1 +3..", b"value 1 +3....", b"value 1 +3.x."]
)
def test_a_value_with_another_padding_matches_no_write(stored):
    assert unpadded(stored) != b"value 1 +3"


async def test_no_key_collects_many_writes_without_an_answer(tmp_path):
    traffic, recorder, calls = KeyTraffic(Random(1), pace=1), HistoryRecorder(tmp_path / "keys"), []

    def lose(*_, **__):
        calls.append(None)
        if len(calls) == 1000:
            traffic.close()
        return answer(UnavailableError("lost", outcome="unknown"))

    caller = LoadClient(
        SimpleNamespace(kv=SimpleNamespace(get=lose, put=lose, incr=lose, delete=lose))
    )
    traffic.pacer.rush(math.inf)
    await traffic.run([caller, caller], recorder)
    recorder.close()
    unknown = [each.key for each in load(tmp_path / "keys") if each.outcome is OpOutcome.UNKNOWN]
    assert len(unknown) > 500
    assert max(map(unknown.count, unknown)) < 2 * UNKNOWN_MAX


def test_keys_without_calls_prove_nothing():
    with pytest.raises(InconclusiveRun, match="no get succeeded"):
        keys.check_enough(Verdict())


async def test_a_cancelled_call_may_have_taken_effect():
    """Else a run that ends early would be blamed for invented messages and broken leases."""

    def hang(*_, **__):
        return asyncio.Event().wait()

    account = DeliveryHistory(SimpleNamespace(add=hang, give=hang))
    for call in (
        account.add(LoadClient(None), [b"a"], 0),
        account.give(LoadClient(None), [DeliveredItem((1,), b"a", 1, 0)], done=False),
    ):
        task = asyncio.create_task(call)
        await asyncio.sleep(0)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
    now = account.history.returned[0].start
    account.history.taken += [Taken(now, now + 1, (1,), b"a", 10, count) for count in (1, 2)]
    assert judge_deliveries(account.history, drained=False).again == 1


@pytest.mark.parametrize(("partitions", "queues", "streams"), [(1, 1, 1), (4, 4, 2), (64, 4, 2)])
def test_the_queues_lie_in_different_partitions(partitions, queues, streams):
    targets = targets_in("theirs", partitions)
    names = [each.name.encode() for each in targets if isinstance(each, QueueTarget)]
    assert [partition_of(b"theirs", name, partitions) for name in names] == list(range(queues))
    assert sum(isinstance(each, StreamTarget) for each in targets) == streams


def test_the_timing_follows_from_the_cluster(tmp_path):
    accounts, clocks = [DeliveryHistory(QueueTarget("queue"))], NodeClockOffsets(tmp_path, [1])
    assert not timing_of(accounts, None, is_local=False).has_own_clock
    assert not timing_of(accounts, clocks, is_local=True).unsteady
    clocks.set(1, 60)
    timing = timing_of(accounts, clocks, is_local=True)
    assert (len(timing.unsteady), timing.ahead_s) == (1, 60)


def test_leases_are_trusted_less_when_the_clock_of_this_machine_was_set():
    account = DeliveryHistory(QueueTarget("queue"))
    account.clock_offset_s -= 100
    timing = timing_of([account], None, is_local=True)
    assert timing.slack_s > 99 + ONE_CLOCK.slack_s
    assert not timing.has_own_clock


def test_a_history_is_stored_as_strict_json(tmp_path):
    account = DeliveryHistory(QueueTarget("queue"))
    account.history.added.append(Added(1.5, NEVER_ANSWERED, OpOutcome.UNKNOWN, (b"a\xff",)))
    store(tmp_path / "history", [account], ClockAssumptions.with_jumps([(1, math.inf)], 60))
    timing, call = map(json.loads, (tmp_path / "history").read_text().splitlines())
    assert timing["timing"]["unsteady"] == [[1, None]]
    assert call == {
        "target": "queue",
        "call": "added",
        "start": 1.5,
        "end": None,
        "outcome": "unknown",
        "payloads": ["a\xff"],
        "places": [],
    }


class TestWorkers:
    @pytest.fixture
    def worked(self):
        worked = WorkerLoad("jobs", Random(1))
        worked.certain, worked.unknown = {"a"}, {"b", "c"}
        worked.handled.update("aab")
        worked.judge(has_ended=True)
        return worked

    def test_invented(self, worked):
        worked.handled.update("d")
        with pytest.raises(Violation, match="handled but never sent"):
            worked.judge(has_ended=False)

    async def test_lost(self, worked):
        worked.certain.add("d")
        worked.judge(has_ended=False)
        await worked.wait_until_done(lambda: answer(0))
        with pytest.raises(Violation, match="never handled"):
            worked.judge(has_ended=True)

    def test_dead(self, worked):
        worked.dead = 1
        with pytest.raises(Violation, match="dead letters"):
            worked.judge(has_ended=True)


async def test_a_deploy_is_repeated_only_while_its_outcome_is_unknown():
    client = AsyncMock()
    client.workflow.create.side_effect = [
        GenericServerError("accepted but not finished", outcome="unknown"),
        None,
        GenericServerError("refused", outcome="not_applied"),
    ]
    await deploy_workflow(client, "orders", "steps: []")
    assert client.workflow.create.await_count == 2
    with pytest.raises(GenericServerError, match="refused"):
        await deploy_workflow(client, "orders", "steps: []")
