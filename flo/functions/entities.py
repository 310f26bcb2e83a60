"""Appends to entities and reads them."""

from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from typing import Any

from flo._rpc.caller import RpcCaller
from flo._validation.checks import within_if_given
from flo.functions._sourcing import entities as _entities
from flo.functions._sourcing.entity_appends import append
from flo.functions._sourcing.entity_rows import VERSION_MAX, EntityKeys
from flo.functions._sourcing.log import public
from flo.functions._store.arguments import name_of
from flo.functions._store.event_records import decode_event, new_event
from flo.functions._store.gateway import Gateway
from flo.functions.entity_types import Appended, EntityInfo, EntitySnapshot
from flo.functions.event_types import Event
from flo.functions.upcasters import Upcasters, checked_upcasters


class EntityOperations:
    """Operations on event-sourced entities, available as `client.entities`.

    An entity, such as an order, is stored as the list of its events. These have the versions 1, 2,
    3 and so on, and also appear in the namespace's event log.

    Example:
        await client.entities.append("order-7", "order.placed", {"total": 30}, type="order")
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    async def append(
        self,
        entity_id: str,
        name: str,
        data: object = None,
        *,
        type: str | None = None,
        expected_version: int | None = None,
        key: str | None = None,
        metadata: Mapping[str, Any] | None = None,
        schema_version: int = 1,
    ) -> Appended:
        """Appends an event to an entity. Like `emit`, this starts functions and ends waits.

        Args:
            entity_id: The entity's id.
            name: The event's name.
            data: The event's data, up to 512 KiB as JSON.
            type: The entity's type, set by its first event (default "entity").
            expected_version: The version that the entity must have; 0 if it must be new.
            key: An idempotency key. Repeating it for this entity returns the first result.
            metadata: Additional data, up to 8 KiB as JSON.
            schema_version: The version of the data's schema, from 1 (default). See `Upcasters`.

        Returns:
            An `Appended` with the event's id and the entity's new version.

        Raises:
            ConflictError: The entity is deleted, or has another version, which the message names.
            ValidationError: An argument is invalid.

        Example:
            first = await client.entities.append("cart-1", "cart.opened", expected_version=0)
            print(first.version)  # 1
        """
        entity = EntityKeys(self._gateway, entity_id)
        expected = within_if_given("expected_version", expected_version, 0, VERSION_MAX)
        now_ms = self._gateway.now_ms()
        event = new_event(name, data, now_ms, key, schema_version=schema_version, metadata=metadata)
        return await append(entity, event, kind=type, expected=expected)

    async def read(
        self,
        entity_id: str,
        *,
        start: int | None = None,
        limit: int | None = None,
        backwards: bool = False,
        upcasters: Upcasters | None = None,
    ) -> AsyncGenerator[Event, None]:
        """Yields an entity's existing events, oldest first; none if the entity does not exist.

        Args:
            entity_id: The entity's id.
            start: The version of the first event to yield.
            limit: Maximum number of events. Default: all.
            backwards: Yield the newest first.
            upcasters: Convert each event to its latest version.

        Raises:
            UpcastError: An event cannot be converted.

        Example:
            await client.entities.append("cart-2", "item.added", {"sku": "tea"})
            async for event in client.entities.read("cart-2"):
                print(event.entity_version, event.name, event.data)
        """
        upcast = checked_upcasters(upcasters).apply
        within_if_given("start", start, 1, VERSION_MAX)
        within_if_given("limit", limit, 0, VERSION_MAX)
        entity = EntityKeys(self._gateway, entity_id)
        if (info := await entity.info()) is not None:
            versions = _entities.span_of(info, start, limit, backwards=backwards)
            async with aclosing(_entities.records(entity, versions)) as records:
                async for record in records:
                    yield upcast(public(*decode_event(record)))

    async def info(self, entity_id: str) -> EntityInfo | None:
        """Returns an entity's type and version; None if it has no events.

        Args:
            entity_id: The entity's id.

        Example:
            print(await client.entities.info("cart-0"))  # None
        """
        return await EntityKeys(self._gateway, entity_id).info()

    async def list(
        self,
        *,
        type: str | None = None,
        prefix: str = "",
        deleted: bool = False,
    ) -> AsyncGenerator[EntityInfo, None]:
        """Yields the namespace's entities, sorted by id.

        Args:
            type: Only entities of this type.
            prefix: Only ids with this prefix. Other entities are not scanned.
            deleted: Include deleted entities.

        Example:
            async for entity in client.entities.list(type="order"):
                print(entity.id, entity.version)
        """
        if type is not None:
            name_of("entity type", type)
        start = b"" if prefix == "" else name_of("prefix", prefix)
        async with aclosing(_entities.heads(self._gateway, start)) as heads:
            async for info in heads:
                if type in (None, info.type) and (deleted or not info.deleted):
                    yield info

    async def save_snapshot(self, entity_id: str, version: int, state: object) -> None:
        """Stores a snapshot of an entity's state.

        Args:
            entity_id: The entity's id.
            version: The version of the last event that the state includes.
            state: The state, up to 1,000 KiB as JSON.

        Raises:
            NotFoundError: The entity does not exist.
            ConflictError: The entity is deleted.
            ValidationError: An argument is invalid.

        Example:
            added = await client.entities.append("cart-3", "item.added", {"sku": "tea"})
            await client.entities.save_snapshot("cart-3", added.version, {"items": ["tea"]})
        """
        await _entities.save_snapshot(EntityKeys(self._gateway, entity_id), version, state)

    async def snapshot(
        self, entity_id: str, *, at_most: int | None = None
    ) -> EntitySnapshot | None:
        """Returns the entity's snapshot with the highest version, or None if there is none.

        Args:
            entity_id: The entity's id.
            at_most: Ignore snapshots above this version.

        Example:
            saved = await client.entities.snapshot("cart-4")
            start = saved.version + 1 if saved else 1
        """
        within_if_given("at_most", at_most, 1, VERSION_MAX)
        entity = EntityKeys(self._gateway, entity_id)
        info = await entity.info()
        return None if info is None else await _entities.snapshot(entity, info, at_most)

    async def delete(self, entity_id: str, *, purge: bool = False) -> bool:
        """Closes an entity permanently with the event `$stream.deleted`, and deletes its snapshots.

        Args:
            entity_id: The entity's id.
            purge: Also delete its earlier events. Their records remain in the namespace's event
                log.

        Returns:
            Whether the entity existed.

        Example:
            await client.entities.append("cart-5", "cart.opened")
            print(await client.entities.delete("cart-5", purge=True))  # True
        """
        return await _entities.delete(EntityKeys(self._gateway, entity_id), purge=purge) is not None
