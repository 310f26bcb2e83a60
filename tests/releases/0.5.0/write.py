"""What 0.4.0 stored, and in a namespace of its own what level 7 added: functions, runs in all
states, posts, and an import of a run."""

import runpy
from pathlib import Path

from flo import FloClient
from flo.wire.messages.run_ids import format_id, parse_id
from tests.releases.every_run import SPACE, write_runs

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.4.0" / "write.py"))

end = _BEFORE["end"]


async def write(client: FloClient) -> dict[str, object]:
    """Writes everything but what `end` does; returns what a reader has to know."""
    told = await _BEFORE["write"](client)
    await write_runs(client)
    _, run = [each async for each in client.export(SPACE, prefix="waiting")]
    twin = {**run, "run": format_id(parse_id(run["run"])[:2] + bytes(14))}
    assert (await client.import_objects([twin], source=SPACE)).written == 1
    return {**told, "namespaces": [*told["namespaces"], SPACE]}
