"""`@topics` and `@events` for the calls of one engine, which share their reads."""

from functools import partial

from cluster.engine.ironflow.calls import Call
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from flo.functions._sourcing.log import EventLogReader
from flo.functions._sourcing.subscribing import keep
from flo.functions._store.gateway import BLOCK_MS
from flo.functions._store.topics import TOPICS
from flo.wire.messages.stream import StreamId, StreamRecord

_RENEW_MS = 60_000


class TopicEventLog(EventLogReader):
    def __init__(self, call: Call, stream: bytes = TOPICS) -> None:
        super().__init__(call.gateway, stream)
        self._sharing = call.site.part(SharedReadsAndLocks)

    async def keep(self) -> None:
        """Sets the retention now and then, since an append makes the stream without one."""
        gateway, chore = self.gateway, (self.gateway.namespace, self.stream)
        if self._sharing.is_due(chore, gateway.now_ms(), _RENEW_MS):
            await keep(gateway, self.stream)
            self._sharing.done(chore, gateway.now_ms())

    async def wait(self, after: StreamId, wait_ms: int = BLOCK_MS) -> tuple[StreamRecord, ...]:
        same = self.gateway.namespace, self.stream, after, wait_ms
        read = partial(self.read, after, None, wait_ms)
        return await self.gateway.persist(lambda: self._sharing.read(same, read))
