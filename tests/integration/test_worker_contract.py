"""What every kind of worker does with the ways in which a handler can end."""

import asyncio
import re
import sys
from contextlib import asynccontextmanager, suppress
from uuid import uuid4

import pytest

from flo import (
    ActionRegisterOptions,
    App,
    DeleteOptions,
    DequeueOptions,
    QueueConfigureOptions,
    StreamGroupCreateOptions,
)
from flo.jobs import Defaults, Hooks, create_runner, define_jobs, flo_driver, job
from tests.support.waiting import until

LONG_S = 600
"""Longer than any test waits."""
WAIT_S = 20
"""Shorter than a lease of 30 s, whose end would repeat the work too."""


async def queue(client, handler, limit_s):
    await client.queue.configure("work", QueueConfigureOptions(retry_ms=1))
    await client.queue.enqueue("work", b"")
    return client.new_queue_worker(
        queue="work", handler=lambda _: handler(), message_timeout=limit_s, concurrency=1
    )


async def stream(client, handler, limit_s):
    await client.stream.append("work", b"")
    await client.stream.group_create("work", "group", StreamGroupCreateOptions(retry_ms=1))
    return client.new_stream_worker(
        stream="work", group="group", handler=lambda _: handler(), message_timeout=limit_s
    )


async def action(client, handler, limit_s):
    options = ActionRegisterOptions(timeout_ms=1000 * LONG_S)
    await client.action.register("work", options=options)
    await client.action.invoke("work", b"")
    worker = client.new_action_worker(action_timeout=limit_s)
    worker.register_action("work", lambda _: handler(), options)
    return worker


async def function(client, handler, limit_s):
    app = App(edition=2)

    @app.function(backoff=0.001, timeout=limit_s, lease=30)
    async def work() -> None:
        await handler()

    await client.start(work)
    return client.new_worker(app)


async def jobs(client, handler, _limit_s, hooks=None):
    @job("work", defaults=Defaults(max_attempts=3))
    async def work(_: int) -> None:
        await handler()

    runtime = define_jobs([work], context={}, driver=flo_driver(client, prefix=client.namespace))
    await runtime.work.enqueue(1)
    return create_runner(runtime, poll_interval_ms=10, hooks=hooks)


KINDS = [queue, stream, action, function, jobs]
LOST = {
    queue: "its lease expired",
    stream: "its lease expired",
    action: "did not accept the result",
    function: "WARNING.* run ",
    jobs: "is no longer leased",
}


async def raises():
    raise ValueError("broken")


async def awaits_a_cancelled_task():
    subtask = asyncio.create_task(asyncio.Event().wait())
    subtask.cancel()
    await subtask


async def cancels_its_own_task():
    asyncio.current_task().cancel()
    await asyncio.Event().wait()


async def exits():
    sys.exit(3)


class Handler:
    """Does `first` in its first call, and succeeds in later ones."""

    def __init__(self, first):
        self.first = first
        self.calls = 0
        self.was_cancelled = False

    async def __call__(self):
        self.calls += 1
        if self.calls == 1:
            try:
                await self.first()
            finally:
                self.was_cancelled = asyncio.current_task().cancelling() > 0

    async def called(self, times):
        await until(lambda: self.calls >= times, f"call {times} has come", timeout_s=WAIT_S)


@asynccontextmanager
async def connected(cluster, namespace=None):
    async with cluster.client(namespace or uuid4().hex, timeout_ms=30_000) as client:
        yield client


@pytest.fixture
async def client(flo_cluster):
    async with connected(flo_cluster) as client:
        yield client


async def stop(worker):
    if (stopping := worker.stop()) is not None:
        await stopping


@asynccontextmanager
async def working(worker):
    running = asyncio.create_task(worker.run())
    try:
        yield running
    finally:
        await stop(worker)
        await asyncio.wait_for(running, WAIT_S)


def failures(caplog):
    return [each for each in caplog.records if each.name.startswith("flo") and each.exc_info]


@pytest.mark.parametrize(
    ("kind", "first"),
    [
        *[(kind, first) for kind in KINDS for first in (raises, awaits_a_cancelled_task)],
        (queue, cancels_its_own_task),
        (stream, cancels_its_own_task),
        (function, exits),
        (jobs, exits),
    ],
)
@pytest.mark.extended(after=2)
async def test_a_failure_is_logged_and_the_work_is_repeated(client, caplog, kind, first):
    handler = Handler(first)
    async with working(await kind(client, handler, LONG_S)) as running:
        await handler.called(2)
        assert not running.done()
    assert handler.calls == 2
    assert len(failures(caplog)) == 1


