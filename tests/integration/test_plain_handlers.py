"""Queue and stream workers with plain `def` handlers, on both clients."""

import asyncio
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial, wraps
from queue import SimpleQueue

import pytest

from flo import FloClient, GroupMode, LeaseLostError, sync
from flo._rpc.handler_scope import is_in_handler

WAIT_S = 20
TENANT = ContextVar("tenant")


@pytest.fixture
def client(flo_cluster, flo_namespace):
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        yield client


@contextmanager
def working(worker):
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(worker.run)
        try:
            yield
        finally:
            worker.stop()
            running.result(WAIT_S)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_all_slots_run_at_once_and_finish_after_a_signal(client, number):
    together = threading.Barrier(40, lambda: os.kill(os.getpid(), number), WAIT_S)

    def handle(ctx):
        together.wait()
        client.kv.incr(f"{TENANT.get()}:{is_in_handler()}", ctx.into(int))

    TENANT.set("ada")
    client.queue.enqueue_batch("q", [1] * 40)
    client.new_queue_worker(queue="q", handler=handle, concurrency=40).run()
    assert client.kv.counter("ada:True") == 40


def test_calls_of_the_context_take_effect_before_they_return(client):
    seen = []

    def handle(ctx):
        ctx.touch()
        if ctx.attempt == 1:
            ctx.nack()
            return
        seen.append(len(client.stream.group_pending("s", "g")))
        ctx.ack()
        seen.append(len(client.stream.group_pending("s", "g")))
        worker.close()

    client.stream.append("s", 1)
    worker = client.new_stream_worker(stream="s", group="g", handler=handle)
    worker.run()
    assert seen == [1, 0]


def test_sys_exit_reaches_the_caller_and_the_client_stays_usable(client):
    client.queue.enqueue("q", 1)
    with pytest.raises(SystemExit, match="3"):
        client.new_queue_worker(queue="q", handler=lambda _: sys.exit(3)).run()
    assert client.kv.incr("n").value == 1


def test_a_late_thread_gives_up_its_message_but_not_its_slot(client):
    gate, seen = threading.Event(), SimpleQueue()

    def handle(ctx):
        seen.put(ctx.text())
        gate.wait(WAIT_S)
        try:
            ctx.touch()
        except LeaseLostError:
            seen.put("lost")

    client.queue.configure("q", backoff="1ms")
    client.queue.enqueue("q", "a")
    with working(
        client.new_queue_worker(queue="q", handler=handle, concurrency=1, message_timeout=0.3)
    ):
        assert seen.get(timeout=WAIT_S) == "a"
        assert client.queue.dequeue("q", block=WAIT_S).messages[0].delivery_count == 2
        client.queue.enqueue("q", "b")
        gate.set()
        assert [seen.get(timeout=WAIT_S) for _ in range(2)] == ["lost", "b"]


def test_a_late_thread_holds_back_its_ordering_group(client):
    seen, overtaken = SimpleQueue(), threading.Event()

    def handle(ctx):
        if (ctx.text(), ctx.attempt) == ("a", 1):
            seen.put(overtaken.wait(1))
        else:
            overtaken.set()
            seen.put(ctx.text())

    client.stream.append_batch("s", ["a", "b"], partition_key="k")
    client.stream.group_create("s", "g", mode=GroupMode.KEY_SHARED, backoff="1ms")
    with working(
        client.new_stream_worker(stream="s", group="g", handler=handle, message_timeout=0.4)
    ):
        assert [seen.get(timeout=WAIT_S) for _ in range(3)] == [False, "a", "b"]


def in_task(code):
    return lambda ctx: asyncio.get_running_loop().create_task(code(ctx))


@pytest.mark.parametrize(
    "wrap",
    [
        partial,
        in_task,
        lambda code: wraps(code)(in_task(code)),
        lambda code: lambda ctx: code(ctx=ctx),
        lambda code: lambda ctx: asyncio.run(code(ctx)),
        lambda code: wraps(code)(lambda ctx: asyncio.run(code(ctx))),
    ],
)
async def test_a_callable_may_pass_its_context_to_a_coroutine(flo_cluster, flo_namespace, wrap):
    seen = []

    async def handle(ctx):
        await ctx.ack()
        seen.append((ctx.json(), ctx.attempt))
        if len(seen) == 3:
            worker.stop()

    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        await client.queue.enqueue_batch("q", [1, 2, 3])
        worker = client.new_queue_worker(queue="q", handler=wrap(handle), concurrency=2)
        await asyncio.wait_for(worker.run(), WAIT_S)
    assert sorted(seen) == [(1, 1), (2, 1), (3, 1)]


