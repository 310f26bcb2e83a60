"""The blocking `consume`: leases are renewed while the loop's body blocks its thread."""

import signal
from collections.abc import Iterator
from typing import cast

import pytest

from flo import DequeueOptions
from flo.sync import FloClient
from flo.wire.messages.outcomes import DeliveryOutcome
from tests.support.waiting import until_sync
from tests.unit.cli.served import ServedCluster
from tests.unit.client.fake_queue import FakeQueue
from tests.unit.client.scripted import Scripted


@pytest.fixture
def served() -> Iterator[ServedCluster]:
    with ServedCluster() as served:
        yield served


@pytest.fixture
def queue(served: ServedCluster) -> FakeQueue:
    # Only the node's side is used.
    client = cast("object", None)
    return FakeQueue(Scripted(client, served.cluster.nodes[0]))  # type: ignore[arg-type]


def test_a_body_that_blocks_keeps_its_message(served: ServedCluster, queue: FakeQueue) -> None:
    queue.ready = [1, 2]
    with FloClient(served.cluster.endpoints) as client:
        for message in client.queue.consume("mail", options=DequeueOptions(visibility_ms=60)):
            assert message.seq == 1
            until_sync(lambda: len(queue.of(DeliveryOutcome.HELD)) > 2)
            break


def test_leaving_the_loop_gives_back(served: ServedCluster, queue: FakeQueue) -> None:
    queue.ready = list(range(1, 10))
    with FloClient(served.cluster.endpoints) as client:
        for message in client.queue.consume("mail", 4):
            if message.seq == 2:
                break
        assert queue.of(DeliveryOutcome.UNSEEN) == [3, 4, 5]


def test_sigterm_ends_the_program_after_its_message(
    served: ServedCluster, queue: FakeQueue
) -> None:
    queue.ready = list(range(1, 10))
    seen: list[int] = []

    def program() -> None:
        with FloClient(served.cluster.endpoints) as client:
            for message in client.queue.consume("mail", 4):
                seen.append(message.seq)
                if message.seq == 2:
                    signal.raise_signal(signal.SIGTERM)
                    until_sync(lambda: queue.of(DeliveryOutcome.UNSEEN))
                    seen.append(-1)

    with pytest.raises(SystemExit) as ended:
        program()
    assert ended.value.code == 143
    assert seen == [1, 2, -1]
    assert queue.of(DeliveryOutcome.UNSEEN) == [3, 4, 5]
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
