"""The deliveries of consumer groups: a part of `client.stream`."""

from collections.abc import Iterable
from typing import cast

from flo._group_admin import GroupAdministration, group_name
from flo._validation.checks import block_ms_of, ms_within, ms_within_if_given, options_of
from flo._validation.names import decode_key, encode_text
from flo._validation.stream_arguments import (
    claim_result,
    id_of,
    ids_of,
    place_of,
    read_result,
    records_limit,
)
from flo._worker.acks import GroupDesk
from flo.argument_types import Duration
from flo.stream_types import (
    FIRST_ID,
    PendingEntry,
    StreamClaimResult,
    StreamGroupAckOptions,
    StreamGroupNackOptions,
    StreamGroupReadOptions,
    StreamGroupTouchOptions,
    StreamID,
    StreamReadResult,
)
from flo.wire.limits import LEASE_MS_MAX
from flo.wire.messages import group as wire
from flo.wire.messages.outcomes import Outcome
from flo.wire.routing import stream_home


class GroupOperations(GroupAdministration):
    """The operations on consumer groups."""

    async def group_read(
        self,
        stream: str,
        group: str,
        consumer: str,
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamReadResult:
        """Reads records for a consumer: first those to be delivered again, then new ones.

        No other consumer gets them until they are returned, or not acknowledged in time.

        Example:
            options = StreamGroupReadOptions(count=10, block_ms=5000)
            taken = await client.stream.group_read("events", "billing", "worker-1", options)
            done = [record.id for record in taken.records]
            await client.stream.group_ack("events", "billing", done)
        """
        return await self._group_take((stream, group, consumer), options, timeout_ms=timeout_ms)

    async def group_ack(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupAckOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Acknowledges records.

        It also counts after the end of the ack timeout, unless another consumer has got the record
        since: then it is ignored. So are ids that are not pending.

        Raises NotFoundError when there is no such stream or group.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            done = [record.id for record in taken.records]
            await client.stream.group_ack("events", "billing", done)
        """
        options = options_of(options, StreamGroupAckOptions)
        desk = self._group_desk(stream, group, options.consumer, options.namespace)
        await desk.report_all(ids_of(ids), Outcome.DONE, timeout_ms=timeout_ms)

    async def group_nack(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupNackOptions | None = None,
        *,
        delay_ms: Duration | None = None,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Returns records, to be delivered again, at once or after `delay_ms`.

        What another consumer has got since is ignored. A delay gives up the order of an exclusive
        or key-shared group: later records do not wait for these.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            failed = [record.id for record in taken.records]
            await client.stream.group_nack("events", "billing", failed, delay_ms=5000)
        """
        options = options_of(options, StreamGroupNackOptions)
        given = options.delay_ms if delay_ms is None else delay_ms
        pause_ms = ms_within("delay_ms", given, 0, LEASE_MS_MAX)
        desk = self._group_desk(stream, group, options.consumer, options.namespace)
        await desk.report_all(ids_of(ids), Outcome.BACK, pause_ms or None, timeout_ms=timeout_ms)

    async def group_touch(
        self,
        stream: str,
        group: str,
        ids: Iterable[StreamID],
        options: StreamGroupTouchOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Extends the ack timeout of records. What another consumer has got since is ignored.

        Example:
            taken = await client.stream.group_read("events", "billing", "worker-1")
            slow = [record.id for record in taken.records]
            await client.stream.group_touch("events", "billing", slow)
        """
        options = options_of(options, StreamGroupTouchOptions)
        extend_ms = ms_within_if_given("extend_ms", options.extend_ms, 0, LEASE_MS_MAX)
        desk = self._group_desk(stream, group, options.consumer, options.namespace)
        await desk.report_all(ids_of(ids), Outcome.HELD, extend_ms, timeout_ms=timeout_ms)

    async def group_claim(
        self,
        stream: str,
        group: str,
        consumer: str,
        min_idle_ms: Duration,
        start_id: StreamID = FIRST_ID,
        count: int = 100,
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> StreamClaimResult:
        """Moves pending records to a consumer, from `start_id` on.

        With a `min_idle_ms` of 0, it returns only the consumer's own records; otherwise also those
        of others that were delivered at least that long ago. Records that the consumer already has
        are returned again: this counts as a delivery and restarts their ack timeout, but never
        takes them away.

        Example:
            claimed = await client.stream.group_claim("events", "billing", "worker-2", 60_000)
            print(len(claimed.records), claimed.done)
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupReadOptions).namespace)
        idle_ms = ms_within("min_idle_ms", min_idle_ms, 0, LEASE_MS_MAX)
        body = wire.GroupClaim(
            namespace,
            name,
            group_name(group, "group"),
            group_name(consumer, "consumer"),
            idle_ms,
            place_of(start_id),
            records_limit(count),
        )
        return claim_result(await self._write(body, name, timeout_ms))

    async def group_pending(
        self,
        stream: str,
        group: str,
        consumer: str = "",
        options: StreamGroupReadOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> list[PendingEntry]:
        """Lists delivered records without an acknowledgement, of one consumer or all; up to 1,000.

        For one consumer, it searches only the oldest 10,000 of the group.

        Example:
            for entry in await client.stream.group_pending("events", "billing"):
                print(entry.id, entry.consumer, entry.delivery_count)
        """
        namespace, name = self._place(stream, options_of(options, StreamGroupReadOptions).namespace)
        who = group_name(consumer, "consumer") if consumer else None
        body = wire.GroupPending(namespace, name, group_name(group, "group"), who)
        result = cast(wire.PendingList, await self._read(body, name, timeout_ms))
        return [
            PendingEntry(id_of(place), decode_key(owner), deliveries)
            for place, deliveries, owner in result.entries
        ]

    async def _group_take(
        self,
        place: tuple[str, str, str],
        options: StreamGroupReadOptions | None,
        *,
        timeout_ms: Duration | None = None,
        returns: bool = False,
        expires: bool = False,
    ) -> StreamReadResult:
        """As `group_read`; with `returns`, the records come back when the connection ends, with
        `expires` 30 s later, unless their leases were renewed."""
        options = options_of(options, StreamGroupReadOptions)
        wait_ms = block_ms_of(options.block_ms)
        stream, group, consumer = place
        namespace, name = self._place(stream, options.namespace)
        body = wire.GroupRead(
            namespace,
            name,
            group_name(group, "group"),
            group_name(consumer, "consumer"),
            records_limit(options.count),
            wait_ms,
        )
        caller = self._caller()
        result = await caller.call(
            body,
            partition=caller.partition_of(namespace, stream_home(name)),
            # As with a dequeue, a blocking read does not use the client's session.
            is_write=not wait_ms,
            timeout_ms=timeout_ms,
            wait_ms=wait_ms,
            returns=returns,
            expires=expires,
        )
        return read_result(result)

    def _group_desk(self, stream: str, group: str, consumer: str, space: str | None) -> GroupDesk:
        namespace, name = self._place(stream, space)
        where = (namespace, name, group_name(group, "group"))
        return GroupDesk(self._caller, where, encode_text(consumer, "consumer name"))
