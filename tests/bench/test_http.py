"""The load generator for HTTP, against real nodes."""

from bench.load.window import MeasurementWindow
from bench.peers.peer import LoadParameters
from bench.scenarios.http_load import over_http
from flo import FloClient


async def test_puts_and_gets_are_answered_and_stored(tmp_path):
    load = LoadParameters(
        4,
        MeasurementWindow(seconds=0.01, warmup_s=0.01, count=50),
        value_bytes=20_000,
        keys_max=200,
    )
    with over_http((), load.window.seconds).start(tmp_path) as nodes:
        for operation in ("put", "get"):
            sample = await nodes.sample(operation, load)
            assert len(sample.latencies) >= 50
            assert sample.errors == 0
        async with FloClient(nodes._cluster.endpoints) as client:
            assert (await client.kv.get(load.keys[0])).value == load.value
