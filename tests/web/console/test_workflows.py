"""The pages of workflows, schedules and functions."""

import asyncio
import json
import re

import pytest
from playwright.async_api import expect

from flo import App, Context, FloClient
from tests.web.console.console import HOSTILE, Console

pytestmark = pytest.mark.asyncio(loop_scope="module")

# The pairs of boxes and labels that overlap, and the texts that are wider than their boxes.
CROWDED = """(svg) => {
  const all = [...svg.querySelectorAll("rect")].map((each) => each.getBBox());
  const meet = (a, b) =>
    a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;
  const isWider = (text) => text.getBBox().width > text.parentNode.children[1].getBBox().width;
  return all.flatMap((a, at) => all.slice(0, at).filter((b) => meet(a, b))).length
    + [...svg.querySelectorAll("text")].filter(isWider).length;
}"""


def definition(**more: object) -> str:
    def waiting(signal, **transitions):
        return {"waitForSignal": {"type": signal}, "transitions": transitions}

    steps = {
        HOSTILE: waiting("checked", success="__proto__", again=HOSTILE, no="flo.Failed"),
        "__proto__": waiting("approved", success="flo.Completed", no="start", later="7"),
        "7": {"sleep": "1h", "transitions": {"success": HOSTILE}},
    }
    start = {"sleep": 1, "transitions": {"success": HOSTILE, "failure": "flo.Failed"}}
    head = {"kind": "Workflow", "name": "review", "version": "1"}
    return json.dumps({**head, "start": start, "steps": steps, **more}, indent=1)


async def test_a_workflow_is_deployed_drawn_and_run(console: Console, client: FloClient) -> None:
    await console.open("workflows")
    await console.shows("No workflows yet")
    await console.button("Deploy a workflow").click()
    await console.submit({"Name": "review", "Definition": definition()})
    picture = console.main.get_by_role("group", name="Diagram").locator("svg")
    await expect(picture.locator(".box")).to_have_count(6)
    await expect(picture.locator(".arrow")).to_have_count(8)
    await expect(picture).to_contain_text(HOSTILE)
    assert await picture.evaluate(CROWDED) == 0
    await expect(console.main.locator("pre.source")).to_have_text(definition())

    await console.button("Start a run").click()
    await console.submit({"Input": '{"paper": "needle"}'})
    # The run keeps its picture when the definition changes under the same version.
    await client.workflow.create("review", definition(steps={}, start={"sleep": "1h"}))
    await console.page.reload()
    for signal in ("checked", "approved"):
        await expect(console.figure("Waits for the signal")).to_have_text(signal)
        await console.button("Send a signal").click()
        await console.submit()
    await expect(console.figure("Status")).to_have_text("completed")
    await expect(picture).to_have_attribute(
        "aria-label", f"Path: start, {HOSTILE}, __proto__, flo.Completed"
    )
    await expect(picture.locator(".arrow.taken")).to_have_count(3)
    await expect(picture.locator(".present")).to_have_attribute("data-name", "flo.Completed")
    await expect(console.column("History", "Event").last).to_have_text("workflow completed")

    other = await client.workflow.start("review")
    await console.main.get_by_role("link", name="review").click()
    await expect(console.rows("Runs")).to_have_count(2)
    await console.filter("Id, step", "NEEDLE")
    await expect(console.column("Runs", "Status")).to_have_text(["completed"])
    await console.open("workflows", "review", status="waiting")
    await expect(console.column("Runs", "Run")).to_have_text([other])
    await console.button("Disable").click()
    await expect(console.figure("State")).to_have_text("disabled")
    await console.link(other).click()
    await console.button("Cancel").click()
    await console.confirm("review")
    await expect(console.figure("Status")).to_have_text("cancelled")


async def test_functions_show_their_triggers_and_schedules(
    console: Console, client: FloClient
) -> None:
    app = App(edition=2)

    @app.function(every="0 0 29 2 *", timezone="Asia/Tokyo", on="audit", concurrency=3)
    async def report(ctx: Context) -> object:
        return await ctx.wait_for("closed", match={"book": 7})

    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    try:
        await console.open("runs", tab="functions")
        causes = re.compile(r"event audit.*0 0 29 2 \* Asia/Tokyo.*next in", re.DOTALL)
        await expect(console.column("Functions", "Triggers")).to_have_text([causes])
        await expect(console.column("Functions", "Limits")).to_have_text(["3 at once"])
        await console.open("schedules")
        await console.button("Pause").click()
        await expect(console.column("Schedules", "Next time")).to_have_text(["paused"])
        await console.button("Run now").click()
        await console.shows("The run waits for the event 'closed' with book=7")
        await console.button("Emit the event").click()
        await console.submit({"Data": '{"book": 7}'})
        await expect(console.figure("State")).to_have_text("completed")
        await console.open("runs", function="@schedule/report")
        await console.rows("Runs").get_by_role("link").click()
        await console.link("This internal run is the timer of a schedule").click()
        await console.button("Resume").click()
        await console.tells("Resumed the schedule")
    finally:
        worker.stop()
        await working


async def test_a_named_schedule_leads_to_its_tagged_runs(
    console: Console, client: FloClient
) -> None:
    await client.action.register("report")
    await client.start("report")
    for name in ("acme", "zeta"):
        await client.schedules.set("report", name, every="0 0 29 2 *", tags=[f"tenant={name}"])
    await console.open("schedules", filter="ZETA")
    await expect(console.column("Schedules", "Function")).to_have_text(
        [re.compile(r"report\s*zeta")]
    )
    await console.button("Pause").click()
    await expect(console.column("Schedules", "Next time")).to_have_text(["paused"])
    await console.button("Run now").click()
    await console.link("tenant=zeta").click()
    await expect(console.column("Runs", "Tags")).to_have_text(["tenant=zeta"])
