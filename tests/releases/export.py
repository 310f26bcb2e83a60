"""What `flo export` says of the kept data, without its first line: see README.md beside this."""

import asyncio
import lzma
import sys
import tempfile
from pathlib import Path

from flo import FloClient
from flo.cli.transfer.export_lines import to_line
from tests.releases.kept import KEPT, HeldClock, Kept, running


async def export_of(client: FloClient) -> list[bytes]:
    """A line for each object."""
    return [to_line(found) async for found in client.export()]


async def main(*releases: str) -> None:
    """Writes the exports of these releases anew, or of all."""
    for source in (each for each in KEPT if not releases or each.parent.name in releases):
        with tempfile.TemporaryDirectory() as folder:
            kept = Kept(source, Path(folder))
            async with running(kept, HeldClock(kept.at_ms)) as (client, _):
                lines = await export_of(client)
        with lzma.open(f"{source}.export.xz", "w", preset=9) as file:
            file.writelines(lines)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
