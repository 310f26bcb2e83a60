"""Consumer groups as a whole, their settings and dead letters: a part of `client.stream`."""

from collections.abc import Callable, Iterable
from typing import cast

from flo._rpc.caller import Caller
from flo._validation.checks import ms_within, options_of, retries_of
from flo._validation.names import decode_key, encode_key, encode_namespace, encode_text
from flo._validation.stream_arguments import (
    claim_result,
    id_of,
    place_of,
    records_limit,
    settings_of,
    wire_id,
    wire_ids,
)
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.stream_types import (
    FIRST_ID,
    GroupInfo,
    GroupMember,
    GroupSummary,
    StreamClaimResult,
    StreamGroupConfigureOptions,
    StreamGroupCreateOptions,
    StreamGroupJoinOptions,
    StreamID,
)
from flo.wire.limits import GROUP_LIST_LIMIT_MAX, LEASE_MS_MAX, READ_LIMIT_MAX
from flo.wire.messages import group as wire
from flo.wire.messages.core import Body, Deleted, Result
from flo.wire.messages.outcomes import Retries
from flo.wire.messages.queue import Purged
from flo.wire.routing import stream_home

_MODES = tuple(wire.GroupMode)


class GroupAdministration:
    """The operations on groups, their consumers and dead letters."""

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

    async def group_create(
        self,
        stream: str,
        group: str,
        options: StreamGroupCreateOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Creates a consumer group with its own settings.

        Groups with default settings are created by their first read.

        Raises ConflictError when the group exists in another mode.

        Example:
            options = StreamGroupCreateOptions(mode=GroupMode.EXCLUSIVE, max_deliver=3)
            await client.stream.group_create("events", "ledger", options)
        """
        options = options_of(options, StreamGroupCreateOptions)
        if options.mode not in _MODES:
            raise ValidationError(f"mode of {options.mode!r}: give a GroupMode")
        namespace, name = self._place(stream, options.namespace)
        body = wire.GroupCreate(
            namespace,
            name,
            group_name(group, "group"),
            options.mode,
            wire_id(options.start),
            options.tail,
            settings_of(options),
        )
        retries = retries_of(options.retry_ms, options.retry_max_ms)
        await self._write(body, name, timeout_ms)
        await self._set_retries(body, retries, timeout_ms)

    async def group_configure(
        self,
        stream: str,
        group: str,
        options: StreamGroupConfigureOptions,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Changes the settings of a group. Its mode never changes.

        Raises NotFoundError when there is no such stream or group.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            options = StreamGroupConfigureOptions(max_deliver=3, retry_ms=5000)
            await client.stream.group_configure("events", "billing", options)
        """
        options = options_of(options, StreamGroupConfigureOptions)
        namespace, name = self._place(stream, options.namespace)
        body = wire.GroupConfigure(
            namespace, name, group_name(group, "group"), settings_of(options)
        )
        retries = retries_of(options.retry_ms, options.retry_max_ms)
        await self._write(body, name, timeout_ms)
        await self._set_retries(body, retries, timeout_ms)

    async def group_join(
        self,
        stream: str,
        group: str,
        consumer: str,
        options: StreamGroupJoinOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Adds a consumer to a group, and creates the group if needed. Reading does that too.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupJoinOptions).namespace)
        body = wire.GroupJoin(
            namespace, name, group_name(group, "group"), group_name(consumer, "consumer")
        )
        await self._write(body, name, timeout_ms)

    async def group_leave(
        self,
        stream: str,
        group: str,
        consumer: str,
        options: StreamGroupJoinOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Removes a consumer from a group. Records it has not acknowledged stay pending.

        Example:
            await client.stream.group_leave("events", "billing", "worker-1")
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupJoinOptions).namespace)
        body = wire.GroupLeave(
            namespace, name, group_name(group, "group"), group_name(consumer, "consumer")
        )
        await self._write(body, name, timeout_ms)

    async def group_info(
        self,
        stream: str,
        group: str,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> GroupInfo:
        """Returns position and consumers of a group. One that does not exist looks like a new one.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            print((await client.stream.group_info("events", "billing")).lag)
        """
        space, name = self._place(stream, namespace)
        body = wire.GroupInfo(space, name, group_name(group, "group"))
        found = cast(wire.GroupInfoResult, await self._read(body, name, timeout_ms))
        return GroupInfo(
            found.mode,
            id_of(found.cursor),
            found.pending,
            found.lag,
            found.settings.ack_timeout_ms or 0,
            found.settings.max_deliver or 0,
            [GroupMember(decode_key(who), count, active) for who, count, active in found.consumers],
            found.dead,
            found.retries.first_ms,
            found.retries.max_ms,
            found.has_more,
        )

    async def groups(
        self, stream: str, *, namespace: str | None = None, timeout_ms: Duration | None = None
    ) -> list[GroupSummary]:
        """Lists the consumer groups of a stream, by name.

        Those that are `kept` belonged to a stream of this name that was deleted: only their
        settings are left, until `group_delete`, or until the stream is there again.

        Example:
            await client.stream.group_join("events", "billing", "worker-1")
            for group in await client.stream.groups("events"):
                print(group.name, group.consumers, group.lag)  # billing 1 0
        """
        space, name = self._place(stream, namespace)
        found: list[GroupSummary] = []
        cursor: bytes | None = b""
        while cursor is not None:
            body = wire.GroupList(space, name, GROUP_LIST_LIMIT_MAX, cursor)
            page = cast(wire.GroupListing, await self._read(body, name, timeout_ms))
            found += (GroupSummary(decode_key(each.name), *each[1:]) for each in page.groups)
            cursor = page.cursor
        return found

    async def group_delete(
        self,
        stream: str,
        group: str,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> bool:
        """Deletes a group; returns whether it existed. The records stay.

        Example:
            await client.stream.group_delete("events", "billing")
        """
        space, name = self._place(stream, namespace)
        body = wire.GroupDelete(space, name, group_name(group, "group"))
        return bool(cast(Deleted, await self._write(body, name, timeout_ms)).existed)

    async def group_dlq_list(
        self,
        stream: str,
        group: str,
        start_id: StreamID = FIRST_ID,
        count: int = 100,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> StreamClaimResult:
        """Lists the dead letters of a group that are still in its stream, from `start_id` on.

        Lists up to `count`, at most 1,000; continue with `next_cursor` until it is `done`.

        Example:
            for letter in (await client.stream.group_dlq_list("events", "billing")).records:
                print(letter.id, letter.payload)
        """
        space, name = self._place(stream, namespace)
        body = wire.GroupDlqList(
            space, name, group_name(group, "group"), place_of(start_id), records_limit(count)
        )
        return claim_result(await self._read(body, name, timeout_ms))

    async def group_dlq_requeue(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID] | None = None,
        *,
        delay_ms: Duration = 0,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Delivers dead letters to the group again, with a delivery count of 0; None: all.

        They are delivered after `delay_ms`. Others are ignored. Returns for how many it asked.

        Example:
            await client.stream.group_dlq_requeue("events", "billing", delay_ms=60_000)
        """
        space, name = self._place(stream, namespace)
        pause_ms = ms_within("delay_ms", delay_ms, 0, LEASE_MS_MAX)
        where = (space, name, group_name(group, "group"))
        if ids is not None:
            asked = wire_ids(ids)
            await self._write(wire.GroupDlqRequeue(*where, asked, pause_ms), name, timeout_ms)
            return len(asked)
        count, start, done = 0, FIRST_ID, False
        while not done:
            page = wire.GroupDlqList(*where, place_of(start), READ_LIMIT_MAX)
            found = claim_result(await self._read(page, name, timeout_ms))
            start, done = found.next_cursor, found.done
            asked = wire_ids(record.id for record in found.records)
            if asked:
                await self._write(wire.GroupDlqRequeue(*where, asked, pause_ms), name, timeout_ms)
            count += len(asked)
        return count

    async def group_dlq_purge(
        self,
        stream: str,
        group: str,
        *,
        namespace: str | None = None,
        timeout_ms: Duration | None = None,
    ) -> int:
        """Forgets all dead letters of a group; returns how many there were.

        The records stay in the stream, and in the stream of dead letters, `events.dlq`.

        Example:
            print(await client.stream.group_dlq_purge("events", "billing"), "dead letters")
        """
        space, name = self._place(stream, namespace)
        body = wire.GroupDlqPurge(space, name, group_name(group, "group"))
        return cast(Purged, await self._write(body, name, timeout_ms)).removed

    async def _set_retries(
        self,
        of: wire.GroupCreate | wire.GroupConfigure,
        retries: Retries | None,
        timeout_ms: Duration | None,
    ) -> None:
        if retries is not None:
            body = wire.GroupSetRetries(of.namespace, of.stream, of.group, retries)
            await self._write(body, of.stream, timeout_ms)

    async def _write(self, body: Body, name: bytes, timeout_ms: Duration | None) -> Result:
        caller = self._caller()
        partition = caller.partition_of(_namespace_of(body), stream_home(name))
        return await caller.call(body, partition=partition, is_write=True, timeout_ms=timeout_ms)

    async def _read(
        self, body: Body, name: bytes, timeout_ms: Duration | None, wait_ms: int = 0
    ) -> Result:
        caller = self._caller()
        partition = caller.partition_of(_namespace_of(body), stream_home(name))
        return await caller.call(body, partition=partition, timeout_ms=timeout_ms, wait_ms=wait_ms)

    def _place(self, stream: str, override: str | None) -> tuple[bytes, bytes]:
        namespace = self._namespace(override)
        return namespace, encode_key(namespace, stream, "stream name")

    def _namespace(self, override: str | None) -> bytes:
        return self._default_namespace if override is None else encode_namespace(override)


def _namespace_of(body: Body) -> bytes:
    return cast(wire.GroupDelete, body).namespace


def group_name(name: str, what: str) -> bytes:
    encoded = encode_text(name, f"{what} name")
    if not 1 <= len(encoded) <= 255 or b"\x00" in encoded:
        raise ValidationError(f"{what} name of {len(encoded)} bytes: 1 to 255, without NUL")
    return encoded
