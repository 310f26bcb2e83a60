"""Waits for undelivered posts before an export, which then has their effects.

The posts themselves are not exported. A partition keeps a post for a while after its delivery, and
delivers others while the export is read, so an import would repeat some and lack others.
"""

import asyncio
import time
from typing import NamedTuple, cast

from flo._rpc.caller import RpcCaller
from flo.exceptions import ServerError, UnavailableError
from flo.wire.admin.export import unpack_rows
from flo.wire.messages.export import ExportPage, ExportRead
from flo.wire.messages.export_runs import OF_POSTS
from flo.wire.status import Reason

STALLED_S = 30.0
_POLL_S = 0.05


class _OutboxStatus(NamedTuple):
    has_runs: int
    oldest: int
    newest: int


async def await_posts(caller: RpcCaller) -> bool:
    """Returns when all posts made before are delivered; false if the cluster is too old to have
    runs. Raises FloError."""
    partitions = range(caller.partition_count)
    for partition in partitions:
        if await _has_runs(caller, partition):
            break
    else:
        return False
    found = [await _read(caller, partition) for partition in partitions]
    for partition, posts in enumerate(found):
        await _await_delivery(caller, partition, posts)
    return True


async def _has_runs(caller: RpcCaller, partition: int) -> bool:
    try:
        return bool((await _read(caller, partition)).has_runs)
    except ServerError as error:
        # So answer nodes before 0.5.0: asked by a client, and asked by another node.
        if error.reason in (Reason.MALFORMED, Reason.UNKNOWN_OP):
            return False
        raise


async def _await_delivery(caller: RpcCaller, partition: int, posts: _OutboxStatus) -> None:
    oldest, since = posts.oldest, time.monotonic()
    while 0 < oldest <= posts.newest:
        before, oldest = oldest, (await _read(caller, partition)).oldest
        if oldest != before:
            since = time.monotonic()
        elif time.monotonic() - since < STALLED_S:
            await asyncio.sleep(_POLL_S)
        else:
            raise UnavailableError(
                f"the outbox of partition {partition} has not delivered its pending writes for "
                f"{STALLED_S:g} s, so the export would be incomplete: flo cluster status shows "
                "which partition accepts no writes"
            )


async def _read(caller: RpcCaller, partition: int) -> _OutboxStatus:
    page = await caller.call(ExportRead(partition, after=OF_POSTS), partition=partition)
    (row,) = unpack_rows(cast(ExportPage, page).rows)
    return _OutboxStatus(*cast("tuple[int, int, int]", row[:3]))
