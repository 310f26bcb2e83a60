"""Keeps a connection to each peer: dials, waits until it is lost, and dials again after a growing
pause."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from math import inf

from cluster.peers.config import PeerConfig
from cluster.peers.link import FramedPeerConnection
from cluster.peers.timers import Timers, sleep


class Backoff:
    """Pauses that double up to a limit. Each is shortened by a random part of up to a half, so that
    nodes that lost each other do not all dial at the same time."""

    def __init__(self, *, first_s: float, max_s: float, random: Callable[[], float]) -> None:
        """`random` returns a number from 0 to below 1."""
        self._first_s = first_s
        self._max_s = max_s
        self._random = random
        self._next_s = first_s

    def reset(self) -> None:
        self._next_s = self._first_s

    def next_pause_s(self) -> float:
        pause_s = self._next_s
        self._next_s = min(2 * pause_s, self._max_s)
        return pause_s * (1 - self._random() / 2)


async def keep_dialing(
    dial: Callable[[], Awaitable[FramedPeerConnection | None]],
    timers: Timers,
    backoff: Backoff,
    *,
    waits_first: bool = False,
    absent_s: float = inf,
) -> None:
    """Runs until cancelled. `dial` returns None when the connection failed. With `waits_first`, the
    peer may dial before. `absent_s` limits the pause after a failed connection."""
    if waits_first:
        await sleep(timers, backoff.next_pause_s())
    while True:
        link = await dial()
        if link is not None:
            await link.closed.wait()
            if link.established:
                backoff.reset()
        await sleep(timers, min(backoff.next_pause_s(), absent_s if link is None else inf))


class PeerDialers:
    """One task of `keep_dialing` for each peer, at first for those of `config`."""

    def __init__(
        self,
        config: PeerConfig,
        dial: Callable[[int], Awaitable[FramedPeerConnection | None]],
        timers: Timers,
        random: Callable[[], float],
    ) -> None:
        self._config = config
        self._dial = dial
        self._timers = timers
        self._random = random
        self._wanted = list(config.peers)
        self._is_started = False
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._running: set[asyncio.Task[None]] = set()
        """With those that were cancelled and have not ended yet."""
        self._bugs: list[BaseException] = []

    def start(self) -> None:
        self._is_started = True
        self.follow(self._wanted)

    def follow(self, node_ids: Iterable[int]) -> None:
        """Dials these nodes from now on, and no others."""
        self._wanted = [each for each in node_ids if each != self._config.identity.node_id]
        for node_id in self._tasks.keys() - set(self._wanted):
            self._tasks.pop(node_id).cancel()
        for node_id in self._wanted:
            if self._is_started and node_id not in self._tasks:
                self._begin(node_id)

    async def ended(self) -> None:
        """Waits for all tasks, after `follow` has cancelled them."""
        if self._running:
            await asyncio.wait(self._running)

    def raise_bug(self) -> None:
        """Raises what has ended a task, if anything has."""
        if self._bugs:
            raise self._bugs[0]

    def _begin(self, node_id: int) -> None:
        config = self._config
        is_higher = node_id > config.identity.node_id
        first_s, max_s = config.redial_first_s, config.redial_max_s
        if is_higher:
            first_s = max_s = config.await_dial_s
        backoff = Backoff(first_s=first_s, max_s=max_s, random=self._random)
        dial = partial(self._dial, node_id)
        absent_s = config.first_node_redial_s if node_id == config.first_node else inf
        dialing = keep_dialing(
            dial, self._timers, backoff, waits_first=is_higher, absent_s=absent_s
        )
        task = self._tasks[node_id] = asyncio.create_task(dialing, name="peer dialing")
        self._running.add(task)
        task.add_done_callback(self._end)

    def _end(self, task: "asyncio.Task[None]") -> None:
        self._running.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._bugs.append(error)
