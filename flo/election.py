"""Elections, made by `client.election`: a lock whose holder others can see."""

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from functools import partial
from types import TracebackType

from flo._rpc.caller import Caller
from flo._rpc.retry_loop import persist
from flo.kv import KVOperations
from flo.lock import NEWS_MAX_S, RELEASED, Lock, news_of, owner_of
from flo.types import GetResult


@dataclass(frozen=True)
class Leader:
    """Who leads. The number of the `term` grows with each leader."""

    name: str
    term: int


class Election:
    """One candidate leads, the others wait; made by `client.election`.

    The block begins when this candidate leads, with the `Lock` that says so: its `token` is the
    number of the term. A leader that is lost to the others is followed by the next one.

    Example:
        async with client.election("scheduler") as term:
            print(term.token > 0)  # True
    """

    def __init__(self, caller: Callable[[], Caller], kv: KVOperations, lock: Lock) -> None:
        self._caller = caller
        self._kv = kv
        self._lock = lock

    async def leader(self) -> Leader | None:
        """Who leads now; None while nobody does. Raises FloError.

        A leader that died is still named until its time to live ends.

        Example:
            print(await client.election("scheduler").leader())  # None
        """
        return _leader_of(await self._kv.get(self._lock.key))

    async def follow(self) -> AsyncGenerator[Leader | None, None]:
        """Yields who leads, now and after each change, forever. None: nobody.

        Goes on after any outage, as long as the client is open. Of several changes in a short time,
        only the last may be told.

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
