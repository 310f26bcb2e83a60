"""What the official SDKs send about actions, byte for byte, and what they get."""

import asyncio
import json

import pytest

from cluster.config.node import ConfigError, Limits, NodeConfig
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.handler import ReceivedRequest
from flo.wire import OP_OF_REQUEST, Body, CallContext, ClientConnection, Status, encode_request
from flo.wire.codec.payload import DecodedRequestPayload, join_payload
from flo.wire.fields import Reader, b16, u32
from flo.wire.frames import HEADER_BYTES, RESPONSE_HEADER, request_frame
from flo.wire.messages.action import (
    ActionComplete,
    ActionInvoke,
    ActionInvoked,
    ActionRun,
    ActionStatusRequest,
    ActionTaskPoll,
    ActionTaskPollResult,
)
from flo.wire.messages.run import RunTaskPoll, ServedFunction
from flo.wire.runs.action_tasks import AWAIT_V1
from tests.unit.node.action_kit import HOMES, NS, A, Actions
from tests.unit.node.gateway_kit import until
from tests.unit.node.small_gateway import small_client
from tests.unit.wire.vector_files import VECTORS

AWAIT = ActionTaskPoll(NS, b"w", HOMES)


def frame_of(body: Body, revision: int = 1, context: CallContext | None = None) -> bytes:
    return encode_request(revision, 1, OP_OF_REQUEST[type(body)], body, context)


def exchange(node: Actions, frame: bytes, handler: FloHandler | None = None) -> tuple[int, bytes]:
    """Status and data of the response."""
    (item,) = (handler or FloHandler(Limits())).receive(frame)
    assert isinstance(item, ReceivedRequest)
    answer = item.encode(node.run(item.body))
    return RESPONSE_HEADER.unpack_from(answer)[5], answer[HEADER_BYTES:]


def test_the_recorded_go_worker_gets_the_same_answers() -> None:
    """Ids and times are the node's. Invocations stand for the recorded workflows."""
    node = Actions()
    requests: dict[tuple[int, int], tuple[int, DecodedRequestPayload]] = {}
    ids: dict[bytes, bytes] = {}
    for row in map(json.loads, (VECTORS / "go_action_worker.jsonl").read_text().splitlines()):
        place = (row["connection"], row["id"])
        if row["event"] == "request":
            value = bytes.fromhex(row["value"])
            for recorded, ours in ids.items():
                value = value.replace(b16(recorded), b16(ours))
            options = {int(tag, 16): u32(number) for tag, number in row["options"].items()}
            payload = DecodedRequestPayload(
                row["namespace"].encode(), row["key"].encode(), value, options
            )
            requests[place] = (int(row["op"], 16), payload)
            continue
        expected = bytes.fromhex(row["data"])
        if task := AWAIT_V1.decode_result(expected, AWAIT).assignment:
            ids[task.run] = node.ask(
                ActionInvoke(b"example", task.action, task.input), ActionInvoked
            ).run
            task = task._replace(run=ids[task.run], created_ms=node.clock.wall_ms(), caller=b"")
            expected = AWAIT_V1.encode_result(ActionTaskPollResult(task))
        code, payload = requests[place]
        frame = request_frame(1, row["id"], code, join_payload(payload))
        assert exchange(node, frame) == (row["status"], expected)
    ends = [
        node.ask(ActionStatusRequest(b"example", run), ActionRun).status for run in ids.values()
    ]
    assert ends == [2] * 6


def after_the_attempt(data: bytes) -> bytes:
    reader = Reader(data)
    assert (reader.b16(), reader.b16(), reader.i64(), reader.u32())[1::2] == (A, 1)
    return reader.rest()


