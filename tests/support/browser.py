"""A real browser: the system's Chromium, driven by Playwright."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from playwright.async_api import Browser, async_playwright

from tests.support.prerequisites import require_program

PROGRAMS = ("chromium", "chromium-browser")
START_MS_MAX = 120_000
# Without these, Chromium calls its makers' servers at every start.
OFF_THE_NETWORK = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
)


@asynccontextmanager
async def chromium(*flags: str) -> AsyncIterator[Browser]:
    """Run a headless Chromium with an empty profile, and with `flags` on its command line.

    Without the program the test is skipped, except in CI. Playwright's blocking API would leave a
    running event loop behind, which fails the asynchronous tests that come later.
    """
    program = require_program(*PROGRAMS)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=program,
            args=["--disable-gpu", *OFF_THE_NETWORK, *flags],
            timeout=START_MS_MAX,
        )
        try:
            yield browser
        finally:
            await browser.close()
