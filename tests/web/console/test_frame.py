"""The pages about the cluster and the API, and what holds on every page."""

import asyncio
import json
import re
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import quote

import pytest
import redis.asyncio
import uvicorn
from playwright.async_api import Browser, Locator, expect
from starlette.applications import Starlette
from starlette.routing import Mount

from cluster.testing import EmbeddedCluster
from flo import FloClient
from flo.cli.cluster import calls as cluster_calls
from flo.web import create_app
from flo.wire.messages.member import DRAIN, SET, UNDRAIN, MembersChange
from tests.web.console.console import HOSTILE, ODD_NAME, Console, opened
from tests.web.console.shop import Shop
from tests.web.console.snippets import RUNNERS, run_text, snippet

pytestmark = pytest.mark.asyncio(loop_scope="module")

TABS_MAX = 40

# The snippets of all calls in their order, by language.
EVERY_SNIPPET = """async (main) => {
  const links = (label) => main.querySelectorAll(`nav[aria-label=${label}] a`);
  const follow = async (link) => {
    link.click();
    while (!link.ariaCurrent) await new Promise((resolve) => setTimeout(resolve));
  };
  const found = {};
  for (const call of links("Call")) {
    await follow(call);
    for (const language of links("Language")) {
      await follow(language);
      (found[language.text] ??= []).push(main.querySelector(".code pre").textContent);
    }
  }
  return found;
}"""


@asynccontextmanager
async def stopped(nodes: EmbeddedCluster, node: int) -> AsyncIterator[None]:
    await asyncio.to_thread(nodes.stop_node, node)
    try:
        yield
    finally:
        await asyncio.to_thread(nodes.start_node, node)
        await asyncio.to_thread(nodes.wait_ready, 120)


async def test_a_stopped_node_is_a_finding(console: Console, nodes: EmbeddedCluster) -> None:
    await console.open()
    await console.shows("Nothing is wrong")
    await expect(console.column("Nodes", "State")).to_have_text(["up"] * 3)
    await expect(console.column("Nodes", "Disk free")).to_have_text([re.compile(r"\d .iB")] * 3)
    async with stopped(nodes, 3):
        findings = console.main.get_by_role("list", name="Findings")
        await expect(findings).to_contain_text("Node 3 is unreachable")
        await expect(findings).to_contain_text("start it")
        await expect(console.column("Nodes", "State").last).to_contain_text("unreachable")
        await expect(console.column("Partitions", "Followers")).to_contain_text(
            ["3: unreachable"] * 4
        )
        await console.filter("Filter", "partition 2")
        await expect(console.column("Partitions", "Partition")).to_have_text(["2"])
        await expect(console.page.get_by_role("complementary")).to_contain_text("finding")


async def test_leadership_is_handed_over(browser: Browser) -> None:
    # Not the shared cluster, where the node would lead nothing for a minute.
    with EmbeddedCluster() as nodes:
        address = nodes.endpoints.split(",")[0]
        async with opened(browser, f"http://{address}/", "default") as console:
            await console.open()
            leads = console.column("Nodes", "Leads").first
            await expect(leads).to_have_text(re.compile("[1-4] of 4"))
            await console.button("Hand over").click()
            await console.submit()
            await console.tells("Node 1 leads no partition now")
            await expect(leads).to_have_text("0 of 4")
        async with nodes.client() as client:
            assert all(row["leader"] != 1 for row in (await client.cluster_status())["partitions"])


