"""Removes what belongs to a function that is deleted: trigger, schedules, endpoint and copies."""

from contextlib import suppress

from flo.exceptions import NotFoundError
from flo.functions._store.endpoints import set_endpoint
from flo.functions._store.gateway import Gateway
from flo.functions._store.named_schedules import remove_named
from flo.functions._store.schedules import FUNCTION_BYTES_MAX, set_schedule
from flo.wire.messages.engine_terms import SCHEDULE
from flo.wire.messages.labels import json_object
from flo.wire.messages.run import FunctionDefine, FunctionInfo, FunctionList, FunctionPage
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import FunctionDefineMode


async def withdraw(gateway: Gateway, function: bytes) -> None:
    """Comes before the deletion, since the definition says what there is; may be repeated.
    A plain action costs two reads."""
    home, found = gateway.home(function), await _definition(gateway, function)
    is_own = found is not None and not found.rules.engine
    about = (json_object(found.about) if found and is_own else None) or {}
    is_of_sdk = "ironflow" in about
    if is_of_sdk or about.get("on"):
        await gateway.events.announce({function.decode(errors="replace"): None})
    if is_of_sdk or about.get("every"):
        await set_schedule(gateway, function, None)
    if is_of_sdk or about.get("app") or (is_own and await _has_timers(gateway, function)):
        await remove_named(gateway, function)
    if is_of_sdk or about.get("endpoint"):
        await set_endpoint(gateway, function, None)
    if about.get("spread"):
        for partition in range(gateway.partition_count):
            if partition != partition_of_slot(home, gateway.partition_count):
                delete = FunctionDefine(
                    gateway.namespace, partition, function, FunctionDefineMode.DELETE.value
                )
                with suppress(NotFoundError):
                    await gateway.write(delete, partition)


async def _has_timers(gateway: Gateway, function: bytes) -> bool:
    """Whether it may have schedules. A cluster too old for system keys can answer this too."""
    is_short = len(function) <= FUNCTION_BYTES_MAX
    return is_short and await _definition(gateway, SCHEDULE + function) is not None


async def _definition(gateway: Gateway, function: bytes) -> FunctionInfo | None:
    home = gateway.home(function)
    page: FunctionPage = await gateway.ask(
        FunctionList(gateway.namespace, home, function, limit=1), home
    )
    return next((each for each in page.functions if each.name == function), None)
