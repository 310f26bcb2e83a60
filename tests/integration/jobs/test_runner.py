"""Ticks, hooks, heartbeats, start and stop."""

import asyncio
import signal
import threading
from dataclasses import fields

import pytest

from flo import NonRetryableError
from flo.jobs import FlowliStrategyError, Hooks, create_runner, define_jobs, job
from tests.integration.kit import eventually


def runtime(driver, handler=lambda: None, **options):
    return define_jobs([job("a", handler=handler, **options)], driver=driver)


def recording(seen):
    def hook(name):
        return lambda _id, _name, *_: seen.append(name.split("_", 2)[2])

    return Hooks(**{each.name: hook(each.name) for each in fields(Hooks)})


class UnprintableError(Exception):
    __str__ = None


@pytest.mark.nightly
async def test_all_handlers_can_be_in_to_thread_at_once(driver):
    everyone = threading.Barrier(33, timeout=30)

    async def handler():
        await asyncio.to_thread(everyone.wait)

    flowli = runtime(driver, handler)
    await asyncio.gather(*[flowli.a.enqueue() for _ in range(33)])
    assert await create_runner(flowli, concurrency=33).run_once() == 33
    assert not everyone.broken


async def test_hooks_follow_the_attempts(driver, raw):
    seen, divisors = [], [1, 0]
    flowli = runtime(driver, lambda data: data.pop("n") / divisors.pop())
    receipt = await flowli.a.enqueue({"n": 1}, max_attempts=3)
    await driver.acquire_next_ready(receipt.scheduled_for, 1000)
    raw.delete(driver.keys.lease + receipt.id.encode())
    assert await create_runner(flowli, max_jobs_per_tick=9, hooks=recording(seen)).run_once() == 2
    assert seen == ["recovered", "started", "failed", "retry_scheduled", "started", "completed"]
    assert (await flowli.inspect.get_job(receipt.id)).input == {"n": 1}


@pytest.mark.parametrize(
    ("error", "message"),
    [
        (ValueError("é" * 9000), "é" * 2048),
        (SystemExit(3), "3"),
        (asyncio.CancelledError(), "CancelledError"),
        (StopIteration(), "the function raised StopIteration"),
        (UnprintableError(), "Unknown handler error"),
    ],
    ids=range(5),
)
async def test_any_error_fails_the_attempt(driver, error, message):
    def handler():
        raise error

    flowli = runtime(driver, handler)
    await flowli.a.enqueue()
    assert await create_runner(flowli).run_once() == 1
    (record,) = await flowli.inspect.get_jobs_by_state("failed")
    assert record.last_error[:2] == ("FLOWLI_HANDLER_ERROR", message)


async def test_stored_input_is_validated_again_and_codes_are_kept(driver):
    def handler(number: int):
        raise NonRetryableError

    await runtime(driver).a.enqueue("text")
    flowli = runtime(driver, handler)
    await flowli.a.enqueue(1, max_attempts=5)
    assert await create_runner(flowli, max_jobs_per_tick=9).run_once() == 2
    failed = await flowli.inspect.get_jobs_by_state("failed")
    assert {each.last_error.code for each in failed} == {"FLOWLI_VALIDATION_ERROR", "NON_RETRYABLE"}


async def test_errors_of_hooks(driver):
    async def broken(*_):
        raise KeyError

    flowli = runtime(driver)
    for hooks, state in (
        (Hooks(on_job_started=broken, on_job_failed=broken), "failed"),
        (Hooks(on_job_completed=broken), "completed"),
    ):
        await flowli.a.enqueue()
        runner = create_runner(flowli, hooks=hooks)
        with pytest.raises(KeyError):
            await runner.start()
        assert not runner.running
        assert len(await flowli.inspect.get_jobs_by_state(state)) == 1


async def test_an_unknown_job_keeps_its_attempts_and_harms_no_other(driver):
    receipt = await define_jobs([job("b", handler=lambda: 0)], driver=driver).b.enqueue()
    flowli = runtime(driver)
    await flowli.a.enqueue()
    with pytest.raises(FlowliStrategyError, match="no job named 'b'"):
        await create_runner(flowli, concurrency=2).run_once()
    record = await flowli.inspect.get_job(receipt.id)
    assert (record.attempts_made, record.scheduled_for - record.updated_at) == (0, 30_000)
    assert await flowli.inspect.get_queue_counts() == (1, 0, 1, 0, 0)


async def test_a_batch_runs_together_up_to_the_cap_of_a_tick(driver):
    barrier = threading.Barrier(40)  # More than the default executor has threads.
    flowli = runtime(driver, lambda: barrier.wait(60))
    for _ in range(41):
        await flowli.a.enqueue()
    runner = create_runner(flowli, concurrency=40)
    assert await asyncio.gather(runner.run_once(), runner.run_once()) == [40, 0]
    assert await flowli.inspect.get_queue_counts() == (1, 0, 40, 0, 0)


@pytest.mark.parametrize("setup", ["redis async", "redis blocking", "flo native blocking"])
async def test_a_blocking_handler_keeps_its_lease_and_can_enqueue(driver, raw):
    released, expiries = threading.Event(), set()
    flowli = runtime(driver, lambda: released.wait(60) and flowli.sync.a.delay("1h"))
    receipt = await flowli.a.enqueue()

    async def is_renewed():
        expiries.add(raw.pexpiretime(driver.keys.lease + receipt.id.encode()))
        return len(expiries - {-2}) > 1

    async with create_runner(flowli, lease_ms=4000) as runner:
        await eventually("the lease is renewed", is_renewed)
        await runner.stop()
        assert not runner.running
        released.set()
    assert await flowli.inspect.get_queue_counts() == (1, 0, 1, 0, 0)


async def test_start_awaits_one_tick_and_survives_later_errors(driver, raw, caplog):
    seen = asyncio.Queue()
    flowli = runtime(driver, seen.put)
    await flowli.a.enqueue(1)
    runner = create_runner(flowli, poll_interval_ms=10)
    await runner.start()
    await runner.start()
    assert (runner.running, seen.get_nowait()) == (True, 1)

    async def has_failed():
        return "WRONGTYPE" in caplog.text

    async with runner:
        raw.set(driver.keys.due, "text")
        await eventually("a tick fails", has_failed)
        raw.delete(driver.keys.due)
        await flowli.a.enqueue(2)
        assert await seen.get() == 2


async def test_sigterm_ends_run_after_the_running_job(driver):
    async def handler():
        signal.raise_signal(signal.SIGTERM)

    flowli = runtime(driver, handler)
    await flowli.a.enqueue()
    await flowli.a.enqueue()
    await create_runner(flowli, max_jobs_per_tick=9).run()
    assert await flowli.inspect.get_queue_counts() == (1, 0, 1, 0, 0)


async def test_a_cancelled_runner_leaves_its_job_to_recovery(driver):
    async def handler():
        working.cancel()
        await asyncio.Event().wait()

    flowli = runtime(driver, handler)
    await flowli.a.enqueue()
    working = asyncio.create_task(create_runner(flowli).run())
    with pytest.raises(asyncio.CancelledError):
        await working
    assert await flowli.inspect.get_queue_counts() == (0, 1, 0, 0, 0)
