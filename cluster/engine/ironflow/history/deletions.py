"""Deletes ended runs, and their histories with them."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from cluster.engine.ironflow.calls import Call, Message, invalid
from cluster.engine.ironflow.runs import functions, runs
from flo.exceptions import ConflictError, NotFoundError
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import text_of
from flo.wire.limits import U64_MAX
from flo.wire.messages.run import RunControl, RunList, RunPage, RunSummary
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import ITEMS_MAX, RunControlAction, RunState

DELETED_MAX = 10_000
"""By one call."""
_AT_ONCE = 64


async def delete(call: Call, request: Message) -> Message:
    run = runs.summary_of(await runs.read(call.gateway, request.get("id", "")))
    await runs.give(call.gateway, run, RunControlAction.DELETE)
    return {}


async def delete_many(call: Call, request: Message) -> Message:
    gateway, function = call.gateway, request.get("function_id", "")
    status, until_ms = request.get("status"), request.get("until")
    if not function and status is None and until_ms is None:
        raise invalid(
            "refusing to delete all finished runs: filter by function_id, status or until"
        )
    states = [state for state, name in runs.ENDS.items() if status in (None, name)]
    if not states:
        raise invalid(f"invalid status {status!r}: expected completed, failed or cancelled")
    before_ms, deleted = U64_MAX if until_ms is None else until_ms, 0
    async with aclosing(_pages(gateway, function, states)) as pages:
        async for page in pages:
            old = [each.run for each in page if each.created_ms < before_ms]
            while old and deleted < DELETED_MAX:
                count = min(_AT_ONCE, DELETED_MAX - deleted)
                deleted += sum(await asyncio.gather(*[_deleted(gateway, it) for it in old[:count]]))
                del old[:count]
            if deleted == DELETED_MAX:
                break
    return {"deleted": deleted}


async def _pages(
    gateway: Gateway, function: str, states: list[RunState]
) -> AsyncGenerator[tuple[RunSummary, ...], None]:
    mask = sum([1 << state for state in states])
    for partition, info in await functions.every(gateway):
        if function not in ("", text_of(info.name)):
            continue
        body = RunList(gateway.namespace, partition, info.name, mask, 0, ITEMS_MAX)
        has_more = any(info.counts[state] for state in states)
        while has_more:
            try:
                page: RunPage = await gateway.ask(body, partition)
            except NotFoundError:  # It was deleted, and its last run has gone.
                break
            yield page.runs
            body, has_more = body._replace(cursor=page.cursor), bool(page.cursor)


async def _deleted(gateway: Gateway, run: bytes) -> bool:
    try:
        await gateway.write(
            RunControl(gateway.namespace, run, RunControlAction.DELETE.value), slot_of_id(run)
        )
    except (ConflictError, NotFoundError):  # It was retried, or another call was first.
        return False
    return True
