"""Emits events, and times how long their consumers take to have all."""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import count
from time import monotonic

from ironflow import AsyncIronflowRPC
from ironflow.rpc import v1
from protobuf.wkt import Struct

from bench.harness.footprint import resident_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import Row
from bench.sourcing import consumers
from bench.sourcing.consumers import COUNTED, HELLO, NAME
from flo import FloClient, NotFoundError
from flo.functions._store.event_records import encode_event, new_event
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamAppend, StreamItem

KEYS = 1000
_FILLING = "x" * 100
_LOOK_S = 0.02
_SAMPLE_S = 0.25
_TIMEOUT_MS = 30_000
_AT_ONCE = 1000

Work = Callable[..., Awaitable[Row]]

_namespaces = count()


@dataclass(frozen=True)
class BenchContext:
    cluster: MeasuredCluster
    client: FloClient
    namespace: str
    outstanding: int
    doing: Callable[[str], None]

    @property
    def url(self) -> str:
        return self.cluster.ironflow_urls[1]


@asynccontextmanager
async def scene_of(
    cluster: MeasuredCluster, outstanding: int, doing: Callable[[str], None]
) -> AsyncIterator[BenchContext]:
    namespace = f"bench{next(_namespaces)}"
    async with FloClient(cluster.endpoints, namespace=namespace, timeout_ms=_TIMEOUT_MS) as client:
        yield BenchContext(cluster, client, namespace, outstanding, doing)


async def projected(scene: BenchContext, consumer: str, emitter: str, events: int) -> Row:
    async with _consumer(scene, consumer) as process:
        await _until_it_runs(scene, process)
        began = monotonic()
        await _emit(scene, emitter, events)
        emitted = monotonic()
        while (await scene.client.projections.status(NAME)).behind:
            _check(process)
            await asyncio.sleep(_LOOK_S)
        ended = monotonic()
    await _check_count(scene, events)
    return _rates(events, began, emitted, ended)


async def subscribed(scene: BenchContext, consumer: str, subscribers: int, events: int) -> Row:
    async with _consumer(scene, consumer, subscribers, events) as process:
        assert process.stdout is not None
        ready = asyncio.ensure_future(process.stdout.readline())
        while not ready.done():
            await scene.client.emit(HELLO)
            await asyncio.wait([ready], timeout=_SAMPLE_S)
        began = monotonic()
        await _emit(scene, "flo", events)
        emitted = monotonic()
        if (ready.result(), await process.stdout.readline()) != (b"ready\n", b"done\n"):
            raise RuntimeError("the subscribers did not receive each event exactly once")
        return _rates(events, began, emitted, monotonic())


async def rebuilt(scene: BenchContext, consumer: str, events: int) -> Row:
    projections, cluster = scene.client.projections, scene.cluster
    async with _consumer(scene, consumer) as process:
        await _until_it_runs(scene, process)
        await projections.pause(NAME)
        await _fill(scene, events)
        await projections.rebuild(NAME)
        began, steps = monotonic(), set[int | None]()
        await projections.resume(NAME)
        pids = {"worker": [process.pid], "engine": [*cluster.engines()]}
        pids["node"] = [each.pid for each in cluster.processes.values()]
        peaks = dict.fromkeys(pids, 0.0)
        while (info := await projections.status(NAME)).state == "rebuilding":
            _check(process)
            scene.doing(f"{info.rebuild_done:,} of {events:,} events")
            steps.add(info.rebuild_done)
            for name, some in pids.items():
                peaks[name] = max([peaks[name], *[resident_of(each).anonymous for each in some]])
            await asyncio.sleep(_SAMPLE_S)
        seconds = monotonic() - began
    await _check_count(scene, events)
    memory = {f"{name}_mib": round(peak) for name, peak in peaks.items()}
    rate = {"events": events, "seconds": round(seconds, 1), "per_s": round(events / seconds)}
    return {**rate, "steps": len(steps), **memory}


def _rates(events: int, began: float, emitted: float, ended: float) -> Row:
    return {
        "events": events,
        "emitted_s": round(events / (emitted - began)),
        "per_s": round(events / (ended - began)),
        "lag_ms": round(1000 * (ended - emitted)),
    }


@asynccontextmanager
async def _consumer(
    scene: BenchContext, kind: str, *numbers: int
) -> AsyncIterator[asyncio.subprocess.Process]:
    address = scene.cluster.endpoints if kind.startswith("app") else scene.url
    given = (kind, address, scene.namespace, *map(str, numbers))
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", consumers.__name__, *given, stdout=asyncio.subprocess.PIPE
    )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


def _check(process: asyncio.subprocess.Process) -> None:
    if process.returncode is not None:
        raise RuntimeError(f"the worker exited with code {process.returncode}")


async def _until_it_runs(scene: BenchContext, process: asyncio.subprocess.Process) -> None:
    while True:
        _check(process)
        with suppress(NotFoundError):
            if (await scene.client.projections.status(NAME)).has_runner:
                return
        await asyncio.sleep(_LOOK_S)


async def _check_count(scene: BenchContext, events: int) -> None:
    found = sum([state["count"] async for _, state in scene.client.projections.states(NAME)])
    if found != events:
        raise RuntimeError(f"the projection has counted {found} of {events} events")


def _data(number: int) -> dict[str, int | str]:
    return {"who": number % KEYS, "filling": _FILLING}


async def _emit(scene: BenchContext, emitter: str, events: int) -> None:
    client = scene.client
    async with AsyncIronflowRPC(scene.url, environment=scene.namespace) as rpc:
        ways: dict[str, Callable[[int], Awaitable[object]]] = {
            "flo": lambda n: client.emit(COUNTED, _data(n)),
            "entity": lambda n: client.entities.append(str(n % KEYS), COUNTED, _data(n)),
            "sdk": lambda n: rpc.events.emit(
                v1.TriggerRequest(event=COUNTED, data=Struct.from_python(_data(n)))
            ),
        }

        async def lane(numbers: Iterator[int]) -> None:
            for number in numbers:
                await ways[emitter](number)

        shared = iter(range(events))
        await asyncio.gather(*[lane(shared) for _ in range(scene.outstanding)])


async def _fill(scene: BenchContext, events: int) -> None:
    """With the records that emits would make, many in a request."""
    gateway = scene.client.runs._gateway
    for first in range(0, events, _AT_ONCE):
        numbers = range(first, min(events, first + _AT_ONCE))
        made = [new_event(COUNTED, _data(each), gateway.now_ms()) for each in numbers]
        records = tuple([StreamItem(encode_event(each)) for each in made])
        await gateway.write(StreamAppend(gateway.namespace, EVENTS, records), gateway.home(EVENTS))
        scene.doing(f"storing {numbers.stop:,} of {events:,} events")
