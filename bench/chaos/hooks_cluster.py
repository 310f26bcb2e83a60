"""Somebody's cluster: it is watched through its status, and hurt by the commands of a file."""

import asyncio
import json
import os
import shlex
import signal
import subprocess
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypedDict, cast

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.clocks import NodeClockOffsets
from bench.chaos.faults import FaultHadNoEffect
from bench.chaos.hooks_file import HEALED_BY, HooksConfig
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import PATIENCE_S, eventually
from bench.harness.cluster_view import ReplicaStatus
from flo import FloClient, FloError
from flo._rpc.endpoints import parse_endpoint
from flo.cli.cluster import overview
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest

LOG_FILE = "hooks.log"
ANSWER_MS = 2_000
"""A node that does not tell its status in this time counts as away."""
_CALL_MS = 15_000
_DIGEST_MS = 60_000
_DIGEST_PAUSE_S = 0.2
_DIGEST_TRIES = 100
_POLL_S = 0.02
_REPLICAS_MIN = 3


class MemberStatus(TypedDict):
    """A member, as some node sees it."""

    id: int
    connected: bool


class ClusterStatusJson(TypedDict):
    """What is used of a status document."""

    cluster_id: str
    node_id: int
    nodes: list[MemberStatus]
    partitions: list[ReplicaStatus]


class FaultCommand(NamedTuple):
    """A command of the file that hurts, and whom."""

    name: str
    node: int
    peer: int | None = None


class ClusterNotReady(Exception):
    """The cluster cannot have faults as it is now."""


@dataclass(frozen=True)
class ClusterLayout:
    """What the status says before the run."""

    cluster_id: str
    addresses: dict[int, str]
    """For clients, in the order of the ids."""
    partitions: int
    replication: int


async def layout_of(client: FloClient, hooks: HooksConfig, timeout_ms: float) -> ClusterLayout:
    """Raises FloError, HooksError and ClusterNotReady."""
    first = await client.cluster_status()
    rows = overview.nodes(first)
    addresses = {overview.number(row, "id"): row.get("client_address") for row in rows}
    hooks.check(str(first.get("cluster_id")), addresses)
    replication = min(len(addresses), overview.number(first, "replication"))
    if replication < _REPLICAS_MIN:
        raise ClusterNotReady(
            f"partitions with {replication} replicas cannot tolerate a failure: flo chaos needs "
            f"at least {_REPLICAS_MIN} nodes and a replication factor of {_REPLICAS_MIN}"
        )
    documents, errors = await overview.ask(client, addresses, timeout_ms=timeout_ms)
    for node, document in documents.items():
        if document.get("cluster_id") != hooks.cluster_id:
            errors[node] = "the address belongs to a node of another cluster"
    for node, error in sorted(errors.items()):
        raise ClusterNotReady(
            f"cannot reach node {node} at its advertised address: {error}. All nodes must be "
            "healthy and reachable from this machine; run `flo doctor`"
        )
    return ClusterLayout(
        hooks.cluster_id,
        {node: str(addresses[node]) for node in sorted(addresses)},
        overview.number(first, "partition_count"),
        replication,
    )


