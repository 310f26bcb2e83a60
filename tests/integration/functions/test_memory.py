"""A failure keeps none of the code's local values alive, also without the cycle collector."""

import asyncio
import gc
import logging
import weakref

import pytest

import flo.sync
from flo import App, Context
from tests.integration.functions.kit import error_of
from tests.support.waiting import until

alive = weakref.WeakSet()


class Large:
    pass


def job() -> None:
    alive.add(large := Large())
    raise ValueError(type(large))


async def async_job() -> None:
    job()


def chained() -> None:
    try:
        job()
    except ValueError as error:
        raise RuntimeError("again") from error


async def timed_out() -> None:
    alive.add(large := Large())
    await asyncio.Event().wait()
    del large


async def durable(ctx: Context) -> None:
    job()


async def step(ctx: Context) -> None:
    await ctx.step(job)


async def async_step(ctx: Context) -> None:
    await ctx.step(async_job)


def blocking(ctx: flo.sync.Context) -> None:
    job()


def blocking_step(ctx: flo.sync.Context) -> None:
    alive.add(large := Large())
    ctx.step(job)
    del large


@pytest.fixture
def without_collector(caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")  # pytest keeps each record's traceback.
    alive.clear()
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("without_collector")
@pytest.mark.parametrize(
    "code", [job, async_job, chained, timed_out, durable, step, async_step, blocking, blocking_step]
)
async def test_a_failed_run_frees_its_memory(node, client, code):
    app = App(edition=2)
    function = app.function(attempts=1, timeout=0.1 if code is timed_out else 60)(code)
    node.serve(app)
    assert "Error" in await error_of(await client.start(function))
    await until(lambda: not alive)
