"""What 0.7.0 stored, and what level 10 added: API keys and the audit in the control partition, and
runs of two namespaces with one id. The cluster stays open, so that tests need no key."""

import runpy
from pathlib import Path

from flo import FloClient
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import FunctionDefine, RunStart
from flo.wire.messages.run_ids import new_id

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.7.0" / "write.py"))
_SPACES = ("one", "two")

end = _BEFORE["end"]


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    await client.keys.create("ops", "admin", keep_open=True)
    await client.keys.create("web", "write", namespace="shop", expires="36500d", keep_open=True)
    await client.keys.create("former", "read", keep_open=True)
    await client.keys.remove("former")
    await client.queue.purge("never used")
    for space in _SPACES:
        gateway = Gateway(client._open_caller, space.encode())
        await gateway.write(FunctionDefine(space.encode(), 0, b"f"), 0)
        await gateway.write(RunStart(space.encode(), new_id(0, 1, 1), b"f", space.encode()), 0)
    return {**told, "namespaces": [*told["namespaces"], *_SPACES]}
