"""The blocking twin of `flo.Subscription`. Not generated: it is an iterator itself."""

from types import TracebackType

from flo.functions._sourcing.subscription import Subscription as AsyncSubscription
from flo.functions.event_types import Event
from flo.sync._runner import Runner


class Subscription:
    """An iterator of events from `client.subscribe`, for one reader at a time.

    It starts when its block is entered, or else at the first read, and ends only when the block
    exits. It survives outages, and a read interrupted by Ctrl-C loses no event.

    Example:
        with client.subscribe("order.*") as orders:
            client.emit("order.placed", {"id": 7})
            for event in orders:
                print(event.name)  # order.placed
                break
    """

    def __init__(self, wrapped: AsyncSubscription, runner: Runner) -> None:
        self._wrapped = wrapped
        self._runner = runner.pinned()

    def __enter__(self) -> "Subscription":
        self._runner.run(self._wrapped.__aenter__())
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._runner.run(self._wrapped.__aexit__(kind, error, traceback))

    def __iter__(self) -> "Subscription":
        return self

    def __next__(self) -> Event:
        if (event := self._runner.run(self._next())) is None:
            raise StopIteration
        return event

    async def _next(self) -> Event | None:
        return await anext(self._wrapped, None)
