"""The driver, with the time as an argument. A lease expires when a test deletes it."""

import asyncio
import json
from datetime import datetime

import pytest
import redis.asyncio

from flo.jobs import FlowliDriverError, JobError, create_runner, define_jobs, job, redis_driver
from flo.jobs._inspector import Inspector
from flo.jobs._records import new_job, new_schedule

LEASE = 600_000
BOOM = JobError("E", "boom")
SETUPS = [
    "flo native",
    "flo native blocking",
    *[
        f"{server} {client}"
        for server in ("flo", "redis")
        for client in ("async", "async resp3 text", "blocking text", "blocking resp3")
    ],
]


async def put(driver, now=1, **fields):
    record = new_job({"name": "a", "input": 1, "maxAttempts": 2}, now).changed(**fields)
    await driver.enqueue(record)
    return record.id.encode()


async def plan(driver, key, cron="* * * * *"):
    call = {"name": "a", "cron": cron, "input": [1], "meta": 2, "maxAttempts": 3}
    await driver.register_schedule(new_schedule(call, key, 0, 60_000).changed(owner="js"))


def counts(driver):
    return Inspector(driver).get_queue_counts()


class Interfering:
    """Calls `before` between the reads and the writes of the next transaction that writes, and
    `after` before its response."""

    def __init__(self, driver, *, before=bool, after=bool):
        self.driver, self.inner, self.before, self.after = driver, driver.transport, before, after
        driver.transport = self

    async def run(self, transaction):
        def decide(*replies):
            writes, result = transaction.decide(*replies)
            if writes:
                self.driver.transport = self.inner
                self.before()
            return writes, result

        result = await self.inner.run(transaction._replace(decide=decide))
        if self.driver.transport is self.inner:
            self.after()
        return result


def lose():
    raise FlowliDriverError("lost", outcome="unknown", retryable=True)


@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.extended(after=1)
async def test_competing_runners_take_each_job_once(driver):
    seen, texts = [], [f"é{number:02}" for number in range(30)]
    flowli = define_jobs([job("a", input=str, handler=seen.append)], driver=driver)
    await asyncio.gather(*map(flowli.a.enqueue, texts))
    runners = [create_runner(flowli, concurrency=2, max_jobs_per_tick=99) for _ in range(3)]
    assert sum(await asyncio.gather(*(each.run_once() for each in runners))) == 30
    assert sorted(seen) == texts
    assert await counts(driver) == (0, 0, 30, 0, 0)


async def test_order_is_by_due_time_then_id(driver):
    for name, due in (("c", 1.5), ("b", 2), ("a", 2), ("d", 4)):
        await put(driver, due, id=name)
    taken = [await driver.acquire_next_ready(3, LEASE) for _ in range(4)]
    assert [each and each.record.id for each in taken] == ["c", "a", "b", None]


async def test_a_retry_keeps_the_error_and_unknown_fields(driver, raw):
    backoff = {"type": "fixed", "delayMs": 1000, "new": 1}
    one = await put(driver, trace={"a": None}, backoff=backoff)
    await driver.mark_failed(await driver.acquire_next_ready(2, LEASE), 3, BOOM)
    raw.delete(driver.keys.lease + one)
    assert await driver.acquire_next_ready(1002, LEASE) is None
    await driver.mark_completed(await driver.acquire_next_ready(1003, LEASE), 1004)
    assert json.loads(raw.get(driver.keys.job + one)) == {
        "id": one.decode(),
        "name": "a",
        "input": 1,
        "state": "completed",
        "createdAt": 1,
        "updatedAt": 1004,
        "scheduledFor": 1003,
        "attemptsMade": 2,
        "maxAttempts": 2,
        "failureCount": 1,
        "lastFailedAt": 3,
        "lastError": {"code": "E", "message": "boom"},
        "trace": {"a": None},
        "backoff": backoff,
    }
    assert raw.pttl(driver.keys.lease + one) > 0, "a JavaScript runner could queue it again"


async def test_recovery_respects_max_attempts(driver, raw):
    one = await put(driver)
    for state in ("queued", "failed"):
        await driver.acquire_next_ready(2, LEASE)
        assert await driver.recover_expired_leases(2) == []
        raw.delete(driver.keys.lease + one)
        (record,) = await driver.recover_expired_leases(2)
        assert record.state == state
    assert record.last_error.code == "FLOWLI_LEASE_EXPIRED"
    assert await counts(driver) == (0, 0, 0, 1, 0)


