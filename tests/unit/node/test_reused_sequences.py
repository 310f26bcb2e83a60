"""A client that uses one sequence of its session for two operations harms only itself."""

from itertools import permutations

from flo.wire.connection import encode_request
from flo.wire.frames import HEADER_BYTES, RESPONSE_HEADER
from flo.wire.messages import core as wire
from flo.wire.messages.export import ImportRows
from flo.wire.messages.group import GroupAck, GroupRead
from flo.wire.messages.kv import TxnBegin, TxnCommit
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue, QueueEnqueueBatch, QueueItem
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.status import Status
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.node.small_gateway import small_client

NS, NAME = b"default", b"name"
BODIES = (
    wire.KvPut(NS, NAME, b"1"),
    wire.KvDelete(NS, NAME),
    wire.KvIncr(NS, b"counter"),
    QueueEnqueue(NS, NAME, b"a"),
    QueueEnqueueBatch(NS, NAME, (QueueItem(b"a"), QueueItem(b"b"))),
    QueueDequeue(NS, NAME),
    StreamAppend(NS, NAME, (StreamItem(b"a"),)),
    GroupRead(NS, NAME, b"group", b"consumer"),
    GroupAck(NS, NAME, b"group", b"consumer", ((0, 1),)),
    ImportRows(0, 1, 0, ()),
    TxnCommit(NS, None, 0),
)


async def read_status(reader):
    header = RESPONSE_HEADER.unpack(await reader.readexactly(HEADER_BYTES))
    await reader.readexactly(header[1])
    return header[5]


async def test_no_answer_of_another_operation_stops_the_replica():
    cluster = SmallCluster(owners=(1,), nodes=(1,))
    session = cluster.run(wire.OpenSession(0)).session
    async with small_client(cluster) as client:
        for number, pair in enumerate(permutations(BODIES, 2), start=1):
            for body in pair:
                if isinstance(body, TxnCommit):
                    body = body._replace(txn=cluster.run(TxnBegin(NS, NAME)).txn)
                context = wire.CallContext(session, number, number)
                client.send(encode_request(1, number, OP_OF_REQUEST[type(body)], body, context))
                await client.read(read_status)
        get = wire.KvPut(NS, NAME, b"2")
        client.send(encode_request(1, 1, OP_OF_REQUEST[type(get)], get))
        assert await client.read(read_status) == Status.OK
