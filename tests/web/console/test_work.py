"""Finding failures and fixing them: the overview, lists of runs, workers and events."""

import asyncio
import re

import pytest
from playwright.async_api import Route, expect

from flo import App, Context, DequeueOptions, FloClient, NackOptions, NonRetryableError, current_run
from tests.support.waiting import TIMEOUT_S
from tests.web.console.console import HOSTILE, Console
from tests.web.console.looks import looks_right
from tests.web.console.shop import serving

pytestmark = pytest.mark.asyncio(loop_scope="module")


def mailer(refusals: list[str]) -> App:
    """Its function fails while there is a refusal."""
    app = App(edition=2)

    def connect() -> None:
        if refusals:
            raise NonRetryableError(refusals[0])

    @app.function(on="user.joined")
    async def mail(number: int) -> None:
        current_run().set_progress(1, 3, HOSTILE)
        connect()

    return app


async def have(client: FloClient, **wanted: int) -> None:
    """Waits until the only function has these runs, and no others."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            (function,) = await client.runs.functions()
            if {state: count for state, count in function.counts.items() if count} == wanted:
                return
            await asyncio.sleep(0.02)


async def test_from_a_finding_to_the_traceback_to_a_bulk_retry(
    console: Console, client: FloClient, namespace: str
) -> None:
    refusals = [HOSTILE]
    async with serving(client, mailer(refusals)):
        await asyncio.gather(*[client.start("mail", n, key=f"{HOSTILE}{n}") for n in range(60)])
        await have(client, failed=60)
        await console.open(namespace="default")
        finding = console.main.get_by_role("listitem").filter(has_text=f"namespace {namespace} ")
        await finding.get_by_role("link", name="Show the runs").click()
        await expect(console.column("Runs", "Error")).to_contain_text([HOSTILE] * 50)
        await expect(console.column("Runs", "Run").first).to_contain_text(f"key {HOSTILE}")
        await looks_right(console, "runs")

        await console.rows("Runs").first.get_by_role("link").click()
        traceback = console.main.get_by_role("group", name="Traceback")
        await expect(traceback).to_contain_text(re.compile(r"in mail.*in connect", re.DOTALL))
        await expect(traceback).to_contain_text(HOSTILE)
        await expect(console.main.get_by_role("progressbar")).to_have_accessible_name(
            f"1 of 3 · {HOSTILE}"
        )

        await console.link("failed runs of this function").click()
        await console.button("Retry all matching").click()
        await expect(console.dialog.get_by_role("button").last).to_have_text("Retry 60 runs")
        await looks_right(console, "retry")
        await client.start("mail", 60)
        await have(client, failed=61)
        refusals.clear()
        await console.submit()
        await console.tells("Retried 60 runs.")
        await have(client, completed=60, failed=1)
        await expect(console.rows("Runs")).to_have_count(1)


async def test_runs_are_filtered_selected_and_cancelled(
    console: Console, client: FloClient
) -> None:
    async with serving(client, mailer([])):
        pass
    labels = [{"zone": "eu", "gpu": True}, {"zone": "eu"}, None, None]
    runs = [await client.start("mail", n, key=f"k{n}", labels=it) for n, it in enumerate(labels)]
    listed = console.column("Runs", "Run")
    await console.open("runs")
    await console.filter("Exact key", "k2")
    await expect(listed).to_have_text([re.compile(runs[2].id)])
    await console.filter("Exact key", "")
    await console.filter("Label", "zone")
    await console.shows("Enter labels as name=value")
    await expect(console.button("Cancel all matching")).to_have_count(0)
    await console.filter("Label", "zone=eu, gpu=true")
    await expect(listed).to_have_text([re.compile(runs[0].id)])
    await console.main.get_by_label("Started").select_option(label="Period…")
    await console.submit({"Until": "2020-01-01T00:00"})
    await console.shows("No run matches")
    await console.main.get_by_label("Started").select_option(label="Last hour")
    await console.page.reload()
    await expect(listed).to_have_text([re.compile(runs[0].id)])

    await console.filter("Label", "zone=eu")
    await expect(listed).to_have_count(2)
    await console.button("Cancel all matching").click()
    await console.fill({"Reason": "by mistake"})
    await console.confirm(console.namespace)
    await console.tells("Cancelled 2 runs.")
    assert (await runs[1].details()).error == "by mistake"

    await console.open("runs")
    await expect(listed).to_have_count(4)
    for run in runs[1:3]:
        await console.main.get_by_label(f"Select {run.id}").check()
    await console.button("Cancel selected").click()
    await expect(console.dialog).to_contain_text("skips 1 of the 2")
    await console.confirm("mail")
    await expect(console.column("Runs", "State").filter(has_text="cancelled")).to_have_count(3)
    await console.main.get_by_label("Select this page").check()
    await console.button("Retry selected").click()
    await console.submit()
    await console.tells("Retried 3 runs.")
    await have(client, ready=4)


async def test_a_bulk_action_shows_its_progress_and_can_be_stopped(
    console: Console, client: FloClient
) -> None:
    async with serving(client, mailer([])):
        pass
    await asyncio.gather(*[client.start("mail", number) for number in range(6)])
    turns = asyncio.Semaphore(1)

    async def in_pages_of_two(route: Route) -> None:
        if "dry_run" not in route.request.url:
            await turns.acquire()
        await route.continue_(url=f"{route.request.url}&limit=2")

    async with await console.page.route("**/v1/runs/cancel?*", in_pages_of_two):
        await console.open("runs", function="mail")
        await console.button("Cancel all matching").click()
        await console.fill({"Type": "mail"})
        await console.dialog.get_by_role("button", name="Cancel 6 runs").click()
        await expect(console.dialog).to_contain_text("Cancelled 2 of 6")
        await console.dialog.get_by_role("button", name="Close").click()
        await expect(console.dialog).to_have_count(0)
        turns.release()
        await console.tells("Stopped. Cancelled 4 runs.")
    await have(client, cancelled=4, ready=2)


def shipping(address: str) -> App:
    app = App(edition=2)

    async def label(address: str) -> str:
        return address

    @app.function
    async def ship(ctx: Context) -> str:
        printed = await ctx.step(label, address)
        await ctx.receive("packed")
        return printed

    return app


async def test_the_overview_leads_to_a_blocked_run_and_to_dead_letters(
    console: Console, client: FloClient
) -> None:
    async with serving(client, shipping("old")):
        run = await client.start("ship")
        await have(client, waiting=1)
    await client.queue.enqueue(HOSTILE, "x")
    (taken,) = (await client.queue.dequeue(HOSTILE, 1, DequeueOptions(visibility_ms="1h"))).messages
    await client.queue.nack(HOSTILE, [taken.seq], NackOptions(to_dlq=True))
    async with serving(client, shipping("new")):
        await run.send("packed")
        await console.open()
        totals = console.main.get_by_role("navigation", name="Totals").get_by_role("link")
        await expect(totals).to_have_text(
            ["Ready 0", "Running 0", "Failed 0", "Blocked 1", "Workers 1", "Dead letters 1"]
        )
        await looks_right(console, "overview")
        await console.rows("Dead letters").get_by_role("link", name=HOSTILE).click()
        await console.shows("Requeue")
        await console.open()
        await console.column("Functions", "Blocked").get_by_role("link").click()
        await expect(console.column("Runs", "Error")).to_contain_text("with other arguments")
        await console.link(run.id).click()
        await expect(console.button("Accept all arguments")).to_be_visible()
        await console.button("Accept step 0").click()
        await console.submit({"Reason": "only the format has changed"})
        assert await run.result() == "old"
    mismatch = console.main.get_by_role("listitem").filter(has_text="mismatch").first
    await expect(mismatch).to_contain_text("accepted")
    await expect(console.button("Accept step 0")).to_have_count(0)


async def test_many_findings_of_one_code_are_shown_on_request(
    console: Console, client: FloClient, namespace: str
) -> None:
    for queue in "abcd":
        await client.queue.enqueue(queue, "x")
        (taken,) = (await client.queue.dequeue(queue, 1)).messages
        await client.queue.nack(queue, [taken.seq], NackOptions(to_dlq=True))
    await console.open()
    findings = console.main.get_by_role("listitem").filter(has_text="queue_dead_letters")
    await expect(findings).to_have_count(2)
    await console.main.get_by_role("button", name="more advisory finding").click()
    await expect(findings.filter(has_text=f"namespace {namespace} ")).to_have_count(4)


@pytest.mark.nightly
async def test_findings_lead_to_a_full_queue_and_to_a_retried_step(
    console: Console, client: FloClient, namespace: str
) -> None:
    app = App(edition=2)

    async def refund() -> None:
        raise ConnectionError("the bank is down")

    @app.function(attempts=1)
    async def saga(ctx: Context) -> None:
        ctx.compensate(refund)
        raise ValueError("sold out")

    @app.function(backoff=("1h", "1h"))
    async def retried(ctx: Context) -> None:
        await ctx.step(refund)

    await client.queue.set_limits("mail", max_messages=1)
    await client.queue.enqueue("mail", "x")
    async with serving(client, app):
        await client.start(saga)
        run = await client.start(retried)
        for link, text in (("Show the queue", "mail"), ("Show the run", "sold out")):
            await console.open()
            own = console.main.get_by_role("listitem").filter(has_text=f"namespace {namespace} ")
            await own.get_by_role("link", name=link, exact=True).click()
            await expect(console.main).to_contain_text(text)
        await console.open("runs", run.id)
        await expect(console.main).to_contain_text("An attempt has failed")
        await expect(console.main).to_contain_text("ConnectionError: the bank is down")


async def test_workers_and_events_lead_to_their_runs(console: Console, client: FloClient) -> None:
    await console.open("workers")
    await console.shows("No workers")
    await console.open("events")
    await console.shows("No events yet")
    async with serving(client, mailer([]), HOSTILE):
        await client.emit("user.left", HOSTILE, key=HOSTILE)
        await console.button("Emit an event").click()
        await console.submit({"Name": "user.joined", "Data": "7"})
        await expect(console.column("Events", "Event")).to_contain_text(["user.joined", HOSTILE])
        await console.filter("Name", "joi")
        await expect(console.column("Events", "Data")).to_have_text(["7"])
        await console.link("mail").click()
        await expect(console.figure("State")).to_have_text("completed")

        await console.open("workers")
        await expect(console.column("Workers", "Worker")).to_contain_text([HOSTILE])
        await console.link("mail").click()
        await expect(console.column("Runs", "State")).to_have_text(["completed"])
