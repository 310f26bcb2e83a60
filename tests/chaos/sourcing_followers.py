"""Those who follow the events: subscribers, a consumer group, and readers of projections."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

from ironflow import NO_TIMEOUT, AsyncIronflowRPC, IronflowError
from ironflow.rpc import v1
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidMessage, InvalidStatus

from tests.chaos.ironflow_traffic import Calls, raise_if_cancelled
from tests.chaos.sourcing_app import OF_APP, PARTITIONED, WHOLE
from tests.chaos.sourcing_traffic import ACCOUNTS, Traffic
from tests.histories.sourcing import FOLDED, Query, Reading, initial
from tests.ironflow.kit import plain, request

TABLE = "rows"
STATES = [(WHOLE, ""), *((name, each) for name in (PARTITIONED, OF_APP) for each in ACCOUNTS)]
_ALL = "events:>"
_GROUP = "clerks"
_PAUSE_S = 0.2
_DROPPED = 20
"""One of so many deliveries is not acknowledged."""
_PAGE = 5000


class Message(NamedTuple):
    event: str
    topic: str
    sequence: int


class Subscriber:
    """Subscribes again and again, each time after the last sequence that it has got."""

    def __init__(self, calls: Calls, pattern: str = _ALL) -> None:
        self._calls, self._pattern = calls, pattern
        self.seen: list[Message] = []
        self.connections = 0
        """Those that a node has confirmed, which only a WebSocket shows."""

    async def by_connect(self, rpc: AsyncIronflowRPC) -> None:
        await self._follow(partial(self._of_connect, rpc))

    async def by_socket(self, urls: Sequence[str]) -> None:
        await self._follow(partial(self._of_socket, urls))

    async def _follow(self, subscribe: Callable[[int], AsyncIterator[Message]]) -> None:
        while True:
            try:
                async with aclosing(subscribe(self.seen[-1].sequence if self.seen else 0)) as found:
                    async for each in found:
                        self.seen.append(each)
            except IronflowError as error:
                self._calls.excuse(error)
            except (OSError, ConnectionClosed, InvalidMessage):
                self._calls.failed["no socket"] += 1
            except InvalidStatus as error:
                if error.response.status_code != 503:
                    raise
            await asyncio.sleep(_PAUSE_S)

    async def _of_connect(self, rpc: AsyncIronflowRPC, after: int) -> AsyncIterator[Message]:
        options = v1.SubscribeOptions(start_after_sequence=after)
        given = v1.SubscribeRequest(pattern=self._pattern, options=options)
        async with aclosing(rpc.pubsub.subscribe(given, timeout=NO_TIMEOUT)) as found:
            async for each in found:
                yield Message(each.event_id, each.topic, each.sequence)

    async def _of_socket(self, urls: Sequence[str], after: int) -> AsyncIterator[Message]:
        url = f"ws{self._calls.rng.choice(urls).removeprefix('http')}/ws"
        options = {"startAfterSequence": after, "includeMetadata": True}
        subscription = {"pattern": self._pattern, "options": options}
        async with connect(url, proxy=None, close_timeout=1) as socket:
            await socket.send(json.dumps({"type": "subscribe", "subscription": subscription}))
            async for text in socket:
                match json.loads(text):
                    case {"type": "event", "eventId": event, "topic": topic, "meta": meta}:
                        yield Message(event, topic, int(meta["sequence"]))
                    case {"results": [{"status": "ok"}]}:
                        self.connections += 1
                    case {"results": [refusal]} | refusal:
                        raise IronflowError(text, code=refusal["code"].lower())


class Group:
    """Members join at any node, and acknowledge at any."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls
        self.handled: Counter[str] = Counter()
        self.dropped = 0

    async def create(self) -> None:
        fields = {"ack_mode": "ACK_MODE_MANUAL", "max_redeliveries": -1, "redeliver_delay_ms": 2000}
        fields["max_inflight"] = 10  # More would come again before a slow member has reached them.
        given = request(v1.CreateConsumerGroupRequest, name=_GROUP, pattern=_ALL, **fields)
        try:
            await self._calls.rpc(lambda rpc: rpc.pubsub.create_consumer_group(given))
        except IronflowError as error:
            if error.code != "already_exists":
                raise

    async def consume(self) -> None:
        while True:
            try:
                await self._join(self._calls.rng.choice(self._calls.rpcs))
            except IronflowError as error:
                self._calls.excuse(error)
            await asyncio.sleep(_PAUSE_S)

    async def _join(self, rpc: AsyncIronflowRPC) -> None:
        given, rng = v1.JoinConsumerGroupRequest(group_name=_GROUP), self._calls.rng
        async with aclosing(rpc.pubsub.join_consumer_group(given, timeout=NO_TIMEOUT)) as events:
            async for each in events:
                if (self.handled.total() + self.dropped) % _DROPPED == 0:
                    self.dropped += 1
                    continue
                self.handled[each.event_id] += 1
                fields = {"consumer_id": each.subscription_id, "event_id": each.event_id}
                ack = v1.AckEventRequest(group_name=_GROUP, ack_type=v1.AckType.ACK, **fields)
                try:
                    await rng.choice(self._calls.rpcs).pubsub.ack_event(ack)
                    raise_if_cancelled()
                except IronflowError as error:
                    self._calls.excuse(error)


