"""Ten thousand wrong, slow, oversized and half requests, sent to a node whose memory is capped."""

import asyncio
import resource
import socket
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random

import pytest
from websockets.frames import Frame, Opcode

from bench.harness.cluster_view import wait_until_led
from bench.harness.measured_cluster import MeasuredCluster
from flo import FloClient
from flo._util.system import allow_files
from flo.wire.messages.core import KvGet
from tests.client_port.kit import HANDSHAKE, PATIENCE_S, frame_of, raw, request
from tests.support.systems import linux_only

MIB = 1 << 20
REQUESTS = 10_000
OPEN = 1_000
"""So many stay connected; the oldest makes room for the next."""
BUDGETS = ("FLO_LIMITS_REQUESTS_BYTES_MAX=16MiB", "FLO_LIMITS_ANSWERS_BYTES_MAX=16MiB")
CAP_BYTES = 32 * MIB + OPEN * (64 << 10) + 64 * MIB
"""Both budgets, what each connection may hold, and room for the allocator."""

_UPGRADE = request("GET /ws", headers=HANDSHAKE)
_PUT = request("PUT /v1/kv/never", b"x" * MIB)


def _message(data):
    return Frame(Opcode.BINARY, data).serialize(mask=True)


KINDS = {
    b"GET \x00\xff nonsense\r\n\r\n": 20,
    request("GET /v1/kv/%zz?limit=" + "9" * 9_000): 10,
    request("POST /v1/mget", b"[" * 20_000): 10,
    request("GET /" + "a" * 40_000): 10,
    request("PUT /v1/kv/never", headers={"Content-Length": 1 << 40}) + b"x" * 50_000: 10,
    b"G": 20,
    request("GET /" + "a" * 30_000)[:-2]: 20,
    _PUT[:500]: 20,
    _PUT[:-1]: 3,
    request("GET /v1/kv/large") * 20: 2,
    request("GET /v1/streams/large/follow?from=0-0"): 2,
    request("GET /v1/kv/never?wait=5m"): 10,
    _UPGRADE + b"\x82\xff" + (1 << 40).to_bytes(8): 5,
    _UPGRADE + _message(b"x" * MIB)[:-1]: 3,
    _UPGRADE + _message(frame_of(1, KvGet(b"default", b"large"))) * 20: 1,
}
"""What is sent, and how often among the others. No response is read."""


def data_bytes(pid):
    """What RLIMIT_DATA counts."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmData:")[2].split()[0]) << 10


def send(port, data):
    """Sends as much as the node takes at once."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, MIB)
    connection.connect(("127.0.0.1", port))
    with suppress(OSError):
        connection.send(data, socket.MSG_DONTWAIT)
    return connection


async def check_served(cluster, client, number):
    value = b"%d" % number
    async with raw(cluster.endpoints) as http, raw(cluster.endpoints) as redis:
        assert (await http.ask("PUT /v1/kv/served", value)).status == 200
        assert (await client.kv.get("served")).value == value
        redis.send(b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n")
        assert (await redis.reader.readline()).startswith(b":")


@pytest.mark.early
@linux_only
async def test_others_are_served_meanwhile(tmp_path):
    allow_files()
    settings = (*BUDGETS, f"FLO_REQUEST_TIMEOUT_MS={PATIENCE_S}s")
    with MeasuredCluster(1, 2, tmp_path, settings=settings, keep=True) as cluster:
        await wait_until_led(cluster)
        pid, port, held = cluster.processes[1].pid, cluster.client_ports[1], []
        async with FloClient(cluster.endpoints, timeout_ms=PATIENCE_S * 1000) as client:
            await client.kv.put("large", b"x" * MIB)
            for _ in range(40):
                await client.stream.append("large", b"x" * (MIB // 4))
            await check_served(cluster, client, 0)
            cap = data_bytes(pid) + CAP_BYTES
            resource.prlimit(pid, resource.RLIMIT_DATA, (cap, cap))
            with ExitStack() as stack:
                stack.callback(lambda: [each.close() for each in held])
                chosen = Random(1).choices(list(KINDS), list(KINDS.values()), k=REQUESTS)
                for number, data in enumerate(chosen):
                    held.append(send(port, data))
                    if len(held) > OPEN:
                        held.pop(0).close()
                    # Often enough for the backlog of the listening socket.
                    if number % 80 == 0:
                        await check_served(cluster, client, number)
            async with raw(cluster.endpoints) as http, asyncio.timeout(PATIENCE_S):
                while len((await http.ask("GET /v1/clients")).json()["clients"]) > 2:
                    await check_served(cluster, client, 0)
                assert (await http.ask("PUT /v1/kv/large", b"y" * MIB)).status == 200
            assert await client.kv.get("never") is None
        assert cluster.processes[1].poll() is None
    log = (cluster.directory / "node-1.log").read_text()
    assert "Traceback" not in log
    assert "MemoryError" not in log
