"""Registers, lists and deletes functions."""

import asyncio

from flo.engine.ironflow import definitions
from flo.engine.ironflow.calls import Call, Message, Reply, Rest, Route, Rpc, invalid, not_found
from flo.engine.ironflow.values import time_text
from flo.functions._arguments import name_of
from flo.functions._endpoints import set_endpoint
from flo.functions._gateway import Gateway
from flo.functions._schedules import set_schedule
from flo.wire.engine_messages import FunctionRule
from flo.wire.run_messages import FunctionDefine, FunctionInfo
from flo.wire.run_terms import Define

PAGE_MAX = 1000
_OF_VERSION = ("version", "created_at", "updated_at")


async def register(call: Call, request: Message) -> Message:
    gateway, definition = call.gateway, definitions.checked(request)
    name = definition["id"].encode()
    home, info = gateway.home(name), await definitions.read(gateway, name)
    old = {} if info is None or info.deleted else definitions.definition_in(info)
    if "version" in old and all(
        old.get(each) == definition.get(each) for each in {*old, *definition} - {*_OF_VERSION}
    ):
        definition = old
    else:
        now_ms, rules = gateway.now_ms(), definitions.rules_of(definition)
        times = old.get("version", 0) + 1, old.get("created_at", now_ms), now_ms
        definition.update(zip(_OF_VERSION, times, strict=True))
        if rules.cancel_on:
            await gateway.events.follow(home)
        said = definitions.settings_of(definition), definitions.about_of(definition), rules
        rule = FunctionRule(gateway.namespace, home, name, Define.REPLACE.value, *said)
        await gateway.write(rule, home)
        definitions.forget(name)
    await _settle(gateway, name)
    return {"function": _function(definition), "created": not old}


async def _settle(gateway: Gateway, name: bytes) -> None:
    """Sets triggers, schedule and endpoint from what is stored, until that stays the same. So two
    registrations at once leave no mixture, and a repeated one completes one that was cut off."""
    applied: Message | None = None
    while True:
        info = await definitions.read(gateway, name)
        stored = {} if info is None or info.deleted else definitions.definition_in(info)
        if stored == applied or (stored and "version" not in stored):
            return
        await gateway.events.announce({name.decode(): definitions.trigger_of(stored)})
        await set_schedule(gateway, name, definitions.schedule_of(stored))
        await set_endpoint(gateway, name, definitions.endpoint_of(stored))
        applied = stored


async def find(gateway: Gateway, function: str) -> FunctionInfo:
    """Raises ApiError."""
    info = await definitions.read(gateway, name_of("the function's id", function))
    if info is None or info.deleted or info.rules.engine:
        raise not_found(
            f"function not found: {function!r} is not registered in the environment"
            f" {gateway.namespace.decode()!r}. Check the id, or start a worker that has it"
        )
    return info


async def every(gateway: Gateway) -> list[tuple[int, FunctionInfo]]:
    """The users' functions with their partitions; deleted ones too, while they have runs."""
    pages = await asyncio.gather(*map(gateway.functions, range(gateway.partition_count)))
    return [(at, each) for at, page in enumerate(pages) for each in page if not each.rules.engine]


async def _defined(gateway: Gateway) -> list[Message]:
    by_name = {each.name: each for _, each in await every(gateway) if not each.deleted}
    return [_function(definitions.definition_in(by_name[name])) for name in sorted(by_name)]


def _function(definition: Message) -> Message:
    return {**definition, "status": "active", "timeout_ms": definitions.timeout_ms_of(definition)}


async def get(call: Call, request: Message) -> Message:
    return _function(definitions.definition_in(await find(call.gateway, request.get("id", ""))))


async def delete(call: Call, request: Message) -> Message:
    gateway, name = call.gateway, name_of("the function's id", request.get("id", ""))
    info = await definitions.read(gateway, name)
    if info is not None and not info.deleted and not info.rules.engine:
        home = gateway.home(name)
        await gateway.write(
            FunctionDefine(gateway.namespace, home, name, Define.DELETE.value), home
        )
    await _settle(gateway, name)
    return {}


def page_size(given: int, default: int) -> int:
    if given < 0:
        raise invalid(f"limit of {given}: 1 to {PAGE_MAX}")
    return min(given or default, PAGE_MAX)


async def list_functions(call: Call, request: Message) -> Message:
    part, mode = request.get("name", "").lower(), request.get("mode", "").lower()
    found = [
        each
        for each in await _defined(call.gateway)
        if (part in each["id"].lower() or part in each["name"].lower())
        and mode in ("", each["preferred_mode"])
        and request.get("status", "active") in ("active", "unspecified")
    ]
    limit, after = page_size(request.get("limit", 0), 100), request.get("cursor", "")
    rest = [each for each in found if each["id"] > after][max(0, request.get("offset", 0)) :]
    cursor = rest[limit - 1]["id"] if len(rest) > limit else ""
    return {"functions": rest[:limit], "next_cursor": cursor, "total_count": len(found)}


async def rest_list(call: Call) -> Reply:
    found = await _defined(call.gateway)
    for each in found:
        each.update({name: time_text(each[name]) for name in _OF_VERSION[1:] if name in each})
    return Reply({"functions": found, "count": len(found)})


ROUTES: tuple[Route, ...] = (
    Rpc("IronflowService/RegisterFunction", register),
    Rpc("IronflowService/GetFunction", get),
    Rpc("IronflowService/ListFunctions", list_functions),
    Rpc("IronflowService/DeleteFunction", delete),
    Rest("GET", "/api/v1/functions", rest_list),
)
