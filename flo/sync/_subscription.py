"""The blocking twin of `flo.Subscription`. Not generated: it is an iterator itself."""

from types import TracebackType

from flo.argument_types import Duration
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

    def ack(self, event: Event) -> bool:
        """Tells the group that an event is handled, so that it is not delivered again.

        Args:
            event: An event that this subscription has delivered.

        Returns:
            False if the event was answered before, or has been redelivered meanwhile.

        Raises:
            ValidationError: The subscription has no group.

        Example:
            with client.subscribe("topic:mail.*", group="senders") as mails:
                client.publish("mail.welcome", {"to": "ada"})
                for event in mails:
                    print(mails.ack(event))  # True
                    break
        """
        return self._runner.run(self._wrapped.ack(event))

    def nack(self, event: Event, *, delay: Duration | None = None, to_dlq: bool = False) -> bool:
        """Gives an event back to the group. After its last attempt it becomes a dead letter.

        Args:
            event: An event that this subscription has delivered.
            delay: Seconds until the redelivery, up to a day. Default: a backoff that doubles from
                1 s to 5 min.
            to_dlq: Make it a dead letter at once.

        Returns:
            False if the event was answered before, or has been redelivered meanwhile.

        Raises:
            ValidationError: An argument is invalid, or the subscription has no group.

        Example:
            with client.subscribe("topic:sms.*", group="texters") as texts:
                client.publish("sms.code", {"to": "ada"})
                for event in texts:
                    texts.nack(event, delay="30s")
                    break
        """
        return self._runner.run(self._wrapped.nack(event, delay=delay, to_dlq=to_dlq))

    async def _next(self) -> Event | None:
        return await anext(self._wrapped, None)
