"""Removes what belongs to a function that is deleted: trigger, schedules, endpoint and copies."""

from contextlib import suppress

from flo.exceptions import NotFoundError
from flo.functions._store.endpoints import set_endpoint
from flo.functions._store.gateway import Gateway
from flo.functions._store.named_schedules import remove_named
from flo.functions._store.schedules import set_schedule
from flo.wire.messages.labels import json_object
from flo.wire.messages.run import FunctionDefine, FunctionList, FunctionPage
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import FunctionDefineMode


async def withdraw(gateway: Gateway, function: bytes) -> None:
    """Comes before the deletion, since the definition says what there is; may be repeated.
    A plain action costs one read, in its own partition."""
    home = gateway.home(function)
    page: FunctionPage = await gateway.ask(
        FunctionList(gateway.namespace, home, function, limit=1), home
    )
    found = [each for each in page.functions if each.name == function and not each.rules.engine]
    about = (json_object(found[0].about) if found else None) or {}
    is_of_sdk = "ironflow" in about
    if is_of_sdk or about.get("on"):
        await gateway.events.announce({function.decode(errors="replace"): None})
    if is_of_sdk or about.get("every"):
        await set_schedule(gateway, function, None)
    if is_of_sdk or about.get("app"):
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
