"""Middleware, the lifespan and `current_run`, through `flo.testing`."""

import asyncio
import logging
import threading
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress

import pytest

import flo.sync
from flo import App, Context, NonRetryableError, RunFailedError, ValidationError, current_run
from flo.testing import record, run


def watched(seen):
    @contextmanager
    def watch(call):
        seen.append((call.kind, call.name, call.run.attempt))
        yield

    return App(middleware=[watch], edition=2)


@pytest.mark.parametrize("form", ["async", "def", "lambda"])
@pytest.mark.parametrize("kind", ["job", "step"])
def test_middleware_is_entered_in_the_thread_of_the_code(kind, form):
    local = threading.local()

    @contextmanager
    def mark(call):
        local.kind = call.kind
        yield
        del local.kind

    async def awaiting():
        return local.kind

    app = App(middleware=[mark], edition=2)
    code = {"async": awaiting, "def": lambda: local.kind, "lambda": lambda: awaiting()}[form]

    async def durable(ctx: Context):
        return await ctx.step(code)

    assert run(app.function(name="f")(code if kind == "job" else durable)) == kind


def test_each_attempt_of_a_step_or_compensation_is_one_call_and_a_replay_is_none():
    seen = []
    app = watched(seen)

    def book():
        return current_run().step

    def release(): ...

    def pay():
        raise OSError

    @app.function(attempts=2)
    def trip(ctx: flo.sync.Context):
        assert (ctx.step(book), current_run().step) == ("book", None)
        ctx.compensate(release)
        ctx.sleep("1d")
        ctx.step(pay)

    assert "OSError" in record(trip).error
    names = [("book", 1), ("pay", 1), ("pay", 2), ("release", 1)]
    assert seen == [("step", *each) for each in names]


def test_the_first_middleware_is_outermost_and_a_later_one_covers_earlier_functions():
    order = []

    def layer(name):
        @contextmanager
        def middleware(call):
            order.append(f"enter {name}")
            yield
            order.append(f"leave {name}")

        return middleware

    app = App(middleware=[layer("a")], edition=2)
    job = app.function(name="job")(lambda: order.append("code"))
    app.add_middleware(layer("b"))
    run(job)
    assert order == ["enter a", "enter b", "code", "leave b", "leave a"]


def test_middleware_may_replace_an_error_but_not_suppress_it():
    seen = []
    app = watched(seen)

    @contextmanager
    def give_up(call):
        try:
            yield
        except KeyError as error:
            if call.run.attempt == 2:
                raise NonRetryableError("enough") from error
            raise

    app.add_middleware(give_up)
    app.add_middleware(lambda call: suppress(KeyError))
    job = app.function(name="job", attempts=5)(lambda: {}["locale"])
    assert record(job).error == "NonRetryableError: enough"
    assert seen == [("job", "job", 1), ("job", "job", 2)]


def bare_generator(call):
    yield


@asynccontextmanager
async def async_manager(call):
    yield


@pytest.mark.parametrize("wrong", [3, bare_generator, async_manager, lambda: nullcontext()])
def test_what_cannot_be_a_middleware_is_refused(wrong):
    with pytest.raises(ValidationError, match=r"takes a flo\.Call and returns a context manager"):
        App(middleware=[wrong], edition=2)


@pytest.mark.parametrize("wrong", [3, async_manager, asyncio.Event().wait])
def test_what_cannot_be_a_lifespan_is_refused(wrong):
    with pytest.raises(ValidationError, match="without parameters"):
        App(lifespan=wrong, edition=2)


def test_a_middleware_or_lifespan_that_returns_no_context_manager_is_named():
    with pytest.raises(RunFailedError, match="has returned None: return a context manager"):
        run(App(middleware=[lambda call: None], edition=2).function(name="job")(lambda: 1))
    with pytest.raises(ValidationError, match="the lifespan has returned 3"):
        run(App(lifespan=lambda: 3, edition=2).function(name="job")(lambda: 1))


def test_a_blocking_lifespan_has_one_thread_outside_of_the_event_loop():
    threads = []

    @contextmanager
    def lifespan():
        threads.append(threading.current_thread())
        yield "pool"
        threads.append(threading.current_thread())

    job = App(lifespan=lifespan, edition=2).function(name="job")(lambda: current_run().state)
    assert (run(job, state="fake"), threads) == ("fake", [])
    assert run(job) == "pool"
    assert threads[0] is threads[1] is not threading.current_thread()


def test_there_is_no_run_or_state_outside_of_one():
    with pytest.raises(ValidationError, match="outside of a run"):
        current_run()
    with pytest.raises(RunFailedError, match="no lifespan is active"):
        run(App(edition=2).function(name="job")(lambda: current_run().state))


def test_the_logger_is_silent_in_replays(caplog):
    def work():
        current_run().logger.info("works %d%%", 50)

    @App(edition=2).function
    async def order(ctx: Context):
        log = current_run().logger
        try:
            log.info("begins")
            await ctx.step(work)
            log.info("sleeps")
            await ctx.sleep("1d")
            log.info("woke")
            await ctx.sleep("1d")
        finally:
            log.info("ends")
        return current_run().id

    with caplog.at_level(logging.INFO, "flo.worker.run"):
        run_id = run(order)
    lines = ["begins", "works 50%", "sleeps", "woke", "ends"]
    assert caplog.messages == [f"run {run_id}: {line}" for line in lines]
    second = caplog.records[1]
    assert (second.run_id, second.function, second.step) == (run_id, "order", "work")
