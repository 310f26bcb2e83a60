"""The other partitions of real nodes take writes beside one that an entry has stopped."""

import asyncio

import pytest

from cluster.levels import COPIED_ENTRIES
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.primitives.table import RULES
from flo import FloClient
from flo.wire.registry import OPS
from flo.wire.routing import partition_of
from tests.integration.kit import eventually
from tests.integration.nodes_here import LOG_BYTES_MAX, all_level, nodes_here
from tests.support.waiting import until

PUT = next(code for code, op in OPS.items() if op.name == "kv.put")
KEYS = [
    next(k for n in range(99) if partition_of(b"default", k := b"%d" % n, 2) == p) for p in (0, 1)
]
VALUE = bytes(30_000)


async def overwrite(client, key, nbytes):
    for _ in range(nbytes // len(VALUE) // 4):
        await asyncio.gather(*(client.kv.put(key, VALUE) for _ in range(4)))


@pytest.mark.nightly
@pytest.mark.parametrize("count", [1, 3])
async def test_all_replicas_stop_and_continue_after_a_restart(tmp_path, monkeypatch, count):
    put = RULES.handlers[PUT]

    def failing(context, command):
        return {}["a bug"] if b"shows the bug" in command else put(context, command)

    async with nodes_here(tmp_path, founders=count) as nodes:
        async with FloClient(nodes.endpoints, timeout_ms=60_000) as client:
            await client.kv.put(KEYS[1], b"before")
            with monkeypatch.context() as patch:
                patch.setitem(RULES.handlers, PUT, failing)
                async with FloClient(nodes.endpoints, timeout_ms=60_000) as other:
                    sending = asyncio.create_task(other.kv.put(KEYS[1], b"shows the bug"))
                    replicas = [each.partitions[1] for each in nodes.running.values()]
                    await until(
                        lambda: sum(bool(each.stop_reason) for each in replicas) > count // 2
                    )
                    sending.cancel()
                    await asyncio.gather(sending, return_exceptions=True)
                await overwrite(client, KEYS[0], 6 * LOG_BYTES_MAX)
                await nodes.stop(*nodes.founders)
        await nodes.start(*nodes.founders)
        async with FloClient(nodes.endpoints, timeout_ms=60_000) as client:
            assert (await client.kv.get(KEYS[1])).value == b"shows the bug"


@pytest.mark.nightly
@pytest.mark.parametrize("level", [COPIED_ENTRIES - 1, COPIED_ENTRIES])
async def test_more_entries_than_a_batch_are_moved_or_the_replica_replaced(tmp_path, caplog, level):
    async with nodes_here(tmp_path) as nodes, FloClient(nodes.endpoints) as client:
        stopped, log = nodes.running[3].partitions[1], nodes.running[3]._data.wal.group(1)
        checkpointing = nodes.running[3]._parts.checkpointing
        nodes.running[3]._parts._stopped_logs._level = lambda: level
        least = LOG_BYTES_MAX / 4 / len(VALUE)
        # A checkpoint that is being written would make the entries few again.
        while log.last_index - (checkpointing.index_of(1) or 0) < least or checkpointing.is_busy:
            await client.kv.put(KEYS[1], VALUE)
        stopped.transition(ReplicaStatus.FAILED, StopCause("KeyError: 'a bug'"))
        await overwrite(client, KEYS[0], 3 * LOG_BYTES_MAX)
        if level < COPIED_ENTRIES:
            await all_level(nodes)
        await eventually("the log is short", nodes.log_is_bounded)
        is_replaced = "partition 1: replacing the stopped replica by a copy" in caplog.text
        assert is_replaced == (level < COPIED_ENTRIES)