async def test_a_drained_node_and_a_copy_without_a_vote_are_shown(browser: Browser) -> None:
    with EmbeddedCluster() as nodes:
        address = nodes.endpoints.split(",")[0]
        async with opened(browser, f"http://{address}/", "default") as console:
            await console.open()
            await expect(console.button("Hand over")).to_have_count(1)
            async with nodes.client() as client:
                await cluster_calls.change(client, MembersChange(DRAIN, 1))
                await expect(console.column("Nodes", "State").first).to_have_text("up drained")
                await expect(console.column("Nodes", "Leads").first).to_have_text("0 of 4")
                await expect(console.button("Hand over")).to_have_count(0)
                await cluster_calls.change(client, MembersChange(UNDRAIN, 1))
                await cluster_calls.change(client, MembersChange(SET, replication=2))
            followers = console.column("Partitions", "Followers")
            await expect(followers).to_have_text([re.compile(r"^node \d: non-voting replica$")] * 4)
            await console.shows("Nothing is wrong")


async def test_a_node_that_does_not_answer_is_told_and_comes_back(
    console: Console, nodes: EmbeddedCluster, client: FloClient
) -> None:
    await client.stream.append("events", "before")
    await console.open("streams", "events", tab="live")
    await console.shows("following")
    banner = console.main.get_by_role("alert").filter(has_text="Retrying automatically")
    async with stopped(nodes, 1):
        await expect(banner).to_contain_text("The node is not responding")
        other = re.escape(nodes.endpoints.split(",")[1])
        await expect(console.link("node 2")).to_have_attribute("href", re.compile(f"{other}/#/str"))
        await client.stream.append("events", "meanwhile")
    await expect(banner).to_have_count(0)
    await expect(console.column("Records", "Payload")).to_have_text(["meanwhile"])
    console.excuse("net::ERR_|status of 50[34]")


async def test_a_client_is_found_and_ended(console: Console, address: str) -> None:
    name = "<b>reports</b>"
    async with redis.asyncio.from_url(f"redis://{address}", socket_timeout=60) as other:
        reader, writer = await asyncio.open_connection(*address.split(":"))
        try:
            writer.write(b"*3\r\n$6\r\nCLIENT\r\n$7\r\nSETNAME\r\n$14\r\n%s\r\n" % name.encode())
            assert await reader.readline() == b"+OK\r\n"
            await other.ping()
            await console.open("clients")
            await console.main.get_by_label("Protocol").select_option(label="Redis")
            await expect(console.column("Clients", "Protocol")).to_have_text(["Redis"] * 2)
            await console.filter("Name, library or address", "REPORTS")
            await expect(console.column("Clients", "Client")).to_have_text([name])
            number = await console.column("Clients", "Id").inner_text()
            await console.button(f"Close connection {number}").click()
            await console.confirm(number)
            await console.shows("No connection matches")
            assert await reader.read() == b""
        finally:
            writer.close()


@pytest.mark.parametrize(
    "value", [f"@{HOSTILE}\\n é😀!\nEND\n", "-\x00\t7\r%s\\\udcfe'"], ids=["text", "bytes"]
)
async def test_snippets_quote_whatever_is_typed(
    console: Console, client: FloClient, value: str
) -> None:
    key = HOSTILE + ODD_NAME
    await console.open("try", key=key, value=value)
    for language in RUNNERS:
        await run_text(await snippet(console, language), language)
        assert (await client.kv.get(key)).value == value.encode(errors="surrogateescape"), language
        await client.kv.delete(key)


async def test_each_snippet_makes_its_call(console: Console, client: FloClient) -> None:
    await console.open("try")
    await expect(console.link("Put")).to_be_visible()
    snippets = await console.main.evaluate(EVERY_SNIPPET)
    assert {name: len(texts) for name, texts in snippets.items()} == {
        **dict.fromkeys(("curl", "Python", "JavaScript"), 9),
        "redis-cli": 3,
    }
    async with Shop().served(client):
        for rounds, (language, texts) in enumerate(snippets.items(), start=1):
            blocks = [f"{{{text}}}" for text in texts] if language == "JavaScript" else texts
            printed = await run_text("\n".join(blocks), language)
            assert "hello" in printed, language
            assert await client.kv.get("greeting") is None
            if language != "redis-cli":
                assert ("ada" in printed, printed.count("signed up")) == (True, rounds), printed
                assert (await client.kv.get("visits")).counter == rounds
                assert (await client.queue.info("mail")).leased > 0
        results = [await client.runs.get(run.id).result() for run in await client.runs.list()]
        assert results == ["Hello, Ada"] * 3


