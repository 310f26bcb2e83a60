"""A run's page: its history, earlier moments, and the editing of a step."""

import pytest
from playwright.async_api import expect

from flo import FloClient, RunFailedError
from flo.wire.messages.run import (
    FunctionDefine,
    NewStep,
    RunTaskPoll,
    RunTaskReport,
    ServedFunction,
)
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import ITEMS_MAX, STEPS_MAX, NextRunAction, StepKind, StepStatus
from tests.web.console.console import HOSTILE, Console
from tests.web.console.looks import looks_right
from tests.web.console.shop import Shop

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_step_is_edited_and_the_past_shows_what_it_was(
    console: Console, client: FloClient
) -> None:
    async with Shop(refusal=HOSTILE).served(client):
        run = await client.start("checkout", {"id": 7, "items": 2})
        with pytest.raises(RunFailedError):
            await run.result()
        await console.open("runs", run.id)
        step = console.main.get_by_role("listitem").last
        await step.click()
        await console.button("Edit the output").click()
        await expect(console.dialog.locator("pre")).to_contain_text(HOSTILE)
        await console.fill({"New output": "paid", "Reason": HOSTILE})
        await console.dialog.get_by_role("button").last.click()
        await expect(console.dialog).to_contain_text("is not valid JSON")
        console.excuse("status of 400")
        await looks_right(console, "edit")
        await console.submit({"New output": '"paid by  phone"'})
        await expect(step).to_contain_text("edited")
        await console.button("Run again").click()
        await console.submit()
        assert await run.result() == "paid by  phone"

    await console.link("Milestones").click()
    await expect(console.column("History", "Type")).to_have_text(
        [
            *("run.created", "run.started", "step.failed", "run.failed"),
            *("step.patched", "run.retried", "run.completed"),
        ]
    )
    edit = console.rows("History").nth(4)
    await expect(edit).to_contain_text(f"The step 'charge_card' was patched: {HOSTILE}")
    await expect(edit.locator("dd").first).to_contain_text(f"NonRetryableError: {HOSTILE}")

    await console.rows("History").nth(3).get_by_role("link").click()
    await console.shows("This is the run as it was at")
    await expect(console.figure("State")).to_have_text("failed")
    await expect(step.get_by_role("group", name="Error")).to_contain_text(HOSTILE)
    await expect(console.button("Edit the output")).to_have_count(0)
    await expect(console.button("Run again")).to_have_count(0)
    await looks_right(console, "past")
    await console.button("Later").click()
    await expect(step.get_by_role("group", name="Result")).to_contain_text("paid by")
    await console.button("Back to the present").click()
    await expect(console.figure("State")).to_have_text("completed")


async def longest_run(client: FloClient) -> str:
    gateway = client.runs._gateway
    await gateway.write(FunctionDefine(gateway.namespace, home := gateway.home(b"f"), b"f"), home)
    run = await client.start("f")
    (task,) = (
        await gateway.write(
            RunTaskPoll(gateway.namespace, home, (ServedFunction(b"f"),), b"w"), home
        )
    ).tasks
    for number, first in enumerate(range(0, STEPS_MAX, ITEMS_MAX), 1):
        names = [b"item %d" % each for each in range(first, first + ITEMS_MAX)]
        steps = [NewStep(it, it, StepKind.STEP.value, StepStatus.DONE.value, b"1") for it in names]
        then = NextRunAction.GO_ON if first + ITEMS_MAX < STEPS_MAX else NextRunAction.COMPLETE
        report = RunTaskReport(gateway.namespace, task.run, task.task, number, b"w", then.value)
        await gateway.write(report._replace(steps=tuple(steps)), slot_of_id(task.run))
    return run.id


@pytest.mark.nightly
async def test_the_longest_run_is_shown_in_pages(console: Console, client: FloClient) -> None:
    await console.open("runs", await longest_run(client))
    await expect(console.rows("History")).to_have_count(50)
    history = console.main.get_by_role("region", name="History")
    await history.get_by_role("button", name="Next").click()
    await expect(console.rows("History").first).to_contain_text("The step 'item 24' began")
    await console.link("Milestones").click()
    await expect(console.rows("History")).to_have_count(3)
