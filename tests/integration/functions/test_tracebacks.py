"""The traceback that a failed run keeps."""

import asyncio

import pytest

from flo import Context
from flo.functions._runtime.user_code.tracebacks import (
    BYTES_MAX,
    after_step,
    format_error,
    format_step,
)
from tests.integration.functions.kit import error_of, seen


def look_up_template():
    password = "hunter" + "2"  # noqa: F841
    return {}["locale"]


def render():
    try:
        return look_up_template()
    except KeyError as error:
        raise OSError("no template") from error


async def traceback_of(node, client, app, function):
    node.serve(app)
    run = await client.start(function)
    await error_of(run)
    details = await run.details()
    assert "traceback" not in [note.kind for note in details.notes]
    assert "note" not in [entry.type for entry in await run.history()]
    return details.status.traceback


@pytest.mark.parametrize("where", ["job", "step", "earlier task", "saga"])
async def test_it_has_the_frames_and_causes_of_the_program(node, client, app, where):
    async def order(ctx: Context):
        if where == "saga":
            ctx.compensate(divmod, 1, 0)
        try:
            await ctx.step(render)
        finally:
            if where == "earlier task":
                await ctx.sleep(0.001)

    function = app.function(attempts=2, backoff=0.001)(render if where == "job" else order)
    text = await traceback_of(node, client, app, function)
    parts = ["in look_up_template", '{}["locale"]', "KeyError: 'locale'", "direct cause"]
    parts += ["OSError: no template"] + ["in order", "StepError"] * (where != "job")
    places = [text.index(each) for each in parts]
    assert places == sorted(places)
    assert "hunter2" not in text
    assert "_runtime" not in text


async def test_a_step_that_waits_for_its_next_attempt_shows_it(node, client, app):
    @app.function(backoff="1h")
    async def order(ctx: Context):
        await ctx.step(render)

    node.serve(app)
    details = await seen(await client.start(order), lambda it: it.status.state == "waiting")
    assert "in look_up_template" in details.status.traceback


async def test_a_timeout_shows_where_the_job_waited(node, client, app):
    @app.function(attempts=1, timeout=0.01)
    async def hang():
        await asyncio.Event().wait()

    assert "in hang\n    await asyncio.Event()" in await traceback_of(node, client, app, hang)


async def test_a_failure_without_an_exception_shows_no_older_one(node, client, app):
    attempts = []

    @app.function(attempts=2, backoff=0.001, timeout=0.5)
    async def order(ctx: Context):
        attempts.append(None)
        if len(attempts) == 1:
            render()
        await asyncio.Event().wait()

    assert await traceback_of(node, client, app, order) is None


def test_it_is_bounded_and_keeps_the_innermost_frames():
    def descend(depth):
        return descend(depth - 1) if depth else look_up_template()

    def raised(cause):
        try:
            try:
                descend(300)
            except KeyError as error:
                error.args = ("ü\ud800" * 100_000,)
                raise error from cause
        except KeyError as error:
            return error

    first = error = raised(None)
    for _ in range(20):
        error = ExceptionGroup("many", [raised(error), raised(error)])
    first.__cause__ = error
    for text in (format_error(error), after_step(format_step("\0" * 255, error), first)):
        assert len(text) <= BYTES_MAX
        assert "in look_up_template" in text.decode()