async def test_live_jobs_do_not_hide_an_expired_one(driver, raw):
    live = [b"%d" % number for number in range(250)]
    raw.zadd(driver.keys.active, dict.fromkeys(live, 0))
    raw.mset({driver.keys.lease + each: "token" for each in live})
    one = await put(driver)
    await driver.acquire_next_ready(2, LEASE)
    raw.delete(driver.keys.lease + one)
    assert [each.id.encode() for each in await driver.recover_expired_leases(3)] == [one]


async def test_leased_jobs_do_not_hide_a_ready_one(driver, raw):
    held = [b"%d" % number for number in range(30)]
    raw.zadd(driver.keys.pending, dict.fromkeys(held, 0))
    raw.mset({driver.keys.lease + each: "token" for each in held})
    await put(driver, id="x")
    assert (await driver.acquire_next_ready(2, LEASE)).record.id == "x"


@pytest.mark.parametrize(("when", "left"), [("before", (1, 0)), ("after", (0, 1))])
async def test_a_crash_while_taking_loses_no_job(driver, raw, when, left):
    one = await put(driver)
    Interfering(driver, **{when: lambda: 1 / 0})
    with pytest.raises(ZeroDivisionError):
        await driver.acquire_next_ready(2, LEASE)
    assert (await counts(driver))[:2] == left
    raw.delete(driver.keys.lease + one)
    await driver.recover_expired_leases(3)
    assert (await driver.acquire_next_ready(3, LEASE)).record.id == one.decode()


async def test_a_stale_runner_changes_nothing(driver, raw):
    one = await put(driver)
    slow = await driver.acquire_next_ready(2, LEASE)

    async def is_refused():
        assert not await driver.renew_lease(slow.record.id, slow.token, LEASE)
        assert await driver.mark_completed(slow, 4) is None
        assert await driver.mark_failed(slow, 4, BOOM) is None

    raw.delete(driver.keys.lease + one)
    await driver.recover_expired_leases(3)
    await is_refused()
    newer = await driver.acquire_next_ready(3, LEASE)
    await is_refused()
    raw.delete(driver.keys.lease + one)
    await is_refused()
    assert await driver.mark_completed(newer, 5), "nobody has recovered it"
    assert await counts(driver) == (0, 0, 1, 0, 0)


@pytest.mark.parametrize("step", ["take", "renew", "finish", "recover"])
async def test_a_lease_taken_between_read_and_write_is_respected(driver, raw, step):
    one = await put(driver)
    lease = driver.keys.lease + one
    held = None if step == "take" else await driver.acquire_next_ready(2, LEASE)
    if step == "recover":
        raw.delete(lease)
    before = raw.get(driver.keys.job + one)
    Interfering(driver, before=lambda: raw.set(lease, "other"))
    steps = {
        "take": lambda: driver.acquire_next_ready(2, LEASE),
        "renew": lambda: driver.renew_lease(held.record.id, held.token, LEASE),
        "finish": lambda: driver.mark_completed(held, 3),
        "recover": lambda: driver.recover_expired_leases(3),
    }
    assert not await steps[step]()
    assert raw.mget(lease, driver.keys.job + one) == [b"other", before]


async def test_lost_answers_cost_no_attempt(driver):
    await put(driver)
    Interfering(driver, after=lose)
    held = await driver.acquire_next_ready(2, LEASE)
    Interfering(driver, after=lose)
    assert (await driver.mark_completed(held, 3)).attempts_made == 1
    assert await counts(driver) == (0, 0, 1, 0, 0)


@pytest.mark.parametrize("setup", ["redis async", "redis blocking"])
async def test_enqueue_is_retried_only_if_it_did_not_run(driver, raw):
    Interfering(driver, before=lambda: raw.client_kill_filter(_type="normal", skipme=True))
    await put(driver, id="kept")
    Interfering(driver, after=lambda: raw.zrem(driver.keys.pending, "taken") and lose())
    await put(driver, id="taken")
    assert raw.zrange(driver.keys.pending, 0, -1) == [b"kept"]


@pytest.mark.parametrize("setup", ["redis async"])
@pytest.mark.parametrize("word", ["TRYAGAIN", "BUSY", "LOADING", "ERR outcome unknown:"])
async def test_a_passing_refusal_is_retried(driver, prefix, word):
    script = "return redis.call('INCR', KEYS[1]) > 1 or redis.error_reply(ARGV[1])"
    assert await driver.read(("EVAL", script, 1, prefix, f"{word} for now")) == (1,)


async def test_a_burst_waits_for_connections_and_leaves_some(redis_port, prefix, monkeypatch):
    async with redis.asyncio.Redis(host="127.0.0.1", port=redis_port, max_connections=2) as client:
        driver = redis_driver(client, prefix=prefix)
        await asyncio.gather(*[put(driver) for _ in range(50)], client.ping())
        assert (await counts(driver)).queued == 50
        monkeypatch.setattr("flo.jobs._transports.TURN_WAIT_S", 0)
        driver._retry_s = 0
        _, late = await asyncio.gather(put(driver), put(driver), return_exceptions=True)
        assert "no connection became free" in late.message


