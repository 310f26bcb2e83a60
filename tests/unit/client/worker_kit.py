"""A group that is a list, for tests of stream workers."""

import asyncio
from collections.abc import AsyncGenerator, Iterable
from contextlib import asynccontextmanager

import pytest

from flo import FloClient, GroupMode, StreamContext, StreamID, StreamRecordHandler, StreamWorker
from flo.wire.messages import core as base
from flo.wire.messages import group as wire
from flo.wire.messages.outcomes import DeliveryOutcome, SettleResult
from flo.wire.messages.stream import Records, StreamId, StreamRecord
from tests.unit.client.fake_node import Action, FakeCluster, FakeNode, Park
from tests.unit.client.scripted import Scripted
from tests.unit.client.witness import Witness

OPTIONS = {"stream": "events", "group": "billing", "consumer": "me"}


KINDS = (
    wire.GroupAck,
    wire.GroupClaim,
    wire.GroupInfo,
    wire.GroupJoin,
    wire.GroupLeave,
    wire.GroupNack,
    wire.GroupPending,
    wire.GroupRead,
    wire.GroupSettle,
    wire.GroupTouch,
)


class Group:
    """The records of a stream, and who has which."""

    def __init__(self, node: FakeNode) -> None:
        self.node = node
        self.new: list[int] = []
        self.pending: dict[int, bytes] = {}
        self.acked: list[int] = []
        self.nacked: list[int] = []
        self.members: set[bytes] = set()
        self.read_sizes: list[int] = []
        self.claims: list[int] = []
        self.claimed: list[tuple[int, int]] = []
        """From where, and how many at most."""
        self.failures: list[Action] = []
        """What happens to the next reads instead."""
        self.lost_with_a_failure = 0
        """What was given away by the first of them."""
        self.tokens: dict[int, int] | None = None
        """How often each was delivered, if it hands out tokens."""
        self.lane: int | None = None
        self.reports: list[list[tuple[int, DeliveryOutcome]]] = []
        """What was settled, by request, without the renewals of leases."""
        self.held: list[int] = []
        self.lost: set[int] = set()

    def lose(self, time: int) -> None:
        """Another consumer gets it."""
        self.lost.add(time)
        self.pending[time] = b"other"

    def append(self, *times: int) -> None:
        self.new += times
        self.node.wake()

    def answer(self, body: base.Body) -> Action:
        match body:
            case wire.GroupInfo():
                settings = wire.GroupSettings(30_000, 10)
                return wire.GroupInfoResult(GroupMode.SHARED, settings, StreamId(0, 0), 0, 0, ())
            case wire.GroupJoin():
                self.members.add(body.consumer)
            case wire.GroupLeave():
                self.members.discard(body.consumer)
            case wire.GroupRead():
                return self._read(body)
            case wire.GroupAck():
                self.acked += self._settled(body.ids)
            case wire.GroupNack():
                self.nacked += self._settled(body.ids)
            case wire.GroupPending():
                return wire.PendingList(
                    tuple(
                        wire.PendingEntry(StreamId(time, 0), 1, owner)
                        for time, owner in sorted(self.pending.items())
                        if body.consumer in (None, owner)
                    )
                )
            case wire.GroupClaim():
                return self._claim(body)
            case wire.GroupTouch():
                self.held += [place.timestamp_ms for place in body.ids]
            case wire.GroupSettle():
                return self._settle(body)
            case _:
                pytest.fail(f"unexpected: {body}")
        return base.Done()

    def _read(self, body: wire.GroupRead) -> Action:
        if self.failures:
            if self.lost_with_a_failure:
                self.pending[self.lost_with_a_failure] = body.consumer
            return self.failures.pop(0)
        if not self.new:
            return Park()
        self.read_sizes.append(body.limit)
        taken, self.new = self.new[: body.limit], self.new[body.limit :]
        self.pending |= dict.fromkeys(taken, body.consumer)
        return Records(self._records(taken))

    def _claim(self, body: wire.GroupClaim) -> wire.Claimed:
        self.claims.append(body.min_idle_ms)
        self.claimed.append((body.start.timestamp_ms, body.limit))
        mine = [
            time
            for time, owner in sorted(self.pending.items())
            if time >= body.start.timestamp_ms and (body.min_idle_ms or owner == body.consumer)
        ]
        taken, rest = mine[: body.limit], mine[body.limit :]
        self.pending |= dict.fromkeys(taken, body.consumer)
        return wire.Claimed(self._records(taken), StreamId(rest[0], 0) if rest else None)

    def _settle(self, body: wire.GroupSettle) -> SettleResult:
        assert self.tokens is not None
        lost: list[int] = []
        reports: list[tuple[int, DeliveryOutcome]] = []
        for place, ((time, _), token, outcome, _) in enumerate(body.items):
            if outcome is DeliveryOutcome.HELD:
                self.held.append(time)
            else:
                reports.append((time, outcome))
            if time in self.lost or token not in (0, self.tokens.get(time)):
                lost.append(place)
            elif outcome is not DeliveryOutcome.HELD:
                self.pending.pop(time, None)
                (self.acked if outcome is DeliveryOutcome.DONE else self.nacked).append(time)
        if reports:
            self.reports.append(reports)
        return SettleResult(tuple(lost))

    def _records(self, times: Iterable[int]) -> tuple[StreamRecord, ...]:
        times = list(times)
        if self.tokens is not None:
            for time in times:
                self.tokens[time] = self.tokens.get(time, 0) + 1
        tokens = self.tokens or {}
        return tuple(
            StreamRecord(
                StreamId(time, 0), b"%d" % time, (), 0, 0, b"e", tokens.get(time, 0), self.lane
            )
            for time in times
        )

    def _settled(self, ids: Iterable[StreamId]) -> list[int]:
        times = [place.timestamp_ms for place in ids]
        return [time for time in times if self.pending.pop(time, None) is not None]