async def test_a_call_is_copied_and_run(console: Console, client: FloClient) -> None:
    page = console.page
    await page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    await console.open("try")
    await console.main.get_by_label("Key").fill("typed")
    await console.button("Copy").click()
    await console.tells("Copied")
    url = f"{console.base}v1/kv/typed?namespace={console.namespace}"
    copied = await page.evaluate("navigator.clipboard.readText()")
    assert copied == f"curl -X PUT --data-raw hello '{url}'"
    await console.button("Run").click()
    await expect(console.main.get_by_role("region", name="Answer")).to_contain_text("200 OK")
    assert (await client.kv.get("typed")).value == b"hello"

    await expect(page).to_have_url(re.compile("key=typed"))
    await console.link("Delete").click()
    await (
        console.main.get_by_role("region", name="Delete a key")
        .get_by_role("button", name="Run")
        .click()
    )
    await console.confirm("typed")
    assert await client.kv.get("typed") is None


async def test_the_command_of_an_empty_list_fills_it(console: Console) -> None:
    for page, query, name in [
        ("queues", {}, "mail"),
        ("streams", {}, "events"),
        ("keys", {}, "greeting"),
        ("keys", {"database": "9"}, "greeting"),
    ]:
        await console.open(page, **query)
        await console.shows(f"No {page} yet")
        await run_text(await console.main.locator(".code pre").text_content(), "curl")
        await console.filter("begins with", name[0])
        await expect(console.page).to_have_url(re.compile("prefix="))
        await expect(console.link(name)).to_be_visible()


async def test_every_route_is_described(console: Console) -> None:
    document = await (await console.page.request.get(f"{console.base}openapi.json")).json()
    await console.page.goto(f"{console.base}docs")
    routes = console.main.locator("summary")
    await expect(routes).to_have_count(sum(map(len, document["paths"].values())))
    # Opens each; a fault in drawing one would be in the log.
    told = await routes.evaluate_all("""async (all) => {
      const told = [];
      for (const each of all) {
        each.click();
        await null; // Preact draws in a microtask.
        told.push(each.nextElementSibling.textContent);
      }
      return told;
    }""")
    assert all("200" in each for each in told), told
    await console.filter("Find a route", "dequeue")
    await expect(routes).to_have_count(1)
    await routes.click()
    await expect(console.column("Parameters", "Parameter")).to_contain_text(["queue", "visibility"])
    await console.shows("delivery_count: integer")


async def test_namespaces_are_chosen(console: Console, client: FloClient) -> None:
    await client.kv.put("here", "x")
    await client.with_namespace("shop & co").kv.put("there", "x")
    await console.open("keys", "here")
    chooser = console.page.get_by_role("combobox", name="Namespace")
    await chooser.select_option(label="shop & co")
    await expect(console.column("Keys", "Key")).to_have_text(["there"])
    await expect(console.page).to_have_url(re.compile(f"namespace={quote('shop & co')}$"))
    await chooser.select_option(label="Another…")
    await console.submit({"Name": "fresh"})
    await console.shows("No keys yet")
    await expect(chooser.locator("option:checked")).to_have_text("fresh")
    await console.page.go_back()
    await expect(chooser.locator("option:checked")).to_have_text("shop & co")


