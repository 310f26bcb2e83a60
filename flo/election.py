"""Elections, made by `client.election`: a lock whose holder others can see."""

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from functools import partial
from types import TracebackType

from flo._rpc.caller import RpcCaller
from flo._rpc.retry_loop import persist
from flo.kv import KVOperations
from flo.lock import NEWS_MAX_S, RELEASED, Lock, news_of, owner_of
from flo.types import GetResult


@dataclass(frozen=True)
class Leader:
    """The leader of an election: its candidate `name`, and a `term` that grows with each leader."""

    name: str
    term: int


class Election:
    """A candidate in a leader election, from `client.election`.

    Entering the block waits until this candidate leads, and returns the leader's `Lock`, whose
    `token` is the term. If the leader dies or becomes unreachable, another candidate takes over.

    Example:
        async with client.election("scheduler") as term:
            print(term.token > 0)  # True
    """

    def __init__(self, caller: Callable[[], RpcCaller], kv: KVOperations, lock: Lock) -> None:
        self._caller = caller
        self._kv = kv
        self._lock = lock

    async def leader(self) -> Leader | None:
        """Returns the current leader, or None if there is none.

        A dead leader is still reported until its time to live ends.

        Raises:
            FloError: The request failed.

        Example:
            print(await client.election("scheduler").leader())  # None
        """
        return _leader_of(await self._kv.get(self._lock.key))

    async def follow(self) -> AsyncGenerator[Leader | None, None]:
        """Yields the current leader and then each new one, or None while there is no leader.

        Survives outages while the client is open. Of several rapid changes, only the last may be
        reported.

        Example:
            async for leader in client.election("scheduler").follow():
                print(leader)  # None
                break
        """
        told = await persist(self._caller, self.leader)
        yield told
        while True:
            news = partial(news_of, self._kv, self._lock.key, NEWS_MAX_S)
            leader = _leader_of(await persist(self._caller, news))
            if leader != told:
                told = leader
                yield told

    async def __aenter__(self) -> Lock:
        return await self._lock.__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._lock.__aexit__(kind, error, traceback)


def _leader_of(found: GetResult | None) -> Leader | None:
    if found is None or found.value == RELEASED:
        return None
    return Leader(owner_of(found), found.version)