class Handler:
    """Keeps what it is given; `gate` lets it return."""

    def __init__(self) -> None:
        self.seen: list[StreamID] = []
        self.running = 0
        self.most = 0
        self.gate = asyncio.Event()
        self.gate.set()
        self.news = asyncio.Event()

    async def __call__(self, ctx: StreamContext) -> None:
        self.seen.append(ctx.stream_id)
        self.running += 1
        self.most = max(self.most, self.running)
        self.news.set()
        try:
            await self.gate.wait()
        finally:
            self.running -= 1

    async def until_running(self, count: int) -> None:
        while self.running < count:
            self.news.clear()
            await self.news.wait()


class Setup:
    """A client, the group, and workers on it."""

    def __init__(self, client: FloClient, group: Group) -> None:
        self.client = client
        self.group = group
        self.node = group.node

    def worker(self, handler: StreamRecordHandler, **options: object) -> StreamWorker:
        return self.client.new_stream_worker(**(OPTIONS | options), handler=handler)  # type: ignore[arg-type]

    @asynccontextmanager
    async def working(
        self, handler: StreamRecordHandler, **options: object
    ) -> AsyncGenerator[StreamWorker]:
        """A worker that runs, and has ended in good order afterwards."""
        worker = self.worker(handler, **options)
        async with asyncio.TaskGroup() as tasks, worker:
            tasks.create_task(worker.start())
            yield worker

    async def until_settled(self, count: int) -> None:
        """So many records are acknowledged or given back."""
        await self.node.until(lambda _: len(self.group.acked) + len(self.group.nacked) >= count)

    async def until_parked(self) -> None:
        """A read waits for records."""
        await self.node.until(lambda node: any(each.parked for each in node.connections))


@asynccontextmanager
async def group_setup(witness: Witness | None = None) -> AsyncGenerator[Setup]:
    """A client of a node with such a group."""
    async with (
        FakeCluster() as cluster,
        FloClient(cluster.endpoints, observer=witness) as client,
    ):
        (node,) = cluster.nodes
        group = Group(node)
        there = Scripted(client, node)
        there.answers |= dict.fromkeys(KINDS, group.answer)
        yield Setup(client, group)