async def test_recovery_ends_what_javascript_left_half_done(driver, raw):
    for state in ("queued", "completed", "failed"):
        one = await put(driver, state=state, attemptsMade=2)
        raw.zrem(driver.keys.of_state[state], one)
        raw.zadd(driver.keys.active, {one: 1, "gone": 1})
    assert await driver.recover_expired_leases(2) == []
    assert await counts(driver) == (1, 0, 1, 1, 0)


async def test_damaged_records_do_not_block_the_queue(driver, raw, caplog):
    good = raw.get(driver.keys.job + await put(driver, id="good"))
    texts = [b"{", b"[]", b"{}", b"\xff", b"[" * 100_000, good]
    for number, text in enumerate(texts):
        raw.set(driver.keys.job + b"%d" % number, text)
        raw.zadd(driver.keys.pending, {number: 0, "gone": 0})
    assert (await driver.acquire_next_ready(2, LEASE)).record.id == "good"
    assert await counts(driver) == (0, 1, 0, len(texts), 0)
    assert caplog.text.count("is damaged") == len(texts)


async def test_the_largest_jobs_can_fail_and_be_listed(driver):
    flowli = define_jobs([job("a", handler=lambda _: None)], driver=driver)
    for _ in range(3):
        receipt = await flowli.a.enqueue("x" * 999_700)
        held = await driver.acquire_next_ready(receipt.scheduled_for, LEASE)
        await driver.mark_failed(held, 3, JobError("E", "\0" * 4096))
    assert [len(each.input) for each in await flowli.inspect.get_jobs_by_state("failed")] == [
        999_700
    ] * 3


@pytest.mark.parametrize(
    ("setup", "size"), [("flo native", 1 << 20), ("flo native", 16 << 20), ("flo async", 16 << 20)]
)
@pytest.mark.nightly(after=1)
async def test_a_record_at_the_servers_limit_does_not_block_the_queue(driver, raw, size):
    record = new_job({"name": "a", "input": "", "maxAttempts": 1}, 0)
    record = record.changed(input="x" * (size - len(record.json)))
    raw.set(driver.keys.job + record.id.encode(), record.json)
    raw.zadd(driver.keys.pending, {record.id: 0})
    await put(driver, id="good")
    assert (await driver.acquire_next_ready(1000, LEASE)).record.id == "good"
    assert await counts(driver) == (0, 1, 0, 1, 0)


@pytest.mark.parametrize("setup", ["flo native"])
async def test_a_schedule_that_is_too_large_holds_up_no_other(driver, caplog):
    call = {"name": "a", "cron": "* * * * *", "input": "x" * 900_000, "maxAttempts": 1}
    await driver.register_schedule(new_schedule(call, "huge", 0, 0))
    await driver.register_schedule(new_schedule(call | {"input": "x" * 500_000}, "large", 0, 0))
    assert await driver.materialize_due_schedules(1, LEASE) == 1
    assert "b'huge' could not create a job" in caplog.text


async def test_a_key_of_another_type_is_reported(driver, raw):
    raw.set(driver.keys.pending, "text")
    for call in (put, counts):
        with pytest.raises(FlowliDriverError, match="WRONGTYPE"):
            await call(driver)


async def test_a_due_schedule_makes_one_job(driver, raw):
    for key in ("kept", "deleted", "held"):
        await plan(driver, key)
    await plan(driver, "wrong", "never")
    raw.delete(driver.keys.schedule + b"deleted")
    raw.set(driver.keys.schedule_lease + b"held", "token")
    assert await driver.materialize_due_schedules(59_999, LEASE) == 0
    ticks = [driver.materialize_due_schedules(600_001, LEASE) for _ in range(4)]
    assert sum(await asyncio.gather(*ticks)) == 1
    assert await counts(driver) == (1, 0, 0, 0, 2)
    kept = await Inspector(driver).get_schedule("kept")
    assert (kept.next_run_at, kept.fields["owner"]) == (660_000, "js")
    made = (await driver.acquire_next_ready(600_001, LEASE)).record
    assert (made.name, made.input, made.meta, made.max_attempts) == ("a", [1], 2, 3)


async def test_a_schedule_for_29_february_goes_on(driver):
    await plan(driver, "leap", "0 0 29 2 *")
    assert await driver.materialize_due_schedules(60_000, LEASE) == 1
    (leap,) = await Inspector(driver).get_schedules()
    assert leap.next_run_at == datetime.fromisoformat("1972-02-29T00:00Z").timestamp() * 1000