@pytest.mark.parametrize(
    ("setting", "revision", "context", "tail"),
    [
        ("caller", 1, None, b"\x00in"),
        ("plain", 1, None, b"in"),
        ("plain", 2, None, b"\x00in"),
        ("plain", 1, CallContext(deadline_ms=1000), b"\x00in"),
    ],
)
def test_the_setting_concerns_official_v1_workers(
    setting: str, revision: int, context: CallContext | None, tail: bytes
) -> None:
    node = Actions()
    node.invoke()
    handler = FloHandler(Limits(), v1_assignment=setting)
    assert after_the_attempt(exchange(node, frame_of(AWAIT, revision, context), handler)[1]) == tail


def test_the_setting_has_two_values() -> None:
    with pytest.raises(ConfigError, match="v1_assignment"):
        NodeConfig("data", v1_assignment="js")


@pytest.mark.parametrize("data", [b"", b'{"n":1}'])
def test_flo_js_is_known_by_its_invocation(data: bytes) -> None:
    node, handler = Actions(), FloHandler(Limits())
    payload = join_payload(DecodedRequestPayload(NS, A, b"\x0a" + bytes(10) + data))
    _, run = exchange(node, request_frame(1, 1, 0x301, payload), handler)
    assert after_the_attempt(exchange(node, frame_of(AWAIT), handler)[1]) == data
    assert node.status(run).worker == b"w"


def test_the_whole_answer_of_an_invocation_serves_as_the_id() -> None:
    node = Actions()
    _, whole = exchange(node, frame_of(ActionInvoke(NS, A, b"")))
    assert exchange(node, frame_of(ActionStatusRequest(NS, whole)))[0] == Status.OK


def test_a_stale_report_is_not_found_for_official_v1_clients() -> None:
    node = Actions()
    stale = ActionComplete(NS, b"w", A, node.invoke(), b"")
    assert exchange(node, frame_of(stale)) == (Status.NOT_FOUND, b"")
    assert exchange(node, frame_of(stale, 2))[0] == Status.CONFLICT
    assert exchange(node, frame_of(stale, 1, CallContext(deadline_ms=1)))[0] == Status.CONFLICT


def test_results_longer_than_their_length_field_or_a_frame() -> None:
    node = Actions()
    long, too_long = node.invoke(), node.invoke()
    assert [node.taken(), node.taken()] == [long, too_long]
    assert exchange(node, frame_of(ActionComplete(NS, b"w", A, long, bytes(70_000)))) == (0, b"")
    assert node.status(long).output == bytes(70_000)
    assert b"output of 70000 bytes" in exchange(node, frame_of(ActionStatusRequest(NS, long), 2))[1]
    status, text = exchange(node, frame_of(ActionComplete(NS, b"w", A, too_long, bytes(3_000_000))))
    assert (status, text[:23]) == (Status.BAD_REQUEST, b"result of 3000000 bytes")
    assert node.status(too_long).status == 3


@pytest.mark.parametrize(
    "body", [AWAIT._replace(wait_ms=0), RunTaskPoll(NS, 1, (ServedFunction(A),), b"w")]
)
async def test_a_task_for_a_client_that_has_gone_is_released(body: Body) -> None:
    node = Actions()
    run = node.invoke()
    async with small_client(node) as client:
        client.send(frame_of(body))
        await until(lambda: node.nodes[1].router.admission.calls > 0)
        client.disconnect()
        for _ in range(10):  # The node reads the end of the connection.
            await asyncio.sleep(0)
        node.settle()
        assert node.taken(b"next") == run
        assert node.status(run).attempt == 1


async def test_a_report_does_not_wait_behind_an_await_of_its_connection() -> None:
    node, codec = Actions(), ClientConnection()
    run = node.invoke()
    node.take()
    async with small_client(node) as client:
        for body in (AWAIT, ActionComplete(NS, b"w", A, run, b"")):
            client.send(codec.request(body)[1])
        data = await client.read(lambda reader: reader.readexactly(2 * HEADER_BYTES))
    assert [answer.result for answer in codec.receive(data)] == [ActionTaskPollResult(), ()]
