"""The timeline of a run says what has happened."""

import asyncio
import re

import pytest
from playwright.async_api import Locator, expect

from flo import App, Context, FloClient, NonRetryableError, RunFailedError
from tests.web.console.console import Console
from tests.web.console.looks import looks_right
from tests.web.console.shop import serving

pytestmark = pytest.mark.asyncio(loop_scope="module")


def booking() -> App:
    app, tries = App(edition=2), []

    async def reserve() -> None:
        await asyncio.sleep(0.05)

    async def confirm() -> None:
        await asyncio.sleep(0.05)

    async def release() -> None: ...

    async def charge(is_refused: bool) -> None:
        tries.append(is_refused)
        if len(tries) == 1:
            raise ConnectionError("the bank is away")
        if is_refused:
            raise NonRetryableError("no card")

    @app.function
    async def book(ctx: Context, is_refused: bool) -> None:
        await ctx.step(reserve)
        ctx.compensate(release)
        await ctx.step(confirm)
        await ctx.receive("upgrade", timeout="1ms", default=None)
        await ctx.options(backoff="400ms").step(charge, is_refused)

    return app


async def edges(bar: Locator) -> tuple[float, float]:
    box = await bar.bounding_box()
    return box["x"], box["x"] + box["width"]


async def test_backoffs_and_compensations_are_shown_as_what_they_are(
    console: Console, client: FloClient
) -> None:
    async with serving(client, booking()):
        await (paid := await client.start("book", False)).result()
        with pytest.raises(RunFailedError):
            await (refused := await client.start("book", True)).result()
    steps = console.main.get_by_role("listitem")
    first = ["reserve.*done", "release compensation.*registered", "confirm.*done", "timed out"]

    await console.open("runs", paid.id)
    told = [*first, r"charge attempt.*failed.*backoff \d", "charge.*done"]
    await expect(steps).to_have_text(list(map(re.compile, told)))
    await console.shows("The compensation 'release' was registered")
    dot = await edges(steps.nth(4).locator(".track .critical"))
    backoff = await edges(steps.nth(4).locator(".track .backoff"))
    assert backoff[0] == dot[0] < dot[1] == pytest.approx(dot[0] + 6, abs=0.1)
    assert backoff[1] > dot[1]
    reserve, confirm = [await edges(steps.nth(at).locator(".track .good")) for at in (0, 2)]
    assert reserve[1] < confirm[1]
    await looks_right(console, "timeline")

    await console.open("runs", refused.id)
    told = [*first, "charge.*failed", "rollback.*began", "release compensation.*done", "ended"]
    await expect(steps).to_have_text(list(map(re.compile, told)))


@pytest.mark.nightly
async def test_a_rollback_is_stopped_and_continued(console: Console, client: FloClient) -> None:
    app, fixed = App(edition=2), asyncio.Event()

    async def refund() -> None:
        if not fixed.is_set():
            raise ConnectionError("the bank is down")

    @app.function(name="pay", backoff=("1h", "1h"))
    async def pay(ctx: Context) -> None:
        ctx.compensate(refund)
        raise NonRetryableError("sold out")

    dialog = console.page.get_by_role("dialog")
    async with serving(client, app):
        run = await client.start(pay)
        await console.open("runs", run.id)
        await console.main.get_by_role("button", name="Stop the rollback").click()
        await dialog.get_by_role("textbox").fill("pay")
        await dialog.get_by_role("button", name="Stop the rollback").click()
        await console.shows("The rollback is unfinished")
        await looks_right(console, "rollback")
        fixed.set()
        await console.main.get_by_role("button", name="Continue the rollback").click()
        await console.shows("rollback finished")
    await console.open("runs", state="cancelled")
    await console.main.get_by_role("button", name="Retry all matching").click()
    await expect(dialog.get_by_role("group", name="Rolled-back runs")).to_have_text(run.id)
