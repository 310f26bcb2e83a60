"""A queue that is a list in a test: it hands out tokens, and takes the outcomes."""

from flo.wire.admin.export import pack_rows
from flo.wire.messages import core as base
from flo.wire.messages import queue as wire
from flo.wire.messages.export import ExportPage, ExportRead
from flo.wire.messages.outcomes import DeliveryOutcome, SettleResult
from flo.wire.messages.queue import QueueMessage, QueueMessages
from tests.unit.client.fake_node import Action, Park
from tests.unit.client.scripted import Scripted


class FakeQueue:
    """The queue `mail` behind `there.client`. Its messages are their own sequence numbers."""

    def __init__(self, there: Scripted, *, delivery: int = wire.DELIVERY_LEASE) -> None:
        self.node = there.node
        self.delivery = delivery
        self.ready: list[int] = []
        self.leased: set[int] = set()
        self.tokens: dict[int, int] = {}
        self.reports: list[wire.MessageOutcomeReport] = []
        self.requests: list[int] = []
        """The size of each report."""
        self.counts: list[int] = []
        """How many messages were asked for at a time."""
        self.lost: set[int] = set()
        """What another consumer has got."""
        self.failures: list[Action] = []
        """What happens to the next requests for messages instead."""
        kinds = (wire.QueueStats, wire.QueueDequeue, wire.QueueSettle)
        there.answers |= dict.fromkeys(kinds, self._answer)
        there.answers[ExportRead] = ExportPage(pack_rows([]), None)

    def put(self, *sequences: int) -> None:
        self.ready += sequences
        self.node.wake()

    def of(self, outcome: DeliveryOutcome) -> list[int]:
        """What was reported with this outcome."""
        return [report.sequence for report in self.reports if report.outcome is outcome]

    async def until(self, outcome: DeliveryOutcome, count: int) -> list[int]:
        """What was reported with it, once it is so much."""
        await self.node.until(lambda _: len(self.of(outcome)) >= count)
        return self.of(outcome)

    async def until_parked(self) -> None:
        """A request waits for messages."""
        await self.node.until(lambda node: any(each.parked for each in node.connections))

    def _answer(self, body: base.Body) -> Action:
        if isinstance(body, wire.QueueSettle):
            return self._settle(body)
        if isinstance(body, wire.QueueDequeue):
            return self._dequeue(body)
        return wire.QueueSummary(b"mail", len(self.ready), 0, 0, 0, self.delivery)

    def _dequeue(self, body: wire.QueueDequeue) -> Action:
        if self.failures:
            return self.failures.pop(0)
        if not self.ready:
            return Park()
        self.counts.append(body.count)  # type: ignore[arg-type]
        taken, self.ready = self.ready[: body.count], self.ready[body.count :]  # type: ignore[misc]
        if self.delivery == wire.DELIVERY_LEASE:
            self.leased.update(taken)
        for seq in taken:
            self.tokens[seq] = self.tokens.get(seq, 0) + 1
        return wire.QueueMessages(
            tuple(
                wire.QueueMessage(seq, b"%d" % seq, 0, self.tokens[seq], 0, self.tokens[seq])
                for seq in taken
            )
        )

    def _settle(self, body: wire.QueueSettle) -> SettleResult:
        self.reports += body.items
        self.requests.append(len(body.items))
        lost: list[int] = []
        for place, (sequence, token, outcome, _) in enumerate(body.items):
            if sequence in self.lost or token != self.tokens[sequence]:
                lost.append(place)
            elif outcome is not DeliveryOutcome.HELD and sequence in self.leased:
                self.leased.discard(sequence)
                if outcome is DeliveryOutcome.UNSEEN:
                    self.ready.append(sequence)
        return SettleResult(tuple(lost))


MESSAGE = QueueMessages((QueueMessage(1, b"one", 0, 1, 0, 7),))
