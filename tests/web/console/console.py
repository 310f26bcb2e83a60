"""The console in one tab of a browser, as the tests use it."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import quote

from playwright.async_api import Browser, Locator, Page, expect

PATIENCE_MS = 60_000
HOSTILE = "<img src=x onerror=alert(1)><b>\"'&amp;`$(x)"
"""Text that would leave its marks if anything took it for HTML or for a command."""
ODD_NAME = "a/../b %41#?+&=é\udcff"
"""Every character that an address treats specially, and a byte that is no UTF-8."""
ODD_NAME_SHOWN = r"a/../b %41#?+&=é\xff"

expect.set_options(timeout=PATIENCE_MS)


class Console:
    """`log` has all that the browser has logged, thrown, or shown in a box of its own."""

    def __init__(self, page: Page, base: str, namespace: str) -> None:
        self.page, self.base, self.namespace = page, base, namespace
        self.log: list[str] = []
        self.dialog = page.get_by_role("dialog")
        self.main = page.get_by_role("main")
        page.on("console", lambda line: self.log.append(f"{line.text} ({line.location['url']})"))
        page.on("pageerror", lambda error: self.log.append(error.stack or error.message))
        page.on("dialog", lambda box: self.log.append(f"{box.type}: {box.message}"))

    async def open(self, *path: str, **query: str) -> None:
        def escaped(text: str) -> str:
            return quote(text, safe="", errors="surrogateescape")

        pairs = {"namespace": self.namespace, **query}.items()
        search = "&".join(f"{name}={escaped(value)}" for name, value in pairs)
        await self.page.goto(f"{self.base}#/{'/'.join(map(escaped, path))}?{search}")

    def button(self, name: str) -> Locator:
        return self.main.get_by_role("button", name=name, exact=True)

    def link(self, name: str) -> Locator:
        return self.main.get_by_role("link", name=name, exact=True)

    def rows(self, table: str) -> Locator:
        return self.main.get_by_role("table", name=table, exact=True).locator("tbody tr")

    def column(self, table: str, title: str) -> Locator:
        return self.rows(table).locator(f"td[data-title='{title}']")

    def figure(self, title: str) -> Locator:
        return self.main.locator(f".figures dt:text-is('{title}') + dd")

    async def shows(self, text: str) -> None:
        await expect(self.main).to_contain_text(text)

    async def tells(self, text: str) -> None:
        await expect(self.page.get_by_role("status")).to_contain_text(text)

    async def filter(self, label: str, text: str) -> None:
        await self.main.get_by_role("searchbox", name=label).fill(text)

    async def fill(self, fields: dict[str, str]) -> None:
        for label, text in fields.items():
            await self.dialog.get_by_label(re.compile(f"^{label}")).fill(text)

    async def submit(self, fields: dict[str, str] | None = None) -> None:
        """Fills the open dialog, and waits until its action is done."""
        await self.fill(fields or {})
        await self.dialog.get_by_role("button").last.click()
        await expect(self.dialog).to_have_count(0)

    async def confirm(self, name: str) -> None:
        """Does what the open dialog destroys, which it must not do without the name."""
        guard = self.dialog.get_by_label(re.compile("to confirm"))
        await guard.fill(f"{name}x")
        await expect(self.dialog.get_by_role("button").last).to_be_disabled()
        await guard.fill(name)
        await self.submit()

    def excuse(self, pattern: str) -> None:
        """Takes lines out of the log that a fault of the test's making must have caused."""
        rest = [line for line in self.log if not re.search(pattern, line)]
        assert len(rest) < len(self.log), f"nothing like {pattern} in {self.log}"
        self.log[:] = rest


@asynccontextmanager
async def opened(browser: Browser, base: str, namespace: str, **options) -> AsyncIterator[Console]:
    """A tab with an empty profile. Its log must be empty at the end."""
    async with await browser.new_context(**options) as context:
        context.set_default_timeout(PATIENCE_MS)
        console = Console(await context.new_page(), base, namespace)
        try:
            yield console
        except Exception as error:
            error.add_note(f"the browser's log: {console.log}")
            raise
        assert console.log == []
