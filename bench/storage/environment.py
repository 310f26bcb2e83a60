"""A filled cluster, and the table of its figures."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.sending import NumberedKeys, send
from bench.harness.tables import TablePrinter
from bench.load.frames import NAMESPACE, payload
from bench.load.window import WindowResult
from bench.storage.nodes import MB
from flo import FloClient, NamespaceConfigureOptions
from flo.wire.messages.core import Body, KvPut

VALUE_BYTES = 4_000
KEYS_PER_MB = MB // VALUE_BYTES
VICTIM = 3


@dataclass(frozen=True)
class StoragePlan:
    """The options of the command."""

    mb: int = 200
    hot_mb: int = 1_000
    away_mb: int = 500
    seconds: float = 12.0
    rest_s: float = 60.0
    repetitions: int = 3


class StorageBench:
    """What the rows share."""

    def __init__(self, cluster: MeasuredCluster, plan: StoragePlan, tables: TablePrinter) -> None:
        self.cluster = cluster
        self.plan = plan
        self.tables = tables
        self.all_keys: list[NumberedKeys] = []
        self.keys = self.new_keys(b"key", plan.mb * KEYS_PER_MB)
        self.preferred: dict[int, int] = {}
        """The leader of each partition when the row began."""
        self._row = ""

    def new_keys(self, prefix: bytes, total: int) -> NumberedKeys:
        self.all_keys.append(NumberedKeys(prefix, total, self.cluster.partitions))
        return self.all_keys[-1]

    async def measure(self, row: str, step: "Callable[[StorageBench], Awaitable[None]]") -> None:
        """Raises RuntimeError if a node ends that no row kills."""
        task = asyncio.create_task(self._measure(row, step))
        while not task.done():
            await asyncio.wait([task], timeout=1)
            for node, process in self.cluster.processes.items():
                if node != VICTIM and (code := process.poll()) is not None:
                    remedy = ": raise --memory-mb" if self.cluster.prefixes else ""
                    raise RuntimeError(f"node {node} exited with code {code}{remedy}")
        task.result()

    async def _measure(self, row: str, step: "Callable[[StorageBench], Awaitable[None]]") -> None:
        self._row = row
        self.tables.progress.doing(row)
        await wait_until_settled(self.cluster)
        self.preferred = await self.cluster.leaders()
        await step(self)

    async def fill(self) -> None:
        namespace = NAMESPACE.decode()
        async with FloClient(self.cluster.endpoints, timeout_ms=30_000) as client:
            await client.namespaces.configure(namespace, NamespaceConfigureOptions(history_bytes=0))
        sample = await self.put(self.keys.each())
        self.note("filled at", self.plan.mb / sample.seconds, "MB/s")

    async def send(
        self, make: Callable[[bytes], Body], keys: Sequence[Iterator[bytes]]
    ) -> WindowResult:
        return await send(self.cluster, make, keys, self.tables.progress.detail)

    async def put(self, keys: Sequence[Iterator[bytes]], size: int = VALUE_BYTES) -> WindowResult:
        value = payload(size)
        return await self.send(lambda key: KvPut(NAMESPACE, key, value), keys)

    def note(self, name: str, value: float, unit: str = "", most: float | None = None) -> None:
        """Prints and keeps a figure; `most` is its target."""
        value = round(value, 2) if value < 100 else round(value)
        self.tables.rows.append(
            {"row": self._row, "name": name, "value": value, "unit": unit, "target": most}
        )
        line = f"{self._row:<10} {name:<26} {value:>9,} {unit:<6}"
        if most is not None:
            line += f" at most {most:,g}: {'met' if value <= most else 'MISSED'}"
        self.tables.say(line.rstrip())