async def test_the_keyboard_is_enough_and_updates_leave_it_alone(
    console: Console, client: FloClient
) -> None:
    page, keyboard = console.page, console.page.keyboard

    async def tab_to(target: Locator, key: str = "Tab") -> None:
        await expect(target).to_be_visible()
        for _ in range(TABS_MAX):
            await keyboard.press(key)
            if await target.evaluate("(each) => each === document.activeElement"):
                await expect(target).to_have_css("outline-style", "solid")
                return
        pytest.fail(f"Tab does not lead to {target}")

    await client.queue.enqueue("mail", "first")
    await console.open()
    await page.reload()
    await tab_to(page.get_by_role("link", name="Queues"))
    await keyboard.press("Enter")
    search = console.main.get_by_role("searchbox")
    await tab_to(search)
    await keyboard.type("ma")
    await client.queue.enqueue("maps", "x")
    await expect(console.link("maps")).to_be_visible()
    await expect(search).to_be_focused()
    await expect(search).to_have_value("ma")
    await tab_to(console.link("mail"))
    await keyboard.press("Enter")

    await expect(console.button("Purge")).to_be_visible()
    await tab_to(console.button("Enqueue"))
    await keyboard.press("Enter")
    await expect(console.dialog.get_by_label("Message")).to_be_focused()
    await keyboard.type("by ")
    await client.queue.enqueue("mail", "second")
    await expect(page.locator("tbody tr")).to_have_count(2)
    await keyboard.type("keyboard")
    await tab_to(console.dialog.get_by_role("button", name="Enqueue"))
    await keyboard.press("Enter")
    await expect(console.button("Enqueue")).to_be_focused()
    assert (await client.queue.peek("mail", 3)).messages[2].payload == b"by keyboard"

    await tab_to(console.button("Purge"), "Shift+Tab")
    await keyboard.press("Enter")
    await expect(console.dialog).to_be_visible()
    await keyboard.press("Enter")
    await keyboard.press("Escape")
    await expect(console.button("Purge")).to_be_focused()
    assert (await client.queue.info("mail")).ready == 3
    await keyboard.press("Enter")
    await expect(console.dialog).to_be_visible()
    await keyboard.type("mail\n")
    await console.tells("Deleted 3 messages")


async def test_a_hidden_page_asks_nothing(browser: Browser, address: str, namespace: str) -> None:
    async with opened(browser, f"http://{address}/", namespace) as console:
        page = console.page
        await page.clock.install()
        await console.open("queues")
        await console.shows("No queues yet")
        await page.evaluate("""() => {
          Object.defineProperty(document, "hidden", { value: true, configurable: true });
          window.asked = 0;
          const send = fetch;
          window.fetch = (...all) => (asked++, send(...all));
        }""")
        await page.clock.run_for(20_000)
        assert await page.evaluate("asked") == 0
        await page.evaluate(
            "delete document.hidden, document.dispatchEvent(new Event('visibilitychange'))"
        )
        assert await page.evaluate("asked") > 0


async def test_it_works_under_a_prefix_in_another_program(
    browser: Browser, client: FloClient, nodes: EmbeddedCluster
) -> None:
    await client.with_namespace("mounted").queue.enqueue("mail", json.dumps({"to": "ada"}))
    app = Starlette(routes=[Mount("/admin/flo", create_app(client))])
    server = uvicorn.Server(uvicorn.Config(app, log_config=None, lifespan="off", ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listening:
        base = f"http://127.0.0.1:{listening.getsockname()[1]}/admin/flo/"
        serving = asyncio.create_task(server.serve([listening]))
        try:
            async with opened(browser, base, "mounted") as console:
                await console.open()
                await expect(console.rows("Nodes")).to_have_count(3)
                await expect(console.button("Hand over")).to_have_count(0)
                await console.open("clients")
                await console.shows("The client list is available only on a node")
                await console.open("queues", "mail")
                await console.shows('{"to": "ada"}')
                await console.open("try", call="dequeue")
                await console.shows(f"{base}v1/queues/mail/dequeue")
                await console.link("Python").click()
                ports = "|".join(map(re.escape, nodes.endpoints.split(",")))
                await expect(console.main).to_contain_text(re.compile(ports))
        finally:
            server.should_exit = True
            await serving
