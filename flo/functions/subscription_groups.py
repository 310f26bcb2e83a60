"""Manages the groups whose members share the events of a subscription."""

import builtins
from collections.abc import Callable, Mapping
from typing import Any

from flo._rpc.caller import RpcCaller
from flo._validation.checks import within
from flo.argument_types import Duration
from flo.exceptions import ConflictError, NotFoundError, ValidationError
from flo.functions._sourcing import groups
from flo.functions._sourcing.group_member import ACK_WAIT_MS_MIN
from flo.functions._sourcing.groups import ConsumerGroup, in_background, key_of
from flo.functions._sourcing.subscribing import REPLAY_MAX, TopicFilter
from flo.functions._store.arguments import span_ms
from flo.functions._store.event_records import checked_metadata
from flo.functions._store.gateway import Gateway
from flo.functions.topic_types import SubscriptionGroupInfo
from flo.wire.messages.group import GroupInfo
from flo.wire.status import Ran, Reason

_ATTEMPTS_MAX = 255


class SubscriptionGroupOperations:
    """`client.subscription_groups`: the groups that `client.subscribe(..., group=)` joins. They are
    the consumer groups of Ironflow's SDKs.

    Example:
        await client.subscription_groups.create("auditors", "order.>", attempts=10)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    async def create(
        self,
        name: str,
        pattern: str,
        *,
        filter: str = "",
        replay: int = 0,
        attempts: int = 4,
        ack_wait: Duration = 5,
        max_pending: int = 100,
        metadata: Mapping[str, Any] | None = None,
    ) -> SubscriptionGroupInfo:
        """Creates a group, which keeps the matching events from now on for its members.

        If the group exists with these settings, it is returned unchanged.

        Args:
            name: Up to 128 bytes without spaces.
            pattern: As in `client.subscribe`.
            filter: As in `client.subscribe`.
            replay: Start with this many of the latest matching events, 0 (default) to 100,000.
            attempts: Deliveries of an event until it becomes a dead letter, up to 255 (default 4).
                0 is no limit.
            ack_wait: Seconds until an unacknowledged event is redelivered, 0.1 to a day
                (default 5).
            max_pending: Unacknowledged events for each member, 1 to 1,000 (default 100).
            metadata: Your own notes about the group; up to 8 KiB as JSON.

        Raises:
            ConflictError: The group exists with other settings.
            ValidationError: An argument is invalid, or the namespace has 1,000 groups.

        Example:
            group = await client.subscription_groups.create("mailers", "topic:mail.*")
            print(group.attempts, group.pending)  # 4 0
        """
        settings: dict[str, Any] = {"pattern": pattern, "filter_expr": filter}
        settings |= _settings_of(attempts, ack_wait, max_pending, metadata)
        replay = within("replay", replay, 0, REPLAY_MAX)
        gateway, key = self._gateway, key_of(name)
        group = await groups.create(gateway, in_background, key, settings, replay)
        group = group or (await groups.find(gateway, key))[0]
        is_same = TopicFilter(pattern).text == TopicFilter(group.pattern).text
        if not is_same or group._replace(**settings)._replace(pattern=group.pattern) != group:
            raise ConflictError(
                f"the subscription group {name!r} already exists with other settings: update or "
                "delete it",
                reason=Reason.CONDITION_FAILED,
                ran=Ran.NO,
            )
        return await self._info_of(group)

    async def get(self, name: str) -> SubscriptionGroupInfo:
        """Returns a group's settings and backlog.

        Args:
            name: The group's name.

        Raises:
            NotFoundError: The group does not exist.

        Example:
            await client.subscription_groups.create("billing", "invoice.*")
            print((await client.subscription_groups.get("billing")).members)  # 0
        """
        return await self._info_of((await groups.find(self._gateway, key_of(name)))[0])

    async def list(self) -> builtins.list[SubscriptionGroupInfo]:
        """Lists the groups by name.

        Example:
            for group in await client.subscription_groups.list():
                print(group.name, group.lag, group.dead)
        """
        found = await groups.listing(self._gateway)
        own = [each for each in found if each.namespace == groups.DEFAULT_NAMESPACE]
        return [await self._info_of(each) for each in own]

    async def update(
        self,
        name: str,
        *,
        pattern: str | None = None,
        filter: str | None = None,
        paused: bool | None = None,
        attempts: int | None = None,
        ack_wait: Duration | None = None,
        max_pending: int | None = None,
        metadata: Mapping[str, Any] | None = None,
    ) -> SubscriptionGroupInfo:
        """Changes the given settings. Members follow them from their next read of the log.

        Args:
            name: The group's name.
            pattern: A pattern of the same log: a group of events cannot change to topics.
            filter: As in `create`; "" removes it.
            paused: A paused group delivers nothing, and keeps its position.
            attempts: As in `create`.
            ack_wait: As in `create`.
            max_pending: As in `create`.
            metadata: As in `create`.

        Raises:
            NotFoundError: The group does not exist.
            ValidationError: An argument is invalid.

        Example:
            await client.subscription_groups.create("shipping", "order.paid")
            print((await client.subscription_groups.update("shipping", paused=True)).paused)  # True
        """
        given = {"pattern": pattern, "filter_expr": filter}
        settings = {field: value for field, value in given.items() if value is not None}
        settings |= _settings_of(attempts, ack_wait, max_pending, metadata)
        if paused is not None:
            settings["status"] = "paused" if paused else "active"
        group = await groups.update(self._gateway, in_background, key_of(name), settings)
        return await self._info_of(group)

    async def delete(self, name: str) -> bool:
        """Deletes a group with its position. The reads of its members raise `NotFoundError`.

        Args:
            name: The group's name.

        Returns:
            Whether the group existed.

        Example:
            print(await client.subscription_groups.delete("unknown"))  # False
        """
        try:
            await groups.delete(self._gateway, in_background, key_of(name))
        except NotFoundError:
            return False
        return True

    async def _info_of(self, group: ConsumerGroup) -> SubscriptionGroupInfo:
        gateway, place = self._gateway, groups.place(self._gateway, group)
        try:
            info = await gateway.ask(GroupInfo(*place), gateway.home(place.stream))
        except NotFoundError:  # Somebody has deleted the stream.
            counts = 0, 0, 0, 0
        else:
            counts = sum(each.active for each in info.consumers), info.pending, info.lag, info.dead
        return SubscriptionGroupInfo(
            *(group.name, group.id, place.stream.decode(), group.pattern, group.filter_expr),
            *(group.max_deliver, group.redeliver_delay_ms, group.max_inflight),
            group.metadata or {},
            group.status == "paused",
            *counts,
        )


def _settings_of(
    attempts: int | None,
    ack_wait: Duration | None,
    max_pending: int | None,
    metadata: Mapping[str, Any] | None,
) -> dict[str, Any]:
    """Those that are given, as fields of a definition."""
    settings: dict[str, Any] = {}
    if attempts is not None:
        settings["max_redeliveries"] = within("attempts", attempts, 0, _ATTEMPTS_MAX) - 1
    if ack_wait is not None:
        settings["redeliver_delay_ms"] = span_ms("ack_wait", ack_wait, ACK_WAIT_MS_MIN)
        if settings["redeliver_delay_ms"] > groups.DELAY_MS_MAX:
            raise ValidationError(f"ack_wait of {ack_wait!r}: must be at most a day")
    if max_pending is not None:
        settings["max_inflight"] = within("max_pending", max_pending, 1, groups.INFLIGHT_MAX)
    if metadata is not None:
        settings["metadata"] = checked_metadata(metadata)
    return settings
