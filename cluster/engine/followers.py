"""Runs the followers that the registry of a partition names."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from cluster.engine.followers_events import EventTriggerConsumer
from cluster.engine.followers_streams import StreamTriggerConsumer
from cluster.engine.followers_timeouts import FollowerProgress, OverdueWaits
from cluster.engine.work import GatewayOf, Push
from flo._rpc.retry_loop import PAUSES
from flo.exceptions import ConflictError, FloError
from flo.functions._store import system_keys as system
from flo.functions._store.expressions import MissingLibraryError
from flo.functions._store.followers import TriggerRegistryEntry, followed_by
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.wire.messages.engine import SystemKeyPage, SystemKeysRead
from flo.wire.messages.engine_terms import ENGINE, REGISTRY
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import ITEMS_MAX

_logger = logging.getLogger("flo.engine")


async def follow(gateway_of: GatewayOf, partition: int, push: Push | None) -> None:
    """Runs until it is cancelled. Several may run for one partition at once. Without `push` it
    only follows events."""
    tasks: dict[tuple[TriggerRegistryEntry, int], asyncio.Task[None]] = {}

    async def watch() -> None:
        gateway = gateway_of(ENGINE)
        body = SystemKeysRead(ENGINE, partition, REGISTRY, limit=ITEMS_MAX)
        while True:
            page: SystemKeyPage = await gateway.ask(body, partition, body.wait_ms)
            if page.digest is None:
                continue
            entries = await _entries(gateway_of, partition)
            entries = {each for each in entries if push or not each[0].function}
            for entry in tasks.keys() - entries:
                tasks.pop(entry).cancel()
            for entry in entries - tasks.keys():
                tasks[entry] = group.create_task(_keep(gateway_of, partition, entry[0], push))
            body = body._replace(seen=page.digest, wait_ms=BLOCK_MS)

    async with asyncio.TaskGroup() as group:
        await _repeat(f"the trigger registry of partition {partition}", watch)


async def _entries(gateway_of: GatewayOf, partition: int) -> set[tuple[TriggerRegistryEntry, int]]:
    """What the partition follows, each with the version of its entry."""
    entries: set[tuple[TriggerRegistryEntry, int]] = set()
    for row in await system.scan(gateway_of(ENGINE), partition, REGISTRY):
        if (followed := followed_by(row.key)) is None:
            continue
        gateway = gateway_of(followed.namespace)
        # An import writes the entries to every partition.
        slot = gateway.home(followed.function) if followed.function else partition
        if partition_of_slot(slot, gateway.partition_count) == partition:
            entries.add((followed, row.version))
    return entries


async def _keep(
    gateway_of: GatewayOf, partition: int, followed: TriggerRegistryEntry, push: Push | None
) -> None:
    gateway = gateway_of(followed.namespace)
    namespace, function = (each.decode(errors="replace") for each in followed[:2])
    where = f"of namespace {namespace!r} in partition {partition}"
    if not function:
        progress = FollowerProgress()
        async with asyncio.TaskGroup() as group:
            for what, work in (("events", _follow_events), ("timeouts of waits", _time_out_waits)):
                rounds = partial(work, gateway, partition, progress)
                group.create_task(_repeat(f"the {what} {where}", rounds))
    elif not followed.is_endpoint:
        rounds = partial(_follow_stream, gateway, followed.function)
        await _repeat(f"the trigger of {function!r} {where}", rounds)
    elif push is not None:
        serve = partial(push, gateway, followed.function)
        await _repeat(f"the endpoint of {function!r} {where}", serve)


async def _follow_events(gateway: Gateway, partition: int, progress: FollowerProgress) -> None:
    while True:
        # The first round does not wait, so that the progress is known at once.
        follower, wait_ms = EventTriggerConsumer(gateway, partition), 0
        with suppress(ConflictError):
            while True:
                had_records = await follower.round(wait_ms)
                progress.note(follower.cursor, had_records=had_records)
                wait_ms = BLOCK_MS


async def _time_out_waits(gateway: Gateway, partition: int, progress: FollowerProgress) -> None:
    overdue = OverdueWaits(gateway, partition, progress.reach)
    while True:
        await overdue.round(BLOCK_MS)


async def _follow_stream(gateway: Gateway, function: bytes) -> None:
    while True:
        follower = StreamTriggerConsumer(gateway, function)
        with suppress(ConflictError):
            while True:
                await follower.round(BLOCK_MS)


async def _repeat(what: str, work: Callable[[], Awaitable[None]]) -> None:
    """Begins endless work again after each error, so that no follower ends another."""
    loop, failures, has_warned = asyncio.get_running_loop(), 0, False
    while True:
        began_s = loop.time()
        try:
            await work()
        except MissingLibraryError as error:
            if not has_warned:
                _logger.warning("leaving %s to a node that can evaluate filters: %s", what, error)
            failures, has_warned = failures + 1, True
        except Exception as error:
            failures = 1 if loop.time() - began_s > BLOCK_MS / 1000 else failures + 1
            is_known = isinstance(error, FloError)
            level = (
                logging.INFO if isinstance(error, FloError) and error.retryable else logging.ERROR
            )
            _logger.log(
                level,
                "restarting the background task for %s after an error: %s",
                what,
                error,
                exc_info=not is_known,
            )
        await asyncio.sleep(PAUSES.pause_s(failures))
