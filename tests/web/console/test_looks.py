"""Every page with the data of a small shop: in light and dark, and on a telephone.

This also takes the pictures of the manual. They go into the directory that FLO_PICTURES names.
"""

import asyncio
import io
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import pytest_asyncio
from PIL import Image
from playwright.async_api import Browser, Route, expect

from cluster.testing import EmbeddedCluster
from flo import (
    DequeueOptions,
    FloClient,
    NackOptions,
    RunFailedError,
    StreamGroupReadOptions,
    WorkflowStartOptions,
)
from tests.docs.pages import ROOT
from tests.web.console.console import Console, opened
from tests.web.console.looks import CONTRAST_MIN, TOO_WIDE, WEAKEST
from tests.web.console.shop import ORDER, Shop

pytestmark = pytest.mark.asyncio(loop_scope="module")

LONG = "unbreakable" * 16
PICTURE_BYTES_MAX = 400_000
DARK = "rgb(15, 19, 23)"

UNNAMED = re.compile(r"- '?(button|link|textbox|searchbox|combobox|checkbox)\b(?! \")")


async def fill_shop(client: FloClient) -> str:
    """Returns the id of a failed run."""
    mails = [{"to": f"{name}@example.com", "template": "receipt"} for name in ("ada", "alan", "al")]
    await client.queue.enqueue_batch("mail", mails * 6)
    taken = (await client.queue.dequeue("mail", 5, DequeueOptions(visibility_ms="1h"))).messages
    await client.queue.nack("mail", [each.seq for each in taken[:3]], NackOptions(to_dlq=True))
    await client.stream.append_batch("orders", [{"order": n, "state": "paid"} for n in range(40)])
    await client.stream.group_read("orders", "billing", "web-1", StreamGroupReadOptions(count=3))
    for plan, seats in (("trial", 1), ("team", 12)):
        await client.kv.put("customer:42", {"name": "Ada Lovelace", "plan": plan, "seats": seats})
    async with Shop(refusal="the card has expired").served(client):
        await client.call("greet", "Ada")
        for number in range(1040, 1043):
            run = await client.start("checkout", {"id": number, "items": 2}, key=f"order-{number}")
            with pytest.raises(RunFailedError):
                await run.result()
        await client.workflow.create("order", ORDER)
        order = {"id": 1043, "items": 1, "customer": "Ada"}
        await client.workflow.start("order", order, WorkflowStartOptions(run_id="order-1043"))
        await client.workflow.signal("order-1043", "approved")
        await client.workflow.wait("order-1043")
    return run.id


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def failed_run(nodes: EmbeddedCluster) -> str:
    async with nodes.client("shop") as client:
        await client.queue.enqueue(LONG, LONG)
        await client.stream.append(LONG, LONG)
        await client.kv.put(LONG, LONG.encode() + b"\xff")
        await client.emit(LONG, LONG, key=LONG)
        return await fill_shop(client)


async def every_page(console: Console, run: str) -> AsyncIterator[None]:
    """Yields when a page has its data, and last with a dialog open."""
    for path, query, text in [
        ([], {}, "Dead letters in"),
        ([], {}, "Show the runs"),
        (["queues"], {}, LONG),
        (["queues", "mail"], {"tab": "dead"}, "Requeue"),
        (["streams"], {}, LONG),
        (["streams", "orders"], {}, "paid"),
        (["streams", "orders", "groups", "billing"], {}, "web-1"),
        (["keys"], {}, LONG),
        (["keys", "customer:42"], {}, "Versions"),
        (["keys", LONG], {}, "000010"),
        (["runs"], {}, run),
        (["runs", run], {}, "charge_card"),
        (["runs"], {"tab": "functions"}, "Europe/London"),
        (["workers"], {}, "No workers"),
        (["events"], {}, LONG),
        (["workflows"], {}, "order-1043"),
        (["workflows", "order"], {}, "kind: Workflow"),
        (["workflows", "order", "runs", "order-1043"], {}, "signal matched"),
        (["schedules"], {}, "Run now"),
        (["clients"], {}, "127.0.0.1"),
        (["access"], {}, "No API keys yet"),
        (["try"], {"key": LONG}, "curl -X PUT"),
        (["docs"], {"route": "post /v1/queues/{queue}/messages"}, "dedup"),
        (["queues", LONG], {}, "Deliveries"),
    ]:
        await console.open(*path, **query)
        await console.shows(text)
        yield
    await console.button("Purge").click()
    await expect(console.dialog).to_be_visible()
    yield


async def test_every_page_fits_a_telephone_and_is_legible_in_the_dark(
    browser: Browser, address: str, failed_run: str
) -> None:
    telephone = {"viewport": {"width": 360, "height": 740}, "color_scheme": "dark"}
    async with opened(browser, f"http://{address}/", "shop", **telephone) as console:
        async for _ in every_page(console, failed_run):
            assert await console.page.evaluate(TOO_WIDE) == [], console.page.url
            contrast, text = await console.page.evaluate(WEAKEST)
            assert contrast >= CONTRAST_MIN, text
        await expect(console.page.locator("body")).to_have_css("background-color", DARK)
        links = console.page.locator("aside nav a")
        heights = await links.evaluate_all("all => all.map((each) => each.offsetHeight)")
        assert len(set(heights)) == 1, "the name of a page is broken into two lines"