class HookControlledCluster:
    """A `ClusterUnderTest`. Whatever `hurt` has begun is undone when the `async with` ends."""

    clocks: NodeClockOffsets | None = None
    is_local = False

    def __init__(
        self,
        directory: Path,
        hooks: HooksConfig,
        layout: ClusterLayout,
        reach: ClientConnectSettings,
    ) -> None:
        self.directory = directory
        self.partitions = layout.partitions
        self.reach = reach
        self.nodes = list(layout.addresses)
        self.data_directories: list[Path] = []
        self.unhealed: list[FaultCommand] = []
        self._hooks = hooks
        self._layout = layout
        self._client = reach.client(_CALL_MS)
        self._running: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> "HookControlledCluster":
        async def is_led() -> bool:
            return len(await self.leaders(self.nodes)) == self.partitions

        try:
            await self._client.connect()
            await eventually("every partition has a leader", is_led)
        except BaseException:
            await self._client.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        healing = asyncio.create_task(self._leave())
        try:
            await asyncio.shield(healing)
        finally:
            await healing

    async def hurt(self, what: FaultCommand) -> None:
        """Raises FaultHadNoEffect. A command that fails may have had an effect, so it is undone
        too."""
        self.unhealed.append(what)
        await self._finish(what, is_healing=False)

    async def heal(self, what: FaultCommand) -> None:
        """Raises FaultHadNoEffect."""
        await self._finish(what, is_healing=True)

    def remedies(self) -> list[str]:
        """For a shell: the commands that would heal what is still hurt."""
        place = shlex.quote(str(self._hooks.path.parent))
        return [
            f"cd {place} && {shlex.join(self._hooks.arguments(HEALED_BY[name], node, peer))}"
            for name, node, peer in self.unhealed
        ]

    async def view(self, node: int, partition: int | None = None) -> ClusterStatusJson | None:
        """None if the node does not answer. With a partition, its row has a digest."""
        has_digest = partition is not None
        request = ClusterStatusRequest(partition, digest=has_digest)
        address = parse_endpoint(self._layout.addresses[node])
        try:
            answer = await self._client._open_caller().call_node(
                address, request, timeout_ms=_DIGEST_MS if has_digest else ANSWER_MS
            )
        except FloError:
            return None
        view = cast(ClusterStatusJson, json.loads(cast(ClusterStatus, answer).document))
        is_meant = (view["cluster_id"], view["node_id"]) == (self._layout.cluster_id, node)
        return view if is_meant else None

    async def views(
        self, among: list[int], partition: int | None = None
    ) -> dict[int, ClusterStatusJson]:
        """Of those that answer."""
        found = await asyncio.gather(*(self.view(node, partition) for node in among))
        return {view["node_id"]: view for view in found if view is not None}

    def earliest(self, node: int, start: float) -> float:
        return start

    async def replicas(self, node: int) -> list[ReplicaStatus]:
        view = await self.view(node)
        if view is None:
            raise ConnectionError(f"node {node} is not responding")
        return view["partitions"]

    async def leaders(self, among: list[int]) -> dict[int, int]:
        return {
            row["partition"]: node
            for node, view in (await self.views(among)).items()
            for row in view["partitions"]
            if row["role"] == "leader"
        }

    async def settle(self) -> None:
        """The next fault must not take its proof from what is left of this one."""

        async def is_whole() -> bool:
            views = (await self.views(self.nodes)).values()
            peers = [peer["connected"] for view in views for peer in view["nodes"]]
            return len(views) == len(self.nodes) and all(peers)

        await eventually("all nodes respond and are connected to each other", is_whole)

    async def check(self) -> list[CheckResult]:
        compared = [await self._compare(partition) for partition in range(self.partitions)]
        evidence = f"{sum(compared)} replicas of {self.partitions} partitions"
        return [
            CheckResult("cluster", "The replicas of each partition hold the same bytes.", evidence)
        ]

    async def describe(self) -> str:
        views = await self.views(self.nodes)
        return "".join(f"node {n}: {json.dumps(views.get(n, 'no answer'))}\n" for n in self.nodes)

    async def clear(self) -> None:
        """Deletes what can be deleted of the run's namespace. Raises FloError."""
        async with self.reach.client(int(PATIENCE_S * 1000)) as client:
            for schedule in await client.schedules.list():
                await client.schedules.delete(schedule.function)
            while queues := (await client.queue.list()).queues:
                for queue in queues:
                    await client.queue.delete(queue.name, force=True)
            while streams := (await client.stream.list()).streams:
                for stream in streams:
                    await client.stream.delete(stream.name, force=True)
            await client.kv.delete_prefix("", everything=True)

    async def _leave(self) -> None:
        if self._running:
            await asyncio.wait(self._running)
        for what in reversed(list(self.unhealed)):
            with suppress(FaultHadNoEffect):
                await self.heal(what)
        # They would continue starting runs, which no worker takes any more.
        with suppress(FloError):
            for schedule in await self._client.schedules.list():
                await self._client.schedules.pause(schedule.function)
        await self._client.close()

    async def _compare(self, partition: int) -> int:
        """Other clients may write on, so only digests at the same index say anything."""
        equal: set[int] = set()
        for _ in range(_DIGEST_TRIES):
            views = await self.views(self.nodes, partition)
            by_index: defaultdict[int, dict[int, str]] = defaultdict(dict)
            for node, view in views.items():
                for row in view["partitions"]:
                    assert not row["broken"], (
                        f"partition {partition} has stopped on node {node}: {row['broken']}"
                    )
                    if digest := row.get("digest"):
                        by_index[row["applied_index"]][node] = digest
            for index, digests in by_index.items():
                assert len(set(digests.values())) == 1, (
                    f"partition {partition} differs at index {index}; digests by node: {digests}"
                )
                if len(digests) > 1 and (not equal or equal & digests.keys()):
                    equal |= digests.keys()
            if len(equal) >= self._layout.replication:
                return len(equal)
            await asyncio.sleep(_DIGEST_PAUSE_S)
        raise InconclusiveRun(
            f"the replicas of partition {partition} were never seen at the same index, so they"
            " could not be compared: stop the other clients of the cluster for the run"
        )

    async def _finish(self, what: FaultCommand, *, is_healing: bool) -> None:
        """A command outlasts a cancellation: a remote one could take effect after its healing."""
        task = asyncio.create_task(self._execute(what, is_healing=is_healing))
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        await asyncio.shield(task)

    async def _execute(self, what: FaultCommand, *, is_healing: bool) -> None:
        name = HEALED_BY[what.name] if is_healing else what.name
        arguments = self._hooks.arguments(name, what.node, what.peer)
        try:
            process = self._spawn(arguments)
        except OSError as error:
            raise FaultHadNoEffect(
                f"{shlex.join(arguments)} cannot be run: {error.strerror}"
            ) from error
        deadline = time.monotonic() + self._hooks.timeout_s
        while process.poll() is None and time.monotonic() < deadline:
            await asyncio.sleep(_POLL_S)
        problem = f"exited with code {process.returncode}"
        if process.returncode is None:
            problem = f"timed out after {self._hooks.timeout_s:g} s"
            with suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)
                await asyncio.to_thread(process.wait)
        if process.returncode != 0:
            raise FaultHadNoEffect(
                f"{shlex.join(arguments)} {problem}; see {LOG_FILE} for its output"
            )
        if is_healing:
            self.unhealed.remove(what)

    def _spawn(self, arguments: list[str]) -> "subprocess.Popen[bytes]":
        """In a session of its own, so that a node which it starts outlives the run."""
        with (self.directory / LOG_FILE).open("a", buffering=1) as log:
            log.write(f"{time.strftime('%H:%M:%S')} {shlex.join(arguments)}\n")
            return subprocess.Popen(
                arguments,
                cwd=self._hooks.path.parent,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