@pytest.mark.parametrize("kind", [queue, stream, action])
def test_sys_exit_ends_the_program(flo_cluster, kind):
    namespace, handler = uuid4().hex, Handler(exits)

    async def program():
        async with connected(flo_cluster, namespace) as client:
            worker = await kind(client, handler, LONG_S)
            # The loop raises it from the handler's task, and the worker once more.
            with suppress(SystemExit):
                async with asyncio.timeout(WAIT_S):
                    await worker.start()

    async def successor():
        async with connected(flo_cluster, namespace) as client:
            worker = client.new_queue_worker(queue="work", handler=lambda _: handler())
            async with working(worker):
                await handler.called(2)

    with pytest.raises(SystemExit, match="3"):
        asyncio.run(program())
    assert handler.calls == 1
    if kind is queue:
        asyncio.run(successor())


@pytest.mark.parametrize("kind", [queue, stream, action, function])  # Jobs have no time limit.
async def test_a_late_handler_is_cancelled(client, caplog, kind):
    handler = Handler(asyncio.Event().wait)
    async with working(await kind(client, handler, 0.05)) as running:
        await until(lambda: "took longer than" in caplog.text)
        assert handler.was_cancelled
        if kind is not action:  # Its run fails for good.
            await handler.called(2)
        assert not running.done()


@pytest.mark.parametrize("kind", KINDS)
async def test_stop_waits_for_the_handler(client, caplog, kind):
    may_end = asyncio.Event()
    handler = Handler(may_end.wait)
    worker = await kind(client, handler, LONG_S)
    async with working(worker) as running:
        await handler.called(1)
        await stop(worker)
        await client.kv.put("a round trip", b"in which the worker could end")
        has_waited = not running.done()
        may_end.set()
    assert has_waited
    assert (handler.calls, handler.was_cancelled, failures(caplog)) == (1, False, [])


async def take_the_lease_away(client, kind):
    if kind is queue:
        await client.queue.nack("work", [1])
        assert (await client.queue.dequeue("work", 1, DequeueOptions(block_ms=5000))).messages
        await client.queue.enqueue("work", b"")
    elif kind is stream:
        while not (await client.stream.group_claim("work", "group", "other", 1)).records:
            pass  # Until the record has been pending for 1 ms.
        await client.stream.append("work", b"")
    elif kind is jobs:
        driver = flo_driver(client, prefix=client.namespace)
        (held,) = await driver.members(driver.keys.active, 1)
        lease = b"{.}" + driver.keys.lease + held
        await client.kv.delete(lease, DeleteOptions(namespace="redis0"))
        await driver.recover_expired_leases(0)
    else:
        (held,) = await client.runs.list("work")
        await client.runs.get(held.id).cancel()
        await client.action.invoke("work", b"")


@pytest.mark.parametrize("kind", KINDS)
async def test_a_lost_lease_is_a_warning_and_the_worker_goes_on(client, caplog, kind):
    may_end = asyncio.Event()
    handler = Handler(may_end.wait)
    async with working(await kind(client, handler, LONG_S)) as running:
        await handler.called(1)
        try:
            await take_the_lease_away(client, kind)
        finally:
            may_end.set()
        await until(lambda: re.search(LOST[kind], caplog.text), timeout_s=WAIT_S)
        await handler.called(2)
        assert not running.done()
    assert not failures(caplog)


@pytest.mark.parametrize("kind", KINDS)
async def test_cancelling_the_worker_is_no_failure_of_the_handler(client, caplog, kind):
    handler = Handler(asyncio.Event().wait)
    running = asyncio.create_task((await kind(client, handler, LONG_S)).run())
    await handler.called(1)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await until(lambda: handler.was_cancelled)
    assert not failures(caplog)


async def test_a_hook_that_awaits_a_cancelled_task_fails_the_tick(client):
    hooks = Hooks(on_job_completed=lambda *_: awaits_a_cancelled_task())
    runner = await jobs(client, lambda: asyncio.sleep(0), None, hooks)
    with pytest.raises(RuntimeError, match="a hook was cancelled"):
        await runner.run_once()


@pytest.mark.parametrize("first", [awaits_a_cancelled_task, exits])
@pytest.mark.parametrize("has_state", [False, True])
async def test_a_projection_names_the_event_that_it_fails_at(client, caplog, first, has_state):
    app = App(edition=2)

    async def react(event) -> None:
        await first()

    async def count(state: int, event) -> int:
        await first()
        return state + 1

    app.projection(on="paid", initial=int if has_state else None)(count if has_state else react)
    await client.emit("paid", {})
    async with working(client.new_worker(app)) as running:
        await until(lambda: "is stuck at event" in caplog.text, timeout_s=WAIT_S)
        assert not running.done()
