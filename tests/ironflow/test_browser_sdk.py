"""The unmodified @ironflow/browser in Chromium, on the page of `examples/live_poll`.

FLO_TEST_IRONFLOW_BROWSER names a file that has the SDK as one ES module. Without it these tests are
skipped, also in CI; `test_live_topics.py` sends the same requests.
"""

import asyncio
import os
import threading
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import pytest
from playwright.async_api import expect

from cluster import testing
from cluster.config.http import HttpConfig
from examples.live_poll import app as example
from tests.ironflow.cluster_kit import three  # noqa: F401
from tests.ironflow.conftest import TIMEOUT_S
from tests.ironflow.kit import Poller, call, done
from tests.support.browser import chromium
from tests.support.shop import working

SDK = os.environ.get("FLO_TEST_IRONFLOW_BROWSER")

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.skipif(not SDK, reason="needs FLO_TEST_IRONFLOW_BROWSER"),
    pytest.mark.parametrize("transport", ["websocket", "connectrpc"]),
]


@pytest.fixture(autouse=True)
def site(monkeypatch, tmp_path):
    """The origin of the example's page, which the nodes accept."""
    (tmp_path / "index.html").symlink_to(Path(example.__file__).with_name("index.html"))
    (tmp_path / "ironflow-browser.js").symlink_to(Path(SDK).resolve())
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path)
    with ThreadingHTTPServer((testing.HOST, 0), handler) as server:
        origin, configs = f"http://{testing.HOST}:{server.server_port}", testing._configs

        def with_origin(*arguments):
            http = HttpConfig(origins=[origin])
            return {n: replace(each, http=http) for n, each in configs(*arguments).items()}

        monkeypatch.setattr(testing, "_configs", with_origin)
        (thread := threading.Thread(target=server.serve_forever)).start()
        yield origin
        server.shutdown()
        thread.join()


@asynccontextmanager
async def opened(site, url, transport):
    async with chromium() as browser:
        page = await browser.new_page()
        await page.goto(f"{site}/?server={url}&transport={transport}")
        await shows(page, connection="connected")
        yield page


async def shows(page, **texts):
    for name, text in texts.items():
        await expect(page.locator(f"#{name}")).to_have_text(text, timeout=2000 * TIMEOUT_S)


def client_of(url):
    return httpx.Client(base_url=url, timeout=TIMEOUT_S, trust_env=False)


def with_sdk(page, code, *given):
    program = f"async (given) => ({code})((await import('@ironflow/browser')).ironflow, ...given)"
    return page.evaluate(program, list(given))


async def test_the_page_stays_current_through_a_restart_of_its_node(three, site, transport):  # noqa: F811
    nodes, urls = three
    async with (
        nodes.client(timeout_ms=1000 * TIMEOUT_S) as flo,
        working(flo, example.app),
        opened(site, urls[1], transport) as page,
    ):
        with client_of(urls[2]) as http:
            await page.click("[value=tea]")
            http.post("/api/v1/config/poll", json={"question": "Now?"}).raise_for_status()
            await shows(page, tea="1", coffee="0", question="Now?")

            await asyncio.to_thread(nodes.stop_node, 1)
            await asyncio.to_thread(nodes.wait_ready)
            await flo.emit("vote.cast", {"choice": "coffee"})
            http.post("/api/v1/config/poll", json={"question": "Later?"}).raise_for_status()
            await shows(page, coffee="0", question="Now?")

        await asyncio.to_thread(nodes.start_node, 1)
        await shows(page, tea="1", coffee="1", question="Later?", problem="")
        await page.click("[value=tea]")
        await shows(page, tea="2", connection="connected", problem="")
        listed = await with_sdk(page, "(sdk) => sdk.listProjections()")
        assert [(each["name"], each["status"]) for each in listed] == [("votes", "active")]


async def test_an_agents_large_result_and_an_injections_previous_output(three, site, transport):  # noqa: F811
    output, url = {"text": "x" * 20_000}, three[1][1]
    with client_of(url) as http:
        call(http, "RegisterFunction", id="f", triggers=[{"event": "f"}])
        worker = Poller(http, "f")
        async with opened(site, url, transport) as page:
            invoked = asyncio.create_task(with_sdk(page, "(sdk) => sdk.agents.invoke('f', {})"))
            job = await asyncio.to_thread(worker.job)
            worker.put(job, status="completed", output=output).raise_for_status()
            assert (await invoked)["output"] == output

            (run,) = call(http, "Trigger", event="f")["runIds"]
            sleep = {"step_id": f"{run}:z:0", "type": "sleep", "until": "2080-01-01T00:00:00Z"}
            steps = [done(job := worker.job(), "a", {"n": 1})]
            worker.put(job, status="yielded", steps=steps, **{"yield": sleep}).raise_for_status()
            await with_sdk(page, "(sdk, run) => sdk.pauseRun(run)", run)
            inject = "(sdk, run, step) => sdk.injectStepOutput(run, step, { n: 2 })"
            assert await with_sdk(page, inject, run, steps[0]["id"]) == {
                "stepId": steps[0]["id"],
                "previousOutput": {"n": 1},
            }
