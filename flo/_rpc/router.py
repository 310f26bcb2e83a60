"""Chooses the node for a request: the leader of its partition, or any node, which forwards it."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable

from flo._rpc.endpoints import Endpoint, parse_endpoint
from flo._rpc.pool import NodeConnectionPool
from flo._rpc.transport import Channel
from flo.exceptions import FloError, InvalidEndpointError
from flo.wire.messages.core import PartitionTable
from flo.wire.routing import partition_of

REFRESH_INTERVAL_S = 5.0
# While a partition has no connected leader: there may be an election.
REFRESH_INTERVAL_INCOMPLETE_S = 0.5
REFRESH_PAUSE_S = 0.1

_logger = logging.getLogger("flo")


class Router:
    """Keeps the partition table, and the channel to use for each partition.

    A wrong choice costs a hop between nodes, never an error. `on_renumbered` is called if the
    number of partitions has changed, which invalidates everything known about partitions.
    """

    def __init__(self, on_renumbered: Callable[[], None]) -> None:
        self._on_renumbered = on_renumbered
        self._pool: NodeConnectionPool | None = None
        self._leaders: list[Endpoint | None] = []
        # The chosen channel of each partition; reset whenever the choice may change.
        self._chosen: list[Channel | None] = []
        self._wanted = asyncio.Event()
        self._used = False
        self._was_used = False
        self._turn = 0
        self._in_table: set[Endpoint | None] = set()
        self._in_list: set[Endpoint | None] = set()
        self.silent: set[Channel] = set()
        """Open channels that are chosen only if there is no other."""
        self._draining: set[Channel] = set()
        """These come before the silent ones, and after all others."""

    def attach(self, pool: NodeConnectionPool) -> None:
        """Sets the connections to choose from; call it first."""
        self._pool = pool

    @property
    def pool(self) -> NodeConnectionPool:
        assert self._pool is not None, "attach() must be called before the pool is used"
        return self._pool

    @property
    def partition_count(self) -> int:
        """0 before the first table has arrived."""
        return len(self._leaders)

    @property
    def leaders_known(self) -> int:
        """Number of partitions whose leader's address is known."""
        return sum(leader is not None for leader in self._leaders)

    def partition_of(self, namespace: bytes, key: bytes) -> int:
        """The partition of a key. Only valid after the first table has arrived."""
        return partition_of(namespace, key, len(self._leaders))

    def channel(self, partition: int | None) -> Channel | None:
        """The channel for a request; None if no node is connected."""
        self._used = True
        if partition is None:
            return self._any()
        channel = self._chosen[partition]
        if channel is None:
            channel = self._chosen[partition] = self._choose(partition)
        return channel

    def chosen(self, partition: int | None) -> Channel | None:
        """For any thread: like `channel`, but None if a partition's choice is yet to be made."""
        self._used, chosen = True, self._chosen
        if partition is None:
            self._turn += 1
            preferred = self.preferred()
            return preferred[self._turn % len(preferred)] if preferred else None
        return chosen[partition] if partition < len(chosen) else None

    def other_channel(self, partition: int | None, avoid: Channel | None) -> Channel | None:
        """The channel for a retry: not the one just tried, if there is a choice."""
        channel = self.channel(partition)
        return self._any(avoid) if channel is avoid else channel

    def leads(self, channel: Channel) -> bool:
        """Whether the table names the channel's node as a leader."""
        return channel.endpoint in self._leaders or channel.peer in self._leaders

    def avoid(self, channel: Channel) -> None:
        """Chooses other channels until `trust`."""
        self.silent.add(channel)
        self.changed()

    def trust(self, channel: Channel) -> None:
        if channel in self.silent:
            self.silent.remove(channel)
            self.changed()

    def set_draining(self, channels: set[Channel]) -> None:
        if channels != self._draining:
            self._draining = channels
            self.changed()

    def preferred(self) -> list[Channel]:
        """The open channels that are neither silent nor draining."""
        return [each for each in self.pool.channels if not self._shuns(each)]

    def take_use(self) -> bool:
        """Whether the client has made a call since about the last time that this was asked."""
        was_used, self._was_used = self._was_used or self._used, False
        return was_used

    def changed(self) -> None:
        """Resets all choices after a connect or disconnect."""
        self._chosen = [None] * len(self._leaders)
        self.refresh()

    def refresh(self) -> None:
        """Requests a new table soon, once for any number of calls."""
        self._wanted.set()

    def learn(self, table: PartitionTable) -> None:
        """Replaces the partition table, unless the new one is empty.

        The latest one counts, whatever its version, as each node has its own numbering. Where it
        has no leader, the previous leader stays: it is as good a guess as any.
        """
        count = len(table.partitions)
        if not count:
            return
        renumbered = count != len(self._leaders)
        known_before = [None] * count if renumbered else self._leaders
        self._leaders = [
            (self._only_node() if row.leader == "" else _endpoint(row.leader)) or before
            for row, before in zip(table.partitions, known_before, strict=True)
        ]
        self._chosen = [None] * count
        replicas = {_endpoint(address) for row in table.partitions for address in row.replicas}
        self._in_table = replicas | set(self._leaders)
        self._tell_known()
        if renumbered:
            self._on_renumbered()

    def learn_nodes(self, addresses: Iterable[str]) -> None:
        """Replaces the addresses of the list of nodes, which has those without a replica too."""
        self._in_list = set(map(_endpoint, addresses))
        self._tell_known()

    def _tell_known(self) -> None:
        self.pool.set_known(each for each in self._in_table | self._in_list if each is not None)

    async def keep_fresh(self, fetch: Callable[[], Awaitable[PartitionTable]]) -> None:
        """Runs forever: fetches the table on request, and every few seconds while the client is
        used."""
        while True:
            try:
                async with asyncio.timeout(self._refresh_interval_s()):
                    await self._wanted.wait()
            except TimeoutError:
                if not self._used:
                    continue
            self._wanted.clear()
            self._was_used |= self._used
            try:
                self.learn(await fetch())
            except FloError as error:
                _logger.debug("could not fetch the partition table: %s", error)
            # Fetching the table is no use of the client.
            self._used = False
            await asyncio.sleep(REFRESH_PAUSE_S)

    def _refresh_interval_s(self) -> float:
        if self.pool.stays and not self.pool.has_others:
            return REFRESH_INTERVAL_S  # No table changes its choice.
        complete = all(leader and self.pool.channel_to(leader) for leader in set(self._leaders))
        return REFRESH_INTERVAL_S if complete and not self.silent else REFRESH_INTERVAL_INCOMPLETE_S

    def _only_node(self) -> Endpoint | None:
        """The address of a node alone that tells none: the one that it was reached at."""
        channel = self.pool.any_channel()
        return None if channel is None else channel.endpoint

    def _choose(self, partition: int) -> Channel | None:
        leader = self._leaders[partition]
        channel = None if leader is None else self.pool.channel_to(leader)
        return self._any() if channel is None or self._shuns(channel) else channel

    def _any(self, avoid: Channel | None = None) -> Channel | None:
        channel = self.pool.any_channel(avoid)
        if channel is None or not self._shuns(channel):
            return channel
        preferred = [each for each in self.preferred() if each is not avoid]
        if preferred:
            self._turn += 1
            return preferred[self._turn % len(preferred)]
        others = [each for each in self.pool.channels if each not in self.silent]
        return min(others, key=lambda each: each is avoid, default=channel)

    def _shuns(self, channel: Channel) -> bool:
        return channel in self.silent or channel in self._draining


def _endpoint(address: str | None) -> Endpoint | None:
    """Parses an address of the table; None if it is missing or invalid."""
    if not address:
        return None
    try:
        return parse_endpoint(address)
    except InvalidEndpointError as error:
        _logger.debug("invalid address in the partition table: %s", error)
        return None
