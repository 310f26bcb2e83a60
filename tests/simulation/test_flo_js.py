"""The workers of flo-js 0.1.0-dev.4 get every delivery, although they cannot match responses."""

import asyncio
from functools import partial

import pytest

from cluster.protocols.shared_responses import HOLD_S
from flo.wire.dialects import DIALECTS
from tests.simulation.flo_js import ActionWorker, FloJsRun, StreamWorker
from tests.support.builds import interpreted_only

JS = DIALECTS["flo-js"]
KINDS = pytest.mark.parametrize("kind", [ActionWorker, StreamWorker])
ITEMS = [b"item %03d" % n for n in range(90)]


async def within(seconds, condition):
    for _ in range(int(seconds * 100)):
        if condition():
            break
        await asyncio.sleep(0.01)


async def backlog_then_trickle(kind, run, client, link):
    """Returns what is handled before any lease ends, or None if the worker has stopped."""
    worker = kind(link, partial(run.uniform, 0, 0.1))
    await worker.prepare()
    await asyncio.gather(*[kind.feed(client, each) for each in ITEMS[:60]])
    working = asyncio.create_task(worker.run(heartbeat_s=0.3))
    await within(5, lambda: len(worker.handled) == 60)
    for pair in zip(ITEMS[60::2], ITEMS[61::2], strict=True):
        await asyncio.sleep(run.uniform(0, 0.2))
        await asyncio.gather(*[kind.feed(client, each) for each in pair])
    await within(3, lambda: len(worker.handled) == len(ITEMS))
    working.cancel()
    return None if worker.is_stopped else sorted(worker.handled)


@KINDS
def test_every_delivery_is_handled_once(kind):
    assert FloJsRun(1).play(partial(backlog_then_trickle, kind), JS) == ITEMS


@KINDS
def test_a_fresh_seed(kind, fresh_or_named_seed):
    assert FloJsRun(fresh_or_named_seed).play(partial(backlog_then_trickle, kind), JS) == ITEMS


@KINDS
def test_the_model_drops_deliveries_if_every_call_gets_a_frame(kind):
    plain = JS._replace(shares_responses=False)
    assert FloJsRun(1).play(partial(backlog_then_trickle, kind), plain) != ITEMS


@interpreted_only("it replaces a constant")
def test_the_model_drops_records_if_no_response_is_held(monkeypatch):
    monkeypatch.setattr("cluster.protocols.shared_responses.HOLD_S", 0)
    scenario = partial(backlog_then_trickle, StreamWorker)
    assert any(FloJsRun(seed).play(scenario, JS) != ITEMS for seed in range(1, 6))


@KINDS
def test_an_idle_worker_hears_that_it_is_drained(kind):
    async def drain(run, client, link):
        worker = kind(link, lambda: 0)
        await worker.prepare()
        working = asyncio.create_task(worker.run(heartbeat_s=0.5))
        await asyncio.sleep(0.2)
        await client.worker.drain("worker")
        await within(2, lambda: worker.is_stopped)
        working.cancel()
        return worker.is_stopped

    assert FloJsRun(1).play(drain, JS)


@KINDS
def test_a_delivery_after_the_timeout_of_its_poll_is_repeated(kind):
    async def freeze(run, client, link):
        worker = kind(link, lambda: 0)
        await worker.prepare()
        await kind.feed(client, b"late")
        await worker.register()
        async with run.frozen():
            with pytest.raises(TimeoutError):
                await worker.poll()
        await asyncio.sleep(3)
        return [payload for payload, _ in await worker.poll()]

    assert FloJsRun(1).play(freeze, JS) == [b"late"]


def test_a_worker_that_makes_one_call_at_a_time_is_not_held():
    async def work(run, client, link):
        worker, loop = ActionWorker(link, None), asyncio.get_running_loop()
        await worker.prepare()
        await worker.register()
        for item in ITEMS[:3]:
            await worker.feed(client, item)
            ((_, report),) = await worker.poll()
            begun = loop.time()
            await link.call(*report)
            assert loop.time() - begun < HOLD_S

    FloJsRun(1).play(work, JS)


def test_a_call_of_a_handler_gets_its_own_response_beside_a_poll():
    async def read(run, client, link):
        worker = StreamWorker(link, None)
        await worker.prepare()
        await worker.register()
        await client.kv.put("key", b"value")
        polling = asyncio.create_task(worker.poll())
        await asyncio.sleep(0.1)
        value = await link.call("kv.get", b"key")
        await asyncio.gather(polling, return_exceptions=True)
        return value[8:]

    assert FloJsRun(1).play(read, JS) == b"value"


def test_a_client_that_is_no_worker_gets_a_frame_for_each_call():
    async def pipeline(run, client, link):
        await asyncio.gather(*[link.call("kv.put", key, b"value") for key in ITEMS[:5]])
        await within(1, lambda: link.frames == 5)
        return link.frames

    assert FloJsRun(1).play(pipeline, JS) == 5
