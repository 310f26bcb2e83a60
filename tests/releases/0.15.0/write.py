"""What 0.14.0 stored, and what level 17 added: a freeze, a write that it refused, and its end. The
states have checkpoints."""

import runpy
from contextlib import suppress
from pathlib import Path

from flo import FloClient, UnavailableError
from flo.cli.cluster.freeze import set_frozen

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.14.0" / "write.py"))
change = _BEFORE["change"]


async def write(client: FloClient) -> dict:
    # In this order: from level 21 on, a lease that ends soon after a freeze makes no dead letter.
    told = await _BEFORE["write"](client)
    await _freeze_for_a_moment(client)
    return told


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    await _freeze_for_a_moment(client)
    return await _BEFORE["end"](client)


async def _freeze_for_a_moment(client: FloClient) -> None:
    await set_frozen(client, is_on=True)
    with suppress(UnavailableError):
        await client.kv.put("while frozen", b"")
    await set_frozen(client, is_on=False)
    assert await client.kv.get("while frozen") is None
