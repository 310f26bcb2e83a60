"""Reads and runs the code snippets that the console shows."""

import asyncio
import sys

from playwright.async_api import expect

from tests.support.prerequisites import require_program
from tests.web.console.console import Console

RUNNERS = {
    "curl": ("bash", "-e"),
    "Python": (sys.executable, "-"),
    "JavaScript": ("node", "--input-type=module"),
    "redis-cli": ("bash", "-e"),
}


async def snippet(console: Console, language: str) -> str:
    await console.link(language).click()
    await expect(console.link(language)).to_have_attribute("aria-current", "true")
    return await console.main.get_by_role("group", name="Snippet").locator("pre").text_content()


async def run_text(text: str, language: str) -> str:
    """Runs a snippet as somebody would who has copied it, and returns what it prints."""
    for program in ("curl", "node", "redis-cli"):
        require_program(program)
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *RUNNERS[language], stdin=pipe, stdout=pipe, stderr=pipe
    )
    printed, complaint = await process.communicate(f"{text}\n".encode())
    assert process.returncode == 0, (text, complaint)
    return printed.decode(errors="replace")
