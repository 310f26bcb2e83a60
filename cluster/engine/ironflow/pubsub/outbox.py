"""Lets the tasks of one connection take turns at sending."""

import asyncio
from collections.abc import AsyncGenerator, Coroutine

from cluster.engine.ironflow.calls import Message, StreamBatch


class Outbox:
    def __init__(self) -> None:
        self._items: asyncio.Queue[Message | StreamBatch | BaseException | None] = asyncio.Queue()
        self._turn = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()

    async def send(self, item: Message | StreamBatch) -> None:
        """Returns when the connection has the item, so a slow client slows its own tasks."""
        async with self._turn:
            self._items.put_nowait(item)
            await self._items.join()

    def spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """The work ends with the connection, and its error ends the connection."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    async def run(
        self, main: Coroutine[None, None, None]
    ) -> AsyncGenerator[Message | StreamBatch, None]:
        """What the tasks send, until `main` ends."""
        self.spawn(main).add_done_callback(lambda _: self._items.put_nowait(None))
        try:
            while (item := await self._items.get()) is not None:
                if isinstance(item, BaseException):
                    raise item
                yield item
                self._items.task_done()
        finally:
            for task in self._tasks:
                task.cancel()

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            self._items.put_nowait(error)