def in_found_loop(code):
    def handle(ctx):
        with suppress(RuntimeError):
            return asyncio.get_running_loop().create_task(code(ctx))
        return asyncio.run(code(ctx))

    return handle


def running_loop():
    with suppress(RuntimeError):
        return asyncio.get_running_loop()


def in_tested_loop(code):
    return lambda ctx: code(ctx) if running_loop() else asyncio.run(code(ctx))


def in_helper(wrap):
    return lambda code: lambda ctx: wrap(code)(ctx)


def in_any_loop(code):
    def handle(ctx):
        try:
            return asyncio.create_task(code(ctx))
        except RuntimeError:
            return asyncio.run(code(ctx))

    return handle


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_direct", [False, True])
@pytest.mark.parametrize(
    "wrap",
    [in_any_loop, in_found_loop, in_tested_loop, in_helper(in_any_loop), in_helper(in_found_loop)],
)
async def test_a_handler_may_fall_back_from_a_task_to_a_new_loop(
    flo_cluster, flo_namespace, wrap, is_direct
):
    def send(ctx):
        return client.queue.enqueue("done", ctx.attempt)

    async def work(ctx):
        await send(ctx)

    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        await client.queue.enqueue("q", 1)
        worker = client.new_queue_worker(queue="q", handler=wrap(send if is_direct else work))
        running = asyncio.create_task(worker.run())
        done = await client.queue.dequeue("done", block=WAIT_S)
        worker.stop()
        await running
        assert [each.json() for each in done.messages] == [1]
        assert not (await client.queue.dequeue("done")).messages


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("needs_loop", [True, False])
async def test_second_calls_are_reported_once(flo_cluster, flo_namespace, caplog, needs_loop):
    calls, done, together = [], [], threading.Barrier(2, timeout=WAIT_S)

    async def work(ctx):
        done.append(ctx.json())
        if len(done) == 2:
            worker.stop()

    def handle(ctx):
        calls.append(ctx.json())
        if not running_loop():
            together.wait()
        return (in_task(work) if needs_loop else work)(ctx)

    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        await client.queue.enqueue_batch("q", [1, 2])
        worker = client.new_queue_worker(queue="q", handler=handle, concurrency=2)
        await asyncio.wait_for(worker.run(), WAIT_S)
    assert len(calls) == (4 if needs_loop else 2)
    warnings = [each for each in caplog.messages if "handle ran twice" in each]
    assert ["`async def`" in each for each in warnings] == [True] * needs_loop


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
async def test_using_the_client_in_a_new_loop_fails_only_that_message(
    flo_cluster, flo_namespace, caplog
):
    threads = []

    def handle(ctx):
        if ctx.attempt == 1:
            asyncio.run(client.kv.incr("n"))
        threads.append(threading.current_thread())
        worker.stop()

    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        await client.queue.configure("q", backoff="1ms")
        await client.queue.enqueue("q", 1)
        worker = client.new_queue_worker(queue="q", handler=handle)
        await asyncio.wait_for(worker.run(), WAIT_S)
    assert [each is threading.current_thread() for each in threads] == [False]
    assert "create a client for this thread" in caplog.text
    assert "cannot be called from a running event loop" not in caplog.text


def test_the_master_of_uwsgi_warns_of_a_loop_and_pauses_after_it(client, monkeypatch, caplog):
    monkeypatch.setattr("flo._util.uwsgi.is_master", lambda: True)
    thread = client._runner._thread
    client.queue.enqueue("q", 1)
    assert "lazy-apps" not in caplog.text
    for _ in client.queue.consume("q"):
        assert thread._paused is None
        break
    assert thread._paused is not None
    with client.lock("migration"):
        assert thread._paused is None
    assert thread._paused is not None
    assert caplog.text.count("lazy-apps") == 1
