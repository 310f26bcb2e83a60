"""A closed connection is freed without the garbage collector, which a node seldom runs."""

import gc

import pytest
from websockets.frames import Frame, Opcode

from flo.wire.messages.core import KvPut
from flo.wire.messages.stream import StreamRead
from flo.wire.subscriptions import Subscribe
from tests.access.tls_kit import served
from tests.client_port.kit import HANDSHAKE, frame_of, gateway_of, one_node, raw, request
from tests.support.waiting import until

PUT = frame_of(1, KvPut(b"default", b"key", b"value"))
SUBSCRIBE = frame_of(2, Subscribe(7, StreamRead(b"default", b"events", tail=True)))
UPGRADE = request("GET /ws", headers=HANDSHAKE)
KINDS = {
    "ClientConnection",
    "ClientResponseQueue",
    "HttpConnection",
    "RespHandler",
    "TlsSession",
    "WebSocketHandler",
}
SENT = {
    "flo": PUT + PUT[:-1],
    "redis": b"SET key value\r\nPUBLISH channel hello\r\n",
    "redis transaction": b"WATCH key\r\nMULTI\r\nINCR key\r\n",
    "redis subscriber": b"SUBSCRIBE channel\r\n",
    "redis pop": b"PING\r\nBLPOP list 0\r\n",
    "http": request("PUT /v1/kv/key", b"value"),
    "http error": request("GET /v1/kv/absent"),
    "http wait": request("GET /health") + request("GET /v1/kv/absent?wait=1m"),
    "websocket": UPGRADE + Frame(Opcode.BINARY, PUT + SUBSCRIBE).serialize(mask=True),
}


@pytest.fixture
def no_collector():
    gc.disable()
    yield
    gc.unfreeze()
    gc.enable()


def alive():
    return {type(each).__name__ for each in gc.get_objects()} & KINDS


@pytest.mark.usefixtures("no_collector")
@pytest.mark.parametrize("kind", SENT)
async def test_nothing_keeps_a_closed_connection(tmp_path, kind):
    async with one_node(tmp_path) as node:
        gc.freeze()
        async with raw(node.endpoint) as client:
            client.send(SENT[kind])
            assert await client.reader.read(1)
            assert alive()
        await until(lambda: not gateway_of(node)._connections)
        await until(lambda: not alive())


@pytest.mark.usefixtures("no_collector")
async def test_nothing_keeps_the_tls_state_of_a_closed_connection(tmp_path):
    async with served(tmp_path) as node:
        gc.freeze()
        async with node.connect() as (reader, writer):
            writer.write(SENT["redis"])
            assert await reader.read(1)
            assert "TlsSession" in alive()
        await until(lambda: not alive())
