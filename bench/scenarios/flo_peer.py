"""Our own nodes with the interface of a peer."""

from collections.abc import Generator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.harness.cluster_view import wait_until_settled
from bench.harness.fill import fill_keys
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.releases import ReleaseInterpreter
from bench.load import ycsb
from bench.load.operations import OPERATIONS as OF_SEVERAL_REQUESTS
from bench.load.rows import Clients
from bench.load.window import WindowResult
from bench.load.workloads import KEYS, ON_KEYS, WorkloadRunner, WorkloadSpec
from bench.peers.mixed_links import FloMixedConnection, flo_request
from bench.peers.mixed_loop import MixedLoop, drive_mixed
from bench.peers.peer import ComparedSystem, LoadParameters, PrefillEstimator, version_of
from flo import __version__

OPERATIONS = {
    "put": "KvPut",
    "get": "KvGet, linearizable",
    "enqueue": "QueueEnqueue",
    "dequeue": "QueueDequeue, then QueueAck",
    "consume": "QueueAck of the last message and QueueDequeue of the next, at once",
    "prefetch": "QueueAck and QueueDequeue in batches, by a few consumers of one queue",
    "append": "StreamAppend, to a stream in each partition",
    "publish": "StreamAppend, to one stream",
    "group": "GroupRead, then GroupAck",
    "pull": "GroupRead and GroupAck in batches, by a few consumers of one stream",
    "follow": "GroupAck of the last record and GroupRead of the next, at once",
}
"""Operations that other systems have too, and their Flo requests."""

_RATE_MAX = 100_000


class FloCluster:
    """Running nodes."""

    def __init__(
        self, cluster: MeasuredCluster, clients: Clients, version: str = __version__
    ) -> None:
        self._clients = clients
        self.version = version
        self.cpu_seconds = cluster.cpu_seconds
        self.pids = cluster.pids
        self._cluster = cluster
        self._stock = PrefillEstimator(_RATE_MAX)
        self._workbench: WorkloadRunner | None = None

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        await wait_until_settled(self._cluster)
        if self._workbench is None:
            self._workbench = WorkloadRunner(self._cluster, load.value_bytes, load.key_count)
        on_keys = operation in ON_KEYS or operation in ycsb.WORKLOADS
        if on_keys and not self._workbench.has_keys and self._fills_in_batches(load):
            await fill_keys(self._cluster, load.keys, load.value, load.tell, load.versions)
            self._workbench.has_keys = True
        if operation in ycsb.WORKLOADS:
            await self._workbench.write_keys()
            return await self._mixed(operation, load)
        target = WorkloadSpec(operation, self._clients, load.outstanding, load.per_caller)
        if operation in OF_SEVERAL_REQUESTS:
            once = partial(self._workbench.sample_from, target, load.window)
            return await self._stock.take(operation, load, once)
        return await self._workbench.sample(target, load.window)

    async def _mixed(self, workload: str, load: LoadParameters) -> WindowResult:
        """A client has one connection to each leader."""
        leaders = await self._cluster.leaders()
        nodes = sorted(set(leaders.values()))
        routes = [nodes.index(leaders[partition]) for partition in range(len(leaders))]
        operations = ycsb.draw_operations(workload, load.key_count)
        loop = MixedLoop(operations, partial(flo_request, routes, load.value))
        ports = [self._cluster.client_ports[node] for node in nodes]
        return await drive_mixed(loop, FloMixedConnection, ports, load, self.cpu_seconds)

    def _fills_in_batches(self, load: LoadParameters) -> bool:
        """Single puts are fast enough for few keys, and every release has them."""
        return load.versions > 1 or (load.key_count > KEYS and not self._cluster.programs)


def flo(
    nodes: int,
    partitions: int,
    settings: tuple[str, ...],
    clients: Clients = "leaders",
    program: ReleaseInterpreter | None = None,
) -> ComparedSystem:
    """Flo as a system to measure; with `program`, another build or release."""

    @contextmanager
    def start(directory: Path | None) -> Generator[FloCluster]:
        cluster, version = MeasuredCluster(nodes, partitions, directory, settings=settings), None
        if program is not None:
            cluster.programs = dict.fromkeys(cluster.client_ports, program)
            version = version_of("env", *program.command, "-m", "flo.cli", "--version")
        with cluster:
            yield FloCluster(cluster, clients, version or __version__)

    about = f"nodes: {nodes}, partitions: {partitions}; a write is synced by a majority"
    operations = OPERATIONS | dict.fromkeys(ycsb.WORKLOADS, "KvPut, and linearizable KvGet")
    return ComparedSystem("flo", about, operations, lambda: None, start, clients)