class Readers:
    """Read the managed states at any node, and the SQL table at each."""

    def __init__(self, calls: Calls, traffic: Traffic) -> None:
        self._calls, self._traffic = calls, traffic
        self.readings: list[Reading] = []
        self.queries: list[Query] = []
        self.rebuilds: list[tuple[str, float, float]] = []
        """Each was in progress between these moments."""

    async def create_table(self) -> None:
        given = v1.CreateSQLProjectionRequest(
            name=TABLE,
            table_sql=f"CREATE TABLE proj_{TABLE} (place INTEGER PRIMARY KEY, event TEXT)",
            event_handlers=dict.fromkeys(
                FOLDED, f"INSERT INTO proj_{TABLE} (event) VALUES (:event_id)"
            ),
        )
        await self._calls.rpc(lambda rpc: rpc.projections.create_sql(given))

    async def read(self, name: str, account: str) -> Reading:
        given = v1.GetProjectionRequest(name=name, partition=account)
        state = plain(await self._calls.rpc(lambda rpc: rpc.projections.get(given))).get("state")
        state = {**state, "count": int(state["count"])} if state else initial()
        self.readings.append(reading := Reading(name, account, state))
        return reading

    async def keep_reading(self) -> None:
        while True:
            for each in STATES:
                await self.read(*each)
                await asyncio.sleep(_PAUSE_S / 2)

    async def keep_querying(self, node: int, rpc: AsyncIronflowRPC) -> None:
        given = v1.QuerySQLProjectionRequest(name=TABLE, order_by="place DESC", limit=1)

        async def query() -> Query:
            due, found = self._traffic.latest.id, await rpc.projections.query_sql(given)
            return Query(
                node, found.total_count, found.rows[0].values[1] if found.rows else "", due
            )

        while True:
            self.queries.append(await self._calls.insist(query))
            await asyncio.sleep(2 * _PAUSE_S)

    async def table(self, rpc: AsyncIronflowRPC) -> list[str]:
        events: list[str] = []
        while True:
            page = {"order_by": "place", "limit": _PAGE, "offset": len(events)}
            given = v1.QuerySQLProjectionRequest(name=TABLE, **page)
            rows = (await self._calls.insist(partial(rpc.projections.query_sql, given))).rows
            if not rows:
                return events
            events += [each.values[1] for each in rows]

    async def rebuild(self, name: str) -> None:
        """Returns when it is completed."""
        given, job = v1.RebuildProjectionRequest(name=name), v1.GetRebuildJobRequest(name=name)
        await self._calls.rpc(lambda rpc: rpc.projections.rebuild(given))
        since = to = time.monotonic()
        while True:
            asked = time.monotonic()
            found = await self._calls.rpc(lambda rpc: rpc.projections.get_rebuild_job(job))
            if found.job.status == "completed":
                return self.rebuilds.append((name, since, to))
            assert found.job.status == "running", found
            to = asked
            await asyncio.sleep(_PAUSE_S)
