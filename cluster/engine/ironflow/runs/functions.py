"""Registers, lists, pauses and deletes functions."""

import asyncio
import re
from contextlib import suppress

from cluster.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    UnaryRpc,
    invalid,
    not_found,
)
from cluster.engine.ironflow.runs import definitions
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import time_text
from flo.exceptions import ConflictError, FloError
from flo.functions._store import system_keys as system
from flo.functions._store.arguments import name_of
from flo.functions._store.deletion import withdraw
from flo.functions._store.endpoints import set_endpoint
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import set_schedule
from flo.functions._store.topics import announcement
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeyChange
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.run import FunctionInfo
from flo.wire.run_terms import FunctionDefineMode
from flo.wire.status import Reason

PAGE_MAX = 1000
_OF_VERSION = ("version", "created_at", "updated_at")
_STATUSES = ("active", "paused", "archived")
_TURN_MS = 60_000
_TOPIC_ID_BYTES = 220
_UNSAFE = re.compile(r"[\x00-\x20\x7f-\xa0*>]")


class _FunctionUpdate:
    """One attempt to change a function, which fails if another one has come between.

    Definitions have no condition of their own. So each change also writes a short-lived system
    key, whose version it expects, and posts the rules and the announcement with it.
    """

    def __init__(self, call: Call, name: bytes) -> None:
        self._call, self._gateway, self._name = call, call.gateway, name
        self._home, self._key = call.gateway.home(name), system_key(name, b"changed")
        self._version = 0

    async def read(self) -> FunctionInfo | None:
        """The function, unless it is deleted."""
        row = await system.get(self._gateway, self._home, self._key)
        self._version = 0 if row is None else row.version
        info = await definitions.read(self._gateway, self._name)
        return None if info is None or info.deleted or info.rules.engine else info

    async def store(self, definition: Message, action: str) -> bool:
        gateway, rules = self._gateway, definitions.rules_of(definition)
        if rules.cancel_on:
            await gateway.events.follow(self._home)
        said = definitions.settings_of(definition), definitions.about_of(definition), rules
        rule = FunctionDefineWithRules(
            gateway.namespace, self._home, self._name, FunctionDefineMode.REPLACE.value, *said
        )
        try:
            return await self._commit(rule, definition, action)
        except FloError as error:
            if not rules.sticky_ms or error.code != Reason.UNKNOWN_OP.name:
                raise
        # Until an upgrade is complete, an actor key works as it did before.
        plain = rule._replace(rules=rules._replace(sticky_ms=0))
        return await self._commit(plain, definition, action)

    async def delete(self, definition: Message) -> bool:
        rule = FunctionDefineWithRules(
            self._gateway.namespace, self._home, self._name, FunctionDefineMode.DELETE.value
        )
        return await self._commit(rule, definition, "deleted")

    async def _commit(
        self, rule: FunctionDefineWithRules, definition: Message, action: str
    ) -> bool:
        gateway = self._gateway
        named = _UNSAFE.sub("_", self._name[:_TOPIC_ID_BYTES].decode(errors="ignore"))
        data = {each: definition.get(each) for each in ("id", "name", "version")}
        data["status"] = definitions.status_of(definition)
        topic = f"system.function.{named}.{action}"
        posts = rule, announcement(gateway.namespace, topic, data, gateway.now_ms())
        write = SystemKeyChange(self._key, b"", _TURN_MS)
        try:
            await system.commit(gateway, self._home, {self._key: self._version}, (write,), posts)
        except ConflictError as error:
            if error.reason is not Reason.CAS_MISMATCH:
                raise
            return False
        definitions.forget(self._name)
        self._call.site.spawn(_keep_topics(TopicEventLog(self._call)))
        return True


async def _keep_topics(log: TopicEventLog) -> None:
    """Apart from the call, which shall not depend on the partition of the topics."""
    with suppress(FloError):
        await log.keep()


async def register(call: Call, request: Message) -> Message:
    wanted = definitions.checked(request)
    name = wanted["id"].encode()
    change = _FunctionUpdate(call, name)
    while True:
        info = await change.read()
        old = {} if info is None else definitions.definition_in(info)
        # A worker that starts again does not undo a pause.
        definition = wanted | {each: old[each] for each in ("status", *_OF_VERSION) if each in old}
        if definition != old or "version" not in old:
            now_ms = call.gateway.now_ms()
            times = old.get("version", 0) + 1, old.get("created_at", now_ms), now_ms
            definition.update(zip(_OF_VERSION, times, strict=True))
        elif info is not None and _is_current(info, old):
            break
        if await change.store(definition, "updated" if old else "registered"):
            break
    await _settle(call.gateway, name)
    return {"function": _function(definition), "created": not old}


