"""Lists keys and their values, page by page."""

import time
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

from flo.cli.common import output
from flo.cli.common.terminal import clear_line, echo_in_place
from flo.client import FloClient
from flo.types import KVMGetOptions, MGetEntry, ScanOptions
from flo.wire.limits import V1_SCAN_LIMIT_MAX

_SILENCE_S = 1.0


class ListQuery(NamedTuple):
    """What to list."""

    prefix: str
    limit: int
    keys_only: bool
    stale: bool = False
    start: str | None = None


class Page(NamedTuple):
    """Keys, with their values if requested; `more` if others follow."""

    names: list[str]
    entries: list[MGetEntry]
    more: bool


async def print_as_lines(client: FloClient, wanted: ListQuery) -> None:
    """Prints each page as it arrives, and keeps only one in memory."""
    # If the lines go to a terminal, they show the progress themselves.
    progress = Progress(shown=output.is_terminal("stderr") and not output.is_terminal("stdout"))
    more = False
    async for page in pages(client, wanted):
        for name in page.names if wanted.keys_only else ():
            output.print_name(name)
        for entry in page.entries:
            print_entry(entry)
        output.flush()
        progress.add(len(page.names))
        more = page.more
    progress.clear()
    output.print_more(wanted.limit, "keys", more=more)


async def print_as_json(client: FloClient, wanted: ListQuery) -> None:
    """Prints one object after the last page."""
    progress = Progress(shown=output.is_terminal("stderr"))
    names: list[str] = []
    entries: list[dict[str, object]] = []
    more = False
    async for page in pages(client, wanted):
        names += page.names
        entries += map(entry_fields, page.entries)
        progress.add(len(page.names))
        more = page.more
    progress.clear()
    listed = {"keys": names} if wanted.keys_only else {"entries": entries}
    output.print_json({**listed, "more": more})


async def pages(client: FloClient, wanted: ListQuery) -> AsyncIterator[Page]:
    """Yields pages until the limit or the last key."""
    left = wanted.limit
    cursor: bytes | None = None
    while True:
        options = ScanOptions(
            cursor=cursor,
            limit=min(left, V1_SCAN_LIMIT_MAX),
            stale=wanted.stale,
            start=wanted.start,
        )
        found = await client.kv.scan(wanted.prefix, options)
        left -= len(found.names)
        cursor = found.cursor
        # A scan with values would fetch a large one from every partition for each page.
        names = [] if wanted.keys_only else found.names
        entries = await client.kv.mget(names, KVMGetOptions(stale=wanted.stale))
        # A key may be deleted after its name was listed.
        there = [entry for entry in entries if entry.found]
        yield Page(found.names, there, more=cursor is not None)
        if cursor is None or left <= 0:
            return


def entry_fields(entry: MGetEntry) -> dict[str, object]:
    """The JSON form of an entry."""
    if not entry.found:
        return {"key": entry.key, "found": False}
    fields = output.read_fields(entry)
    return {"key": entry.key, "found": True, **fields, "version": entry.version}


def print_entry(entry: MGetEntry) -> None:
    """`key<TAB>value`; a missing key has no tab."""
    if not entry.found:
        output.print_name(entry.key)
        return
    output.print_name(entry.key, end="\t")
    output.print_raw(output.read_text(entry) + b"\n")


class Progress:
    """Shows the number of listed keys on stderr, after the first second."""

    def __init__(self, *, shown: bool, clock: Callable[[], float] = time.monotonic) -> None:
        self._shown = shown
        self._clock = clock
        self._count = 0
        self._quiet_until_s = clock() + _SILENCE_S
        self._written = False

    def add(self, count: int) -> None:
        self._count += count
        if self._shown and self._clock() >= self._quiet_until_s:
            echo_in_place(f"{self._count:,} keys ...")
            self._written = True

    def clear(self) -> None:
        """Deletes the progress line."""
        if self._written:
            clear_line(40)
