"""Defining and invoking typed jobs, with a driver of the program's own."""

import asyncio
import pickle
import threading
from dataclasses import dataclass
from datetime import date, timedelta
from types import ModuleType, SimpleNamespace

import marshmallow
import pydantic
import pytest

from flo import FloClient, WrongLoopError
from flo.jobs import (
    Backoff,
    Defaults,
    Driver,
    FlowliError,
    FlowliValidationError,
    Hooks,
    JobError,
    create_runner,
    define_jobs,
    flo_driver,
    job,
    redis_driver,
)


class Listing(Driver):
    kind = "list"

    async def enqueue(self, record):
        await asyncio.sleep(0)
        self.last = record

    register_schedule = enqueue


@dataclass
class Order:
    day: date
    count: int = 1


class Model(pydantic.BaseModel, strict=True):
    day: date = pydantic.Field(alias="dueDay")
    counts: list[int] = []


async def stripped(text):
    await asyncio.sleep(0)
    return text.strip()


def only_checks(number):
    abs(number)


def echo(value):
    return value


DAY, ISO = date(2030, 1, 2), "2030-01-02"
ECHO = job("echo", handler=echo)
CRON = "0 3 * * *"


def bound(**options):
    driver = Listing()
    return define_jobs([job("a", **{"handler": echo} | options)], driver=driver).sync.a, driver


@pytest.mark.parametrize(
    ("schema", "given", "handled", "stored"),
    [
        (Order, Order(DAY), Order(DAY), {"day": ISO, "count": 1}),
        (Order, {"day": ISO}, Order(DAY), {"day": ISO, "count": 1}),
        (list[date], [DAY], [DAY], [ISO]),
        (Model, {"dueDay": DAY}, Model(dueDay=DAY), {"dueDay": ISO, "counts": []}),
        (Model | None, None, None, None),
        (pydantic.TypeAdapter(int), "7", 7, 7),
        (
            marshmallow.Schema.from_dict({"d": marshmallow.fields.Date()})(),
            {"d": ISO},
            {"d": DAY},
            {"d": ISO},
        ),
        (SimpleNamespace(validate=stripped), " a ", "a", "a"),
        (only_checks, -1, -1, -1),
    ],
)
def test_the_output_of_a_schema_is_handled_and_stored(schema, given, handled, stored):
    seen = []
    a, driver = bound(input=schema, handler=seen.append)
    a.run(given)
    a.enqueue(given)
    asyncio.run(a._wrapped._run_stored(driver.last, None))
    assert (seen, driver.last.input) == ([handled] * 2, stored)
    with pytest.raises(FlowliValidationError, match=r"^a input validation failed: "):
        a.enqueue({"day": 5})


def test_a_secret_is_not_stored_as_asterisks():
    class Login(pydantic.BaseModel):
        token: pydantic.SecretStr

    class Revealing(Login):
        @pydantic.field_serializer("token")
        def reveal(self, token):
            return token.get_secret_value()

    for schema, given in ((Login, {"token": "t"}), (list[Login], [Login(token="t")])):
        with pytest.raises(FlowliValidationError, match="as asterisks"):
            bound(input=schema)[0].enqueue(given)
    for schema, given in ((Revealing, {"token": "t"}), (str, "*" * 10)):
        a, driver = bound(input=schema)
        a.enqueue(given)
        assert driver.last.input == given


def test_all_issues_are_told():
    with pytest.raises(FlowliValidationError, match=r"meta .* dueDay: Field required, ") as caught:
        bound(meta=Model)[0].run(meta={"counts": ["x"]})
    copy = pickle.loads(pickle.dumps(caught.value))
    assert [each.path for each in copy.issues] == ["dueDay", "counts[0]"]


def test_meta_needs_a_schema():
    def typed(meta: "Order | None"):
        return meta

    for handler, meta, expected in (
        (typed, {"day": ISO}, Order(DAY)),
        (typed, None, None),
        (lambda meta: meta, 1, None),
    ):
        a, driver = bound(handler=handler)
        a.enqueue(meta=meta)
        assert (a.run(meta=meta), "meta" in driver.last.fields) == (expected, bool(expected))


async def test_forms_of_jobs():
    module = ModuleType("tasks")
    vars(module).update(key=ECHO, other=echo)
    for jobs in ({"key": ECHO}, module, lambda job: {"key": job("echo", handler=echo)}):
        flowli = define_jobs.with_context(dict)(jobs, driver=Listing())
        assert flowli.key is flowli[ECHO]
        assert (await flowli.key.enqueue(1)).name == "echo"
    with pytest.raises(AttributeError, match="the runtime has key"):
        _ = flowli.sync.echo
    with pytest.raises(WrongLoopError):
        flowli.sync.key.run(1)


async def test_a_context_is_made_for_each_valid_invocation():
    numbers = iter(range(9))

    async def make():
        return next(numbers)

    @job.with_context(int)("a")
    async def a(text: str, *, ctx):
        return ctx

    for context, expected in ((7, [7, 7]), (make, [0, 1]), (lambda: next(numbers), [2, 3])):
        flowli = define_jobs([a], context=context)
        with pytest.raises(FlowliValidationError):
            await flowli.a.run(1)
        assert [await flowli.a.run(""), await flowli.a.run("")] == expected


def test_a_blocking_run_stays_in_its_thread():
    assert bound(handler=threading.current_thread)[0].run() is threading.current_thread()
    assert bound(handler=stripped)[0].run(" a") == "a"
    with pytest.raises(ZeroDivisionError):
        bound(handler=lambda: 1 / 0)[0].run()


