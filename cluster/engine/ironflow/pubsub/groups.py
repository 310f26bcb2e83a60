"""The calls that manage consumer groups."""

import asyncio
from contextlib import suppress
from typing import Any

from cluster.engine.ironflow.calls import ApiError, Call, Message, invalid
from flo.exceptions import NotFoundError
from flo.functions._sourcing import groups
from flo.functions._sourcing.groups import DEFAULT_NAMESPACE, ConsumerGroup
from flo.functions._store.gateway import Gateway
from flo.wire.messages.group import GroupInfo

_MUTABLE = tuple(ConsumerGroup._field_defaults)


def key_of(request: Message) -> bytes:
    """Raises ValidationError."""
    return groups.key_of(request.get("name", ""), request.get("namespace") or DEFAULT_NAMESPACE)


async def create_group(call: Call, request: Message) -> Message:
    settings = _settings(request, _MUTABLE)
    group = await groups.create(call.gateway, call.site.spawn, key_of(request), settings)
    if group is None:
        message = (
            f"the consumer group {request['name']!r} already exists: join, update or delete it"
        )
        raise ApiError("already_exists", message)
    return group._asdict()


async def get_group(call: Call, request: Message) -> Message:
    return await _shown(call.gateway, (await groups.find(call.gateway, key_of(request)))[0])


async def list_groups(call: Call, request: Message) -> Message:
    limit, cursor = request.get("limit") or 100, request.get("cursor", "")
    if not 0 < limit <= groups.GROUPS_MAX:
        raise invalid(f"invalid limit {limit}: expected 1 to {groups.GROUPS_MAX}")
    found = {
        f"{each.name} {each.namespace}": each
        for each in await groups.listing(call.gateway)
        if _given(request, "namespace") in (None, each.namespace)
        and _given(request, "status") in (None, each.status)
    }
    rest = sorted(name for name in found if name > cursor)
    shown = await asyncio.gather(*[_shown(call.gateway, found[name]) for name in rest[:limit]])
    next_cursor = rest[limit - 1] if len(rest) > limit else ""
    return {"groups": shown, "next_cursor": next_cursor, "total_count": len(found)}


async def update_group(call: Call, request: Message) -> Message:
    gateway, given = call.gateway, request.get("group") or {}
    names = tuple(request.get("update_mask") or _MUTABLE)
    for name in names:
        if name not in _MUTABLE:
            raise invalid(
                f"invalid field {name!r:.80} in update_mask: updatable fields are "
                f"{', '.join(_MUTABLE)}"
            )
    group = await groups.update(gateway, call.site.spawn, key_of(given), _settings(given, names))
    return await _shown(gateway, group)


async def delete_group(call: Call, request: Message) -> Message:
    await groups.delete(call.gateway, call.site.spawn, key_of(request))
    return {}


def _given(request: Message, name: str) -> Any:  # noqa: ANN401
    """Protobuf cannot tell a zero from an absent field."""
    value = request.get(name)
    return (
        None
        if value == "unspecified" and name in ("ack_mode", "backpressure", "status")
        else value or None
    )


def _settings(request: Message, names: tuple[str, ...]) -> Message:
    return {name: _given(request, name) or ConsumerGroup._field_defaults[name] for name in names}


async def _shown(gateway: Gateway, group: ConsumerGroup) -> Message:
    where, members = groups.place(gateway, group), 0
    with suppress(NotFoundError):
        info = await gateway.ask(GroupInfo(*where), gateway.home(where.stream))
        members = sum(each.active for each in info.consumers)
    return {**group._asdict(), "member_count": members}
