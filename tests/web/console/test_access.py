"""The console of a cluster with keys."""

import re

import pytest
from playwright.async_api import Browser, expect

from flo import FloClient
from tests.access.kit import running
from tests.web.console.console import Console, opened
from tests.web.console.looks import looks_right
from tests.web.console.snippets import RUNNERS, run_text, snippet

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def created(console: Console, name: str, right: str, namespace: str = "") -> None:
    await console.fill({"Name$": name, "Namespace": namespace})
    await console.dialog.get_by_label("Permission").select_option(right)
    await console.dialog.get_by_role("button", name="Create").click()


async def shown_key(console: Console) -> str:
    key = await console.dialog.get_by_role("group", name="API key").locator("pre").inner_text()
    await console.page.keyboard.press("Escape")
    return key


async def sign_in(console: Console, key: str) -> None:
    await expect(console.main.get_by_label("API key")).to_be_focused()
    await console.main.get_by_label("API key").fill(key)
    await console.page.keyboard.press("Enter")


async def manage_keys(console: Console) -> tuple[str, str]:
    """Closes the cluster; returns an admin key, and one that reads "shop"."""
    await console.open("access")
    await console.shows("The cluster is open")
    await console.button("New API key").click()
    await expect(console.dialog).to_contain_text("needs a key, including this console")
    await created(console, "boss", "write")
    await expect(console.dialog).to_contain_text("create an admin key for all namespaces first")
    await looks_right(console, "create")
    await created(console, "boss", "admin")
    boss = await shown_key(console)
    await console.shows("Every client needs an API key")
    await console.button("New API key").click()
    await console.fill({"Expires": "90d"})
    await created(console, "report", "read", "shop")
    report = await shown_key(console)
    await expect(console.column("API keys", "Namespace")).to_have_text(["all", "shop"])
    await expect(console.column("API keys", "Expires")).to_contain_text(["never", "in "])
    await looks_right(console, "keys")
    await console.link("Audit").click()
    await expect(console.column("Audit", "What")).to_have_text(["report read", "boss admin"])
    await looks_right(console, "audit")
    return boss, report


async def test_keys_are_made_used_and_withdrawn(browser: Browser, tmp_path, monkeypatch) -> None:
    telephone = {"viewport": {"width": 360, "height": 740}, "color_scheme": "dark"}
    async with (
        running(tmp_path) as nodes,
        opened(browser, f"http://{nodes.endpoint()}/", "default", **telephone) as console,
    ):
        page = console.page
        boss, report = await manage_keys(console)
        assert boss not in await page.content()
        assert await page.evaluate("[sessionStorage['flo-key'], localStorage.length]") == [boss, 0]

        await page.get_by_role("button", name="Sign out").click()
        await sign_in(console, "flo_wrong")
        await console.shows("unknown, withdrawn or expired")
        await looks_right(console, "sign-in")
        await sign_in(console, report)
        await expect(page).to_have_url(re.compile("namespace=shop"))
        await console.shows("The key report has the permission read in shop")
        await console.open("keys", namespace="other")
        await console.shows("The namespace other is not permitted for this key")
        await console.link("Switch namespace").click()
        await console.button("New key").click()
        await console.fill({"Key": "a"})
        await console.dialog.get_by_role("button", name="Create").click()
        await expect(console.dialog).to_contain_text("needs the right write")
        console.namespace = "shop"
        for path, text in (("clients", "requires admin"), ("", "Partitions"), ("docs", "/v1/kv")):
            await console.open(path)
            await console.shows(text)

        async with FloClient(nodes.endpoint(), namespace="shop", key=boss) as client:
            await client.kv.put("greeting", "hello")
            monkeypatch.setenv("FLO_KEY", report)
            await console.open("try", call="get")
            for language in RUNNERS:
                assert "hello" in await run_text(await snippet(console, language), language)
            await client.stream.append("events", "before")
            await console.open("streams", "events", tab="live")
            await console.shows("following")
            await client.stream.append("events", "live")
            await expect(console.column("Records", "Payload")).to_have_text(["live"])

            await client.keys.remove("report")
            await console.shows("Sign in to Flo")
            await sign_in(console, boss)
            await console.shows("following")
            await console.open("access")
            await console.button("Revoke boss").click()
            await expect(console.dialog).to_contain_text("the last key that can manage keys")
            await console.confirm("boss")
            await console.tells("Revoked the key boss")
            await console.shows("Sign in to Flo")
        # No page has asked for what its key may not; only the new key was refused.
        assert sum("status of 403" in line for line in console.log) == 1
        console.excuse("status of 4(01|03|29)|net::ERR_")