def _is_current(info: FunctionInfo, definition: Message) -> bool:
    """An earlier release may have derived other rules or options from the same definition."""
    derived = definitions.rules_of(definition), definitions.about_of(definition)
    return (info.rules, info.about) == derived


async def update_status(call: Call, request: Message) -> Message:
    function, status = request.get("id", ""), request.get("status", "")
    if status not in _STATUSES:
        raise invalid(f"invalid status {status!r:.80}: expected one of {', '.join(_STATUSES)}")
    name = name_of("the function's id", function)
    change = _FunctionUpdate(call, name)
    while True:
        info = await change.read()
        if info is None:
            raise _unknown(call.gateway, function)
        definition = definitions.definition_in(info)
        if "version" not in definition:
            raise ApiError(
                "failed_precondition",
                f"cannot set the status of the function {function!r}, which was not registered "
                "through this API: pause its schedule or stop its workers instead",
            )
        if definitions.status_of(definition) == status:
            break
        definition.update(status=status, updated_at=call.gateway.now_ms())
        if status == "active":
            del definition["status"]
        if await change.store(definition, "updated"):
            break
    await _settle(call.gateway, name)
    return _function(definition)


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


def _unknown(gateway: Gateway, function: str) -> ApiError:
    return not_found(
        f"function not found: {function!r} is not registered in the environment"
        f" {gateway.namespace.decode()!r}. Check the id, or start a worker that has it"
    )


async def _registered(gateway: Gateway, function: str) -> FunctionInfo:
    info = await definitions.read(gateway, name_of("the function's id", function))
    if info is None or info.deleted or info.rules.engine:
        raise _unknown(gateway, function)
    return info


async def find(gateway: Gateway, function: str) -> FunctionInfo:
    """A function that can be started. Raises ApiError."""
    info = await _registered(gateway, function)
    if info.rules.disabled:
        status = definitions.status_of(definitions.definition_in(info))
        raise ApiError(
            "failed_precondition",
            f"the function {function!r} is {status}: activate it with UpdateFunctionStatus",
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
    return {"status": "active", **definition, "timeout_ms": definitions.timeout_ms_of(definition)}


async def get(call: Call, request: Message) -> Message:
    return _function(
        definitions.definition_in(await _registered(call.gateway, request.get("id", "")))
    )


async def delete(call: Call, request: Message) -> Message:
    name = name_of("the function's id", request.get("id", ""))
    change = _FunctionUpdate(call, name)
    await withdraw(call.gateway, name)
    while (info := await change.read()) is not None:
        if await change.delete(definitions.definition_in(info)):
            break
    await _settle(call.gateway, name)
    return {}


def page_size(given: int, default: int) -> int:
    if given < 0:
        raise invalid(f"invalid limit {given}: expected 1 to {PAGE_MAX}")
    return min(given or default, PAGE_MAX)


async def list_functions(call: Call, request: Message) -> Message:
    part, mode = request.get("name", "").lower(), request.get("mode", "").lower()
    found = [
        each
        for each in await _defined(call.gateway)
        if (part in each["id"].lower() or part in each["name"].lower())
        and mode in ("", each["preferred_mode"])
        and request.get("status", "unspecified") in (each["status"], "unspecified")
    ]
    limit, after = page_size(request.get("limit", 0), 100), request.get("cursor", "")
    rest = [each for each in found if each["id"] > after][max(0, request.get("offset", 0)) :]
    cursor = rest[limit - 1]["id"] if len(rest) > limit else ""
    return {"functions": rest[:limit], "next_cursor": cursor, "total_count": len(found)}


async def rest_list(call: Call) -> RestReply:
    found = await _defined(call.gateway)
    for each in found:
        each.update({name: time_text(each[name]) for name in _OF_VERSION[1:] if name in each})
    return RestReply({"functions": found, "count": len(found)})


ROUTES: tuple[Route, ...] = (
    UnaryRpc("IronflowService/RegisterFunction", register),
    UnaryRpc("IronflowService/GetFunction", get),
    UnaryRpc("IronflowService/ListFunctions", list_functions),
    UnaryRpc("IronflowService/UpdateFunctionStatus", update_status),
    UnaryRpc("IronflowService/DeleteFunction", delete),
    RestRoute("GET", "/api/v1/functions", rest_list),
)
