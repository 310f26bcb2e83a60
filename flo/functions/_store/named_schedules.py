"""Sets, finds and removes the schedules that programs create at run time.

A function may have many, each with a name. They share the engine's function `@schedule/<function>`,
so their number adds nothing to listings of functions, metrics or findings.
"""

import asyncio
from typing import NamedTuple

from flo.exceptions import ValidationError
from flo.functions._store import system_keys as _system
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import (
    NAMED,
    FunctionScheduleStore,
    Schedule,
    StoredSchedule,
    changed,
)
from flo.functions._store.values import text_of
from flo.wire.messages.engine import SystemKeyChange, SystemKeyPage, SystemKeysRead
from flo.wire.messages.engine_terms import SCHEDULE, system_key
from flo.wire.messages.run import FunctionList
from flo.wire.run_terms import ITEMS_MAX, RunState

SCHEDULES_MAX = 100_000
"""Of one function. Clients check it, so those that create at the same time may exceed it."""
READ_AT_ONCE = 32


class ListedSchedule(NamedTuple):
    function: bytes
    name: bytes
    """Empty for the one that the function's code or definition declares."""
    stored: StoredSchedule


class ScheduleQuery(NamedTuple):
    function: bytes = b""
    with_named: bool = True
    text: str = ""
    """The function's or the schedule's name contains it, in any case."""
    after: tuple[bytes, bytes] = (b"", b"")
    """The function and the name of the last schedule of the previous page."""
    limit: int | None = None


async def set_named(gateway: Gateway, function: bytes, name: bytes, schedule: Schedule) -> bool:
    """Returns false if it was like this already. A pause stays."""
    store = FunctionScheduleStore(gateway, function, name)
    if (await store.read())[0] is None:
        await store.need_level_20("a named schedule")
        await _check_count(gateway, function)
    return await store.change(lambda old: changed(old, schedule, gateway.now_ms()))


async def _check_count(gateway: Gateway, function: bytes) -> None:
    home = gateway.home(SCHEDULE + function)
    page = await gateway.ask(
        FunctionList(gateway.namespace, home, SCHEDULE + function, limit=1), home
    )
    for each in page.functions:
        if (
            each.name == SCHEDULE + function
            and sum(each.counts[: RunState.COMPLETED]) >= SCHEDULES_MAX
        ):
            raise ValidationError(
                f"the function {text_of(function)!r} has {SCHEDULES_MAX:,} schedules, which is the "
                "limit: delete some, or let one schedule start the work of many"
            )


async def remove_named(gateway: Gateway, function: bytes) -> None:
    """Removes the keys of all. The run of each ends when it next wakes, and starts nothing."""
    slot, prefix = gateway.home(SCHEDULE + function), system_key(SCHEDULE + function, NAMED)
    body = SystemKeysRead(gateway.namespace, slot, prefix, limit=_system.WRITES_MAX)
    deletion = FunctionScheduleStore(gateway, function).definition(exists=False)
    while rows := (await gateway.ask(body, slot)).rows:
        writes = tuple([SystemKeyChange(each.key, None) for each in rows])
        await _system.commit(gateway, slot, {}, writes, (deletion,))


async def find(gateway: Gateway, query: ScheduleQuery) -> list[ListedSchedule]:
    """Sorted by function and name. It reads keys by the page, and no run."""
    functions = [query.function]
    if not query.function:
        partitions = range(gateway.partition_count)
        pages = await asyncio.gather(*(gateway.functions(at, SCHEDULE) for at in partitions))
        functions = sorted({each.name.removeprefix(SCHEDULE) for page in pages for each in page})
    functions = [each for each in functions if each >= query.after[0]]
    found: list[ListedSchedule] = []
    for at in range(0, len(functions), READ_AT_ONCE):
        reads = (_of_function(gateway, each, query) for each in functions[at : at + READ_AT_ONCE])
        found += [each for listed in await asyncio.gather(*reads) for each in listed]
        if query.limit is not None and len(found) >= query.limit:
            break
    return found[: query.limit]


async def _of_function(
    gateway: Gateway, function: bytes, query: ScheduleQuery
) -> list[ListedSchedule]:
    own, named = (
        FunctionScheduleStore(gateway, function).key,
        system_key(SCHEDULE + function, NAMED),
    )
    prefix = system_key(SCHEDULE + function, b"") if query.with_named else own
    after = FunctionScheduleStore(gateway, *query.after).key if function == query.after[0] else b""
    size = ITEMS_MAX if query.text else min(query.limit or ITEMS_MAX, ITEMS_MAX)
    slot, found = gateway.home(SCHEDULE + function), list[ListedSchedule]()
    while query.limit is None or len(found) < query.limit:
        body = SystemKeysRead(gateway.namespace, slot, prefix, after, size)
        page: SystemKeyPage = await gateway.ask(body, slot)
        for row in page.rows:
            name = b"" if row.key == own else row.key.removeprefix(named)
            if (
                name != row.key
                and query.text.casefold() in text_of(function + b" " + name).casefold()
            ):
                found.append(ListedSchedule(function, name, StoredSchedule.decode(row.value)))
        if not page.more or not page.rows:
            break
        after = page.rows[-1].key
    return found