async def test_every_page_is_legible_and_its_controls_have_names(
    browser: Browser, address: str, failed_run: str
) -> None:
    async with opened(browser, f"http://{address}/", "shop") as console:
        async for _ in every_page(console, failed_run):
            contrast, text = await console.page.evaluate(WEAKEST)
            assert contrast >= CONTRAST_MIN, text
            outline = await console.page.locator("body").aria_snapshot()
            assert not UNNAMED.search(outline), outline

        await console.page.keyboard.press("Escape")
        body = console.page.locator("body")
        await expect(body).not_to_have_css("background-color", DARK)
        await console.page.get_by_role("button", name="Dark mode").click()
        await console.page.reload()
        await expect(body).to_have_css("background-color", DARK)


@asynccontextmanager
async def customers(client: FloClient) -> AsyncIterator[None]:
    """Requests for the charts."""

    async def visit() -> None:
        while not leaving.is_set():
            visits = (client.kv.incr(f"visits:{number}") for number in range(14))
            await asyncio.gather(*visits, asyncio.sleep(0.1))

    leaving = asyncio.Event()
    visiting = asyncio.create_task(visit())
    try:
        yield
    finally:
        leaving.set()
        await visiting


async def as_if_deployed(route: Route) -> None:
    """Keeps the directory of the checkout out of a picture's traceback."""
    answer = await route.fetch()
    body = (await answer.text()).replace(str(Path(__file__).parent), "/srv")
    await route.fulfill(response=answer, body=body)


def with_few_colors(picture: Image.Image) -> Image.Image:
    """The octree keeps the colors of small dots, and the commonest colors keep the backgrounds."""
    common = sorted(picture.getcolors(1 << 24), reverse=True)[:16]
    palette = picture.quantize(96, Image.Quantize.FASTOCTREE)
    palette.putpalette([each for _, color in common for each in color] + palette.getpalette())
    return picture.quantize(palette=palette, dither=Image.Dither.NONE)


async def test_the_pictures_of_the_documentation(
    browser: Browser, nodes: EmbeddedCluster, address: str, failed_run: str, tmp_path: Path
) -> None:
    folder = Path(os.environ.get("FLO_PICTURES") or tmp_path)
    sizes: dict[str, int] = {}
    desk = {"viewport": {"width": 1280, "height": 730}, "device_scale_factor": 1.5}
    async with opened(browser, f"http://{address}/", "shop", **desk) as console:
        page = console.page

        async def take(name: str) -> None:
            path = folder / f"console-{name}.png"
            picture = Image.open(io.BytesIO(await page.screenshot())).convert("RGB")
            with_few_colors(picture).save(path, optimize=True)
            sizes[path.name] = path.stat().st_size

        await console.open("queues", "mail", tab="dead")
        await console.shows("Requeue")
        await page.locator("summary").first.click()
        await console.shows('"template": "receipt"')
        await expect(console.figure("In")).to_contain_text("/s")
        await page.mouse.move(0, 0)
        await take("queue")

        await page.set_viewport_size({"width": 1280, "height": 980})
        await console.open("workflows", "order", "runs", "order-1043")
        await console.shows("signal matched")
        await take("workflow")
        await page.set_viewport_size(desk["viewport"])

        await console.open("runs", state="failed")
        for key in ("order-1041", "order-1042"):
            await console.rows("Runs").filter(has_text=key).get_by_role("checkbox").check()
        await page.mouse.move(0, 0)
        await take("runs")

        await page.emulate_media(color_scheme="dark")
        await page.set_viewport_size({"width": 1280, "height": 790})
        async with await page.route(f"**/v1/runs/{failed_run}/changes?*", as_if_deployed):
            await console.open("runs", failed_run)
            await console.shows('File "/srv/shop.py"')
            await take("run")
        await page.emulate_media(color_scheme="light")

        async with (
            nodes.client("shop") as shop,
            Shop().served(shop),
            nodes.client("visits") as client,
            customers(client),
        ):
            await page.set_viewport_size({"width": 1280, "height": 900})
            await console.open()
            await expect(page.locator(".chart dd").first).to_have_text(re.compile("[1-9]"))
            chart = console.main.get_by_role("region", name="Latency")
            await chart.get_by_role("img").press("Home")
            await expect(chart).to_contain_text(re.compile(r"at \d\d:"))
            await console.main.focus()
            await asyncio.to_thread(nodes.stop_node, 2)
            try:
                await console.shows("Node 2 is unreachable")
                await console.shows("checkout in namespace shop has")
                await page.evaluate("scrollTo(0, 0)")
                await take("overview")
            finally:
                await asyncio.to_thread(nodes.start_node, 2)
                await asyncio.to_thread(nodes.wait_ready, 120)
        await expect(console.main).not_to_contain_text("node_unreachable")

    manual = "".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    used = set(re.findall(r"images/(console-\w+\.png)", manual))
    assert sorted(sizes) == sorted(used)
    assert sum(sizes.values()) < PICTURE_BYTES_MAX
