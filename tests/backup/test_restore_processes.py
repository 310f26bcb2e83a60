"""The commands that `flo restore` prints, as they are pasted into a shell."""

import asyncio
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from flo import FloClient
from tests.access.kit import running
from tests.backup.restore_kit import back_up, client_of, files_of, fill, flo, has_all, restored
from tests.integration.kit import EXPECTED, eventually
from tests.support.ports import free_base_port
from tests.support.processes import child_environment


def paste(line, stack, log):
    environment = child_environment()
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    process = subprocess.Popen(
        ["sh", "-c", f"exec {line}"], env=environment, stderr=log, stdout=log
    )
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


async def test_they_start_nodes_of_which_the_last_has_all_acknowledged_writes(tmp_path):
    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        await fill(client)
        await back_up(nodes, tmp_path / "backups")
    base, new = free_base_port(), tmp_path / "new one"
    members = ",".join(f"127.0.0.1:{base + 500 + n}@zone{n}" for n in range(3))
    options = ("--data-dir", new, "--cluster", members, "--replication", 3)
    lines = flo("restore", tmp_path / "backups", *options).stdout.splitlines()[-3:]
    endpoints = ",".join(f"127.0.0.1:{base + n}" for n in range(3))
    acknowledged = []

    async def serves():
        try:
            async with FloClient(endpoints) as client:
                return await has_all(client)
        except EXPECTED:
            return False

    async def write(client):
        while True:
            await client.kv.put(f"new-{len(acknowledged)}", b"%d" % len(acknowledged))
            acknowledged.append(True)

    async def has_written():
        return len(acknowledged) > 50

    with ExitStack() as stack:
        log = stack.enter_context((tmp_path / "log").open("wb"))
        processes = [paste(line, stack, log) for line in lines]
        await eventually("the restored nodes serve", serves)
        # From here on, nothing is acknowledged without the second node.
        processes[0].kill()
        processes[0].wait()
        async with FloClient(endpoints) as client:
            writing = asyncio.create_task(write(client))
            await eventually("two nodes take writes", has_written)
            stack.close()
            writing.cancel()
            await asyncio.gather(writing, return_exceptions=True)

    left = new / "node-2"
    before = files_of(left)
    async with restored([left], tmp_path / "last") as nodes, client_of(nodes) as client:
        assert await has_all(client)
        assert await has_all(client, len(acknowledged), "new")
    assert files_of(left) == before