async def test_defaults_are_merged_by_field():
    driver, a = Listing(), job("a", handler=echo, defaults=Defaults(3))
    flowli = define_jobs([a, ECHO], driver=driver, defaults=Defaults(2, Backoff("fixed", "1s")))
    for call, expected in (
        (flowli.echo.enqueue(), (2, 1000)),
        (flowli.a.schedule(CRON), (3, 1000)),
        (flowli.a.enqueue(max_attempts=4), (4, 1000)),
        (flowli.a.delay(1, backoff=Backoff("fixed", 5)), (3, 5)),
    ):
        await call
        assert (driver.last.max_attempts, driver.last.fields["backoff"]["delayMs"]) == expected


def test_pauses_before_retries():
    a, driver = bound()

    def pauses(backoff, attempts=(1, 2, 3)):
        a.enqueue(max_attempts=9999, backoff=backoff)
        records = [driver.last.changed(attemptsMade=made) for made in attempts]
        return [each.failed(0, JobError("", "")).scheduled_for for each in records]

    assert pauses(None) == [0, 0, 0]
    assert pauses(Backoff("fixed", 10)) == [10, 10, 10]
    assert pauses(Backoff("exponential", 10)) == [10, 20, 40]
    assert pauses(Backoff("exponential", 10, 25)) == [10, 20, 25]
    drawn = pauses(Backoff("exponential", 10, 1000, jitter=True), [5000] * 50)
    assert 500 <= min(drawn) < max(drawn) <= 1000


def test_delays():
    a, driver = bound()
    for delay, ms in {
        0.5: 0.5,
        "5ms": 5,
        "10m": 600_000,
        "1d": 864e5,
        timedelta(0, 2): 2000,
    }.items():
        assert a.delay(delay)[1:] == ("a", "queued", driver.last.created_at + ms, 0)
    for wrong in (
        -1,
        float("nan"),
        float("inf"),
        10**400,
        True,
        None,
        "10",
        "1.5s",
        "1m1s",
        "1s\n",
    ):
        with pytest.raises(FlowliError, match="such as '10m'"):
            a.delay(wrong)


def nested(depth):
    value = []
    for _ in range(depth):
        value = [value]
    return value


MISTAKES = {
    "DEFINITION": {
        "'x' is not a job": lambda: define_jobs({"x": echo}),
        "same name": lambda: define_jobs({"x": ECHO, "y": ECHO}),
        "reserved": lambda: define_jobs({"inspect": ECHO}),
        "a dict, a list": lambda: define_jobs(ECHO),
        "not one of the jobs": lambda: define_jobs([])[ECHO],
        "needs a name": lambda: job(echo),
        "1 to 255": lambda: job("n" * 256),
        "no option retries": lambda: bound(retries=3),
        "extra parameter 'b'": lambda: bound(handler=lambda a, b: 0),
        "generator": lambda: bound(handler=lambda: (yield)),
        "not a schema": lambda: bound(input=threading.Thread),
        "flo.jobs.Defaults": lambda: bound(defaults={}),
        "list of strings": lambda: bound(tags="mail"),
        "on_job_started must be a function": lambda: Hooks(on_job_started="log"),
        "of id, name, error": lambda: Hooks(on_job_failed=lambda _id, _name: 0),
        "max_attempts of 0": lambda: Defaults(0),
        "'fixed' or": lambda: Backoff("linear", 1),
        "delay_ms": lambda: Backoff("fixed", -1),
        "lease_ms of 999": lambda: create_runner(define_jobs([], driver=Listing()), lease_ms=999),
    },
    "STRATEGY": {r"echo.delay\(\) needs": lambda: define_jobs([ECHO]).sync.echo.delay(-1, echo)},
    "VALIDATION": {
        "expected int": lambda: bound(input=int)[0].delay("soon", ""),
        "at most 1000000": lambda: bound()[0].enqueue("x" * 1_000_000),
        "at most 500000": lambda: bound()[0].schedule(CRON, "x" * 500_000),
        "finite": lambda: bound()[0].enqueue(float("nan")),
        "200 levels": lambda: bound()[0].enqueue(nested(201)),
        "too deeply": lambda: bound()[0].enqueue(nested(5000)),
    },
    "SCHEDULING": {
        "five fields": lambda: bound(input=int)[0].schedule("@reboot", ""),
        "'due' is reserved": lambda: bound()[0].schedule(CRON, key="due"),
    },
    "DRIVER": {
        "runner needs": lambda: create_runner(define_jobs([])),
        "inspect needs": lambda: define_jobs([]).sync.inspect.get_job("1"),
        "expected flo_driver": lambda: define_jobs([], driver=FloClient("localhost:1")),
        "expected a FloClient": lambda: flo_driver("localhost:1"),
        "expected a redis.Redis": lambda: redis_driver(None),
        "0 to 15": lambda: flo_driver(FloClient("localhost:1"), 16),
        "blocking client": lambda: define_jobs(
            [ECHO], driver=flo_driver(FloClient("localhost:1"))
        ).sync.echo.enqueue(),
    },
}


@pytest.mark.parametrize(
    ("kind", "told"), [(kind, told) for kind in MISTAKES for told in MISTAKES[kind]]
)
def test_mistakes(kind, told):
    with pytest.raises(FlowliError, match=told) as caught:
        MISTAKES[kind][told]()
    assert caught.value.code == f"FLOWLI_{kind}_ERROR"
