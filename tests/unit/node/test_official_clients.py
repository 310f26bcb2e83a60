"""What official SDKs send and read, at a protocol handler and at a small cluster."""

import pytest

from cluster.config.node import ConfigError, Limits, NodeConfig
from cluster.gate.refusals import no_leader
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.handler import ReceivedRequest
from flo.wire.connection import encode_answer, encode_request
from flo.wire.frames import RESPONSE_HEADER
from flo.wire.messages.core import CallContext, Done
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.messages.worker import WorkerDeregister, WorkerHeartbeat, WorkerRegister, WorkerState
from flo.wire.registry import OP_OF_REQUEST, OPS
from flo.wire.status import Ran, Reason, Refusal, Status
from flo.wire.stream.fields import write_batch
from tests.unit.node.small_cluster import SmallCluster

NS = b"default"
BATCH = (StreamItem(b"a", ((b"h", b"1"),)), StreamItem(b"b"))


def appended(
    v1_append: str, payload: bytes, context: CallContext | None = None
) -> tuple[StreamItem, ...]:
    """The records that a protocol handler makes of the payload of a v1 append."""
    append = StreamAppend(NS, b"s", (StreamItem(payload),))
    frame = encode_request(1, 1, OP_OF_REQUEST[StreamAppend], append, context)
    (item,) = FloHandler(Limits(), v1_append=v1_append).receive(frame)
    assert isinstance(item, ReceivedRequest)
    assert isinstance(item.body, StreamAppend)
    return item.body.records


class TestAppend:
    """flo-python 0.1.1 sends a batch where flo-go sends the payload."""

    def test_a_batch_is_unpacked_where_the_setting_says_so(self) -> None:
        batch = write_batch(BATCH)
        assert appended("auto", batch) == BATCH
        assert appended("raw", batch) == (StreamItem(batch),)

    @pytest.mark.parametrize(
        "payload",
        [
            b"",
            b"hello",
            b"\x00\x00\x00\x00",
            write_batch(BATCH) + b"x",
            write_batch(BATCH)[:-1],
            write_batch((StreamItem(b"a", ((b"\xff", b""),)),)),
        ],
    )
    def test_everything_else_is_a_payload(self, payload: bytes) -> None:
        assert appended("auto", payload) == (StreamItem(payload),)

    def test_our_own_client_means_what_it_says(self) -> None:
        batch = write_batch(BATCH)
        assert appended("auto", batch, CallContext(deadline_ms=5)) == (StreamItem(batch),)

    def test_another_setting_is_refused(self) -> None:
        with pytest.raises(ConfigError, match="v1_append") as refused:
            NodeConfig("data", v1_append="batch")
        assert refused.value.settings == ("v1_append",)


def test_workers_register_and_go_on() -> None:
    cluster = SmallCluster()
    assert cluster.run(WorkerRegister(NS, b"w", 1, 10)) == Done()
    assert cluster.run(WorkerHeartbeat(NS, b"w", 3)) == WorkerState(0)
    assert cluster.run(WorkerDeregister(NS, b"w")) == Done()


@pytest.mark.parametrize(
    "refusal",
    [
        no_leader(3, 3, ()),
        Refusal(Reason.WRITES_STOPPED, Ran.NO, "the disk is full"),
        Refusal(Reason.SHARD_BUSY, Ran.NO, "busy"),
    ],
)
def test_try_again_later_is_a_status_that_v1_clients_know(refusal: Refusal) -> None:
    def status(revision: int, *, extended: bool = False) -> int:
        frame = encode_answer(revision, 1, OPS[0x100], refusal, extended=extended)
        return int(RESPONSE_HEADER.unpack_from(frame)[5])

    assert status(1) == Status.OVERLOADED
    # Our client also knows the others.
    assert status(1, extended=True) == status(2) == refusal.status
