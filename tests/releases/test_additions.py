"""What 0.19.1.dev0 stores beyond 0.19.0, at the same level, opens in the present version."""

import asyncio
import json

from tests.access.kit import Nodes
from tests.releases import old_additions
from tests.support.old_release import pinned_release
from tests.support.waiting import until


async def test_unconfirmed_starts_and_an_undone_child_are_kept(request, tmp_path):
    old = pinned_release("0.19.1.dev0", request)
    async with Nodes(tmp_path, 3, secret=None, election_timeout_ms=1000) as nodes:
        settings = [{k: v for k, v in own.items() if k != "wal"} for own in nodes.settings.values()]
        arguments = old_additions.__file__, json.dumps(settings, default=str)
        ran = await asyncio.to_thread(old.python, *arguments)
        assert ran.returncode == 0, ran.stderr
        assert old_additions.unconfirmed_starts(nodes.data_dir(1)) == json.loads(ran.stdout) != []

        await nodes.start(1, 2, 3)
        await nodes.ready()
        client = nodes.client()
        assert (await client.kv.get("written")).value == b"without node 3"
        assert [each async for each in client.export() if "undone/" in str(each)]
        await old_additions.run_order(client, ships=True)
        assert old_additions.calls == ["charge"]
        await until(lambda: not nodes.nodes[1]._core._data.marks.unconfirmed)
        assert not [*tmp_path.rglob("damaged-*"), *tmp_path.rglob("diverged-*")]
