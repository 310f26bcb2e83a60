"""Entities, projections and subscriptions under faults of nodes, engines and streaming workers."""

import asyncio
import re
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from random import Random

from ironflow.rpc import v1

from bench.chaos.cluster import ChaosCluster
from bench.chaos.loads.queue_verdict import check_logs
from bench.chaos.loads.run_remains import has_no_posts
from bench.chaos.rounds import (
    Rounds,
    Say,
    Settings,
    TooLittle,
    run_faults,
    wait_for_leaders,
    wait_until_level,
)
from flo import FloClient
from flo.functions._sourcing.log import START, Log, event_of
from flo.wire.messages.engine_terms import EVENTS
from tests.chaos.ironflow_ledger import Ledger
from tests.chaos.ironflow_traffic import PATIENCE_S, Calls, until
from tests.chaos.ironflow_workers import Processes
from tests.chaos.sourcing_app import EXTERNAL, OF_APP, PARTITIONED, PROJECTIONS, WHOLE
from tests.chaos.sourcing_followers import STATES, TABLE, Group, Readers, Subscriber
from tests.chaos.sourcing_front import Balancer, LateSaves
from tests.chaos.sourcing_traffic import ACCOUNTS, Traffic
from tests.histories import sourcing as judge
from tests.histories.ironflow import NEAR_S, Line, judge_outputs
from tests.integration.kit import check_replicas_agree

_WRITERS = {"a": True, "b": True, "c": True, "d": False}
"""Whether each expects a version."""
_CATCH_UP_S = 90
"""The SDK pauses for up to 30 s, and a lease lasts 10 s. Later, the judge says what is missing."""
_POLL_S = 0.2
_END = re.compile(r"system\.run\.[^.]+\.(completed|failed|cancelled)")


class _Workers(Processes):
    """A process of `sourcing_app` for each URL."""

    def __init__(self, urls: Sequence[str], cluster: ChaosCluster, rng: Random) -> None:
        super().__init__(urls, cluster.directory, rng)
        self._endpoints = cluster.endpoints

    def _program(self, place: int) -> Sequence[str]:
        return "worker", "sourcing_app", self._endpoints


async def run_sourcing(directory: Path, settings: Settings, say: Say, *, is_long: bool) -> str:
    """Runs, judges, and returns a report.

    Raises Violation for what was seen, AssertionError for runs, replicas or workers that do not
    come back, Ineffective and TooLittle when it proves nothing; during the load, in a group.
    """
    cluster = ChaosCluster(directory, settings.shim)
    async with cluster:
        try:
            await wait_for_leaders(cluster, cluster.nodes)
            async with AsyncExitStack() as stack:
                scene = _Scene(cluster, Random(settings.seed), is_long=is_long)
                await scene.set_up(stack)
                faults = partial(run_faults, cluster, scene.traffic, settings, scene.rounds, say)
                lines = await scene.play(faults)
                scene.workers.check_alive()
            await wait_until_level(cluster)
            await check_replicas_agree(cluster)
        except BaseException:
            say(await cluster.describe())
            raise
    check_logs(cluster.directory)
    scene.rounds.check_enough(needs_new_leader=False)
    hits = scene.hits()
    if not all(hits.values()):
        raise TooLittle(f"some work met no fault: {hits}")
    lines += [
        *(f"{what}: {times}" for what, times in hits.items()),
        f"calls that failed: {dict(scene.calls.failed)}",
        f"processes: {dict(Counter(each.name for each in scene.workers.faults))}",
    ]
    heading = f"seed {settings.seed}: entities, projections and subscriptions add up"
    return "\n".join([heading, *(f"  {line}" for line in lines), *scene.rounds.lines()])


class _Scene:
    def __init__(self, cluster: ChaosCluster, rng: Random, *, is_long: bool) -> None:
        self._cluster, self._rng, self._is_long = cluster, rng, is_long
        self._urls = list(cluster.ironflow_urls.values())
        self._ledger = Ledger(cluster.directory)
        self.rounds = Rounds()
        self.calls = calls = Calls(self._urls, rng)
        self.traffic = Traffic(calls, self._urls)
        self._readers, self._group = Readers(calls, self.traffic), Group(calls)
        self._rpcs = dict(zip(cluster.nodes, calls.rpcs, strict=True))
        self._streams = {node: Subscriber(calls) for node in cluster.nodes}
        self._sockets = {node: Subscriber(calls) for node in cluster.nodes}
        self._of_runs = Subscriber(calls, "system.run.>")
        ports = [int(url.rpartition(":")[2]) for url in self._urls]
        self._late = LateSaves()
        choices = [ports[n:] + ports[:n] for n in range(3 if is_long else 2)]
        self._fronts = [Balancer(each, self._late) for each in choices]

    async def set_up(self, stack: AsyncExitStack) -> None:
        await stack.enter_async_context(aclosing(self.calls))
        for front in self._fronts:
            await front.open()
            stack.push_async_callback(front.close)
        urls = [f"http://127.0.0.1:{each.port}" for each in self._fronts]
        self.workers = stack.enter_context(_Workers(urls, self._cluster, self._rng))
        source = v1.CreateWebhookSourceRequest(name="Bank", event_prefix="bank")
        self._source = await self.calls.rpc(lambda rpc: rpc.webhooks.create_source(source))
        await self._group.create()
        await self._readers.create_table()
        await self._until("the first worker is ready", lambda: self._lines("ready"))

    async def play(self, faults: Callable[..., Awaitable[None]]) -> list[str]:
        async with asyncio.TaskGroup() as group:
            start = group.create_task
            following = [start(self._of_runs.by_socket(self._urls))]
            await self._until("runs are announced", lambda: self._of_runs.connections)
            making = [start(self.traffic.write(n, expects=does)) for n, does in _WRITERS.items()]
            making.append(start(self.traffic.provide(self._source)))
            following += [start(self._group.consume()) for _ in range(2)]
            for node, url in self._cluster.ironflow_urls.items():
                following.append(start(self._streams[node].by_connect(self._rpcs[node])))
                following.append(start(self._sockets[node].by_socket([url])))
                following.append(start(self._readers.keep_querying(node, self._rpcs[node])))
            await self._all_go_on()
            following.append(reading := start(self._readers.keep_reading()))
            making += await self._trouble(group, faults)
            self.traffic.is_closing = True
            await self._until("the work ends", lambda: all(each.done() for each in making))
            reading.cancel()
            lines = await self._judge()
            for each in following:
                each.cancel()
        return lines

    async def _trouble(
        self, group: asyncio.TaskGroup, faults: Callable[..., Awaitable[None]]
    ) -> list[asyncio.Task[None]]:
        """Returns when all faults are over, with the work that is still to end."""
        is_paused, is_hit, start = asyncio.Event(), asyncio.Event(), group.create_task

        async def stay_paused() -> None:
            is_paused.set()
            await is_hit.wait()

        async def after() -> None:
            hold.unlink(missing_ok=True)
            is_hit.set()
            # In a long run, half of the faults come while the SDK still pauses after the last.
            if not self._is_long or self._rng.random() < 0.5:
                await self._all_go_on()

        # A paused run and half a rebuild wait for the first fault.
        work = [start(self.traffic.review("first", stay_paused))]
        hold = self._ledger.path.with_name(f"hold-{self.traffic.latest.id}")
        self._late.wanted = 2  # One of each managed runner, which pauses after a failed save.
        await self._until("saves come late", lambda: self._late.stored >= self._late.wanted)
        await self._all_go_on()
        hold.touch()
        work.append(start(self._readers.rebuild(PARTITIONED)))
        await self._until("half is done", lambda: is_paused.is_set() and self._lines("held"))
        if self._is_long:
            work += [start(self._keep_reviewing()), start(self._keep_rebuilding())]
            troubling = start(self._keep_troubling())
            await faults(after=after)
            troubling.cancel()
            await asyncio.wait([troubling])
        else:
            await faults(after=after)
        holder = self._holder(WHOLE)
        self._ledger.path.with_name(f"hang-{holder}").touch()
        await self._until("a run hangs in the holder", lambda: self._lines("hung"))
        self.workers.kill(holder)
        await self._all_go_on()
        return work

    async def _keep_troubling(self) -> None:
        while True:
            await asyncio.sleep(self._rng.uniform(5, 15))
            self._late.wanted = self._late.stored + 2
            await asyncio.sleep(self._rng.uniform(10, 20))
            holder = self._holder(self._rng.choice(PROJECTIONS))
            if self._rng.random() < 0.5:
                self.workers.kill(holder)
            else:
                await self.workers.pause(holder)

    async def _keep_reviewing(self) -> None:
        for number in count():
            if self.traffic.is_closing:
                return
            pause = partial(asyncio.sleep, self._rng.uniform(0, 5))
            await self.traffic.review(f"review-{number}", pause)

    async def _keep_rebuilding(self) -> None:
        """Not the partitioned one again, which makes a call for nearly each event."""
        due = 0.0
        while not self.traffic.is_closing:
            if time.monotonic() > due:
                await self._readers.rebuild(self._rng.choice((WHOLE, OF_APP, TABLE)))
                due = time.monotonic() + self._rng.uniform(10, 30)
            await asyncio.sleep(_POLL_S)

    def _lines(self, kind: str, step: str = "") -> list[Line]:
        return [each for each in self._ledger.read() if each.kind == kind and each.step == step]

    def _holder(self, projection: str) -> str:
        """The living process that has last run it."""
        living = list(self.workers.names.values())
        names = [each.process for each in self._lines("applied", projection)]
        return next((each for each in reversed(names) if each in living), living[0])

    async def _until(self, what: str, condition: Callable[[], object]) -> None:
        await until(what, lambda: self.workers.check_alive() or condition())

    async def _all_go_on(self) -> None:
        """Every projection, subscriber and table, the group and the runs."""

        def progress() -> Counter[object]:
            found = Counter[object](each.step for each in self._ledger.read())
            found.update(each.node for each in self._readers.queries)
            found.update({each: len(each.seen) for each in subscribers})
            return found + Counter({self._group: len(self._group.handled)})

        subscribers = [*self._streams.values(), *self._sockets.values(), self._of_runs]
        left = {*PROJECTIONS, judge.LAST_STEP, *self._cluster.nodes, *subscribers, self._group}
        before, deadline = progress(), time.monotonic() + PATIENCE_S
        while left := left - (progress() - before).keys():
            self.workers.check_alive()
            assert time.monotonic() < deadline, f"these do not go on: {left}"
            await asyncio.sleep(_POLL_S)

    async def _log(self) -> list[judge.Entry]:
        """By Flo's own protocol, which none of the judged followers but the `App` uses."""
        entries, after = [], START
        async with FloClient(self._cluster.endpoints, timeout_ms=1000 * _CATCH_UP_S) as client:
            while records := await Log(client.runs._gateway, EVENTS).read(after):
                for event in map(event_of, records):
                    about = event.data["key"], event.data.get("account", "")
                    place = event.entity_version or 0, event.sequence
                    entries.append(judge.Entry(event.id, event.name, *about, *place))
                after = records[-1].id
        return entries

    def _ends(self) -> list[str]:
        return [each.topic for each in self._of_runs.seen if _END.fullmatch(each.topic)]

    def _effects(self) -> list[str]:
        return [each.value for each in self._lines("applied", EXTERNAL)]

    async def _catch_up(self, log: Sequence[judge.Entry], runs: int) -> None:
        subscribers = [*self._streams.values(), *self._sockets.values()]
        deadline = time.monotonic() + _CATCH_UP_S
        while time.monotonic() < deadline:
            readings = [await self._readers.read(*each) for each in STATES]
            if (
                all(it.state["count"] >= len(judge.folded(log, it.account)) for it in readings)
                and judge.folded(log)[-1] in self._effects()
                and all(each.seen[-1].event == log[-1].id for each in subscribers)
                and len(self._group.handled) >= len(log)
                and len(self._ends()) >= runs
            ):
                return
            await asyncio.sleep(_POLL_S)

    async def _judge(self) -> list[str]:
        async def has_posts() -> bool:
            return not await has_no_posts(self._cluster)

        traffic, readers, group = self.traffic, self._readers, self._group
        runs, log = await traffic.ended_runs(has_posts), await self._log()
        await self._catch_up(log, len(runs))
        entities = {each: await traffic.entity(each) for each in ACCOUNTS}
        judge.judge_entities(traffic.appends, entities, log)
        judge.judge_webhooks(traffic.webhooks, log)
        judge.judge_states(readers.readings, log)
        repeated = judge.judge_effects(self._effects(), log)
        tables = {node: await readers.table(rpc) for node, rpc in self._rpcs.items()}
        judge.judge_tables(readers.queries, tables, log)
        for kind, subscribers in (("Subscribe", self._streams), ("/ws", self._sockets)):
            for node, subscriber in subscribers.items():
                seen = [each.event for each in subscriber.seen]
                judge.judge_order(f"{kind} at node {node}", [each.id for each in log], seen)
        judge.judge_group(group.handled, log)
        cut_off = {
            line.run
            for line in self._lines("body", judge.LAST_STEP)
            if any(since - NEAR_S < line.at < to + NEAR_S for _, since, to in self.rounds.spans)
        }
        unlisted = judge.judge_runs(runs, self._ends(), log, cut_off)
        booked = {run.id for run in runs if run.function == "book"}
        judge_outputs([each for each in self._ledger.read() if each.run in booked], runs)
        bodies = Counter((it.run, it.step) for it in self._ledger.read() if it.kind == "body")
        posts = sum(map(len, traffic.webhooks.values()))
        return [
            f"events: {len(log)}, runs: {len(runs)}, of which {len(traffic.paused)} were injected",
            f"steps: {len(bodies)}, bodies that ran again: {bodies.total() - len(bodies)},"
            f" last steps that were lost with a stream: {unlisted}",
            f"appends: {traffic.total}, of which {traffic.counts['repeated']} were sent again,"
            f" and {sum(not each.told.sequence for each in traffic.appends)} got no sequence",
            f"webhooks: {len(traffic.webhooks)} deliveries in {posts} answered posts",
            f"states read: {len(readers.readings)}, SQL queries: {len(readers.queries)}",
            f"rebuilds: {dict(Counter(name for name, *_ in readers.rebuilds))}",
            f"repeated for the external projection: {repeated},"
            f" for the group: {group.handled.total() - len(log)}",
        ]

    def hits(self) -> dict[str, int]:
        """How often a fault or a competitor met each kind of work while it was under way."""

        def under_faults(spans: Sequence[Sequence[float]]) -> int:
            faults = [since for _, since, _ in self.rounds.spans]
            return sum(any(since < at < to for at in faults) for since, to in spans)

        def moves(lines: Sequence[Line]) -> int:
            return sum(one.process != other.process for one, other in pairwise(lines))

        rebuilds = [span for _, *span in self._readers.rebuilds]
        return {
            "appends that met a conflict": self.traffic.counts["conflicts"],
            "appends with an unknown outcome": self.traffic.counts["unknown"],
            "saves that were stored after they had failed": self._late.stored,
            "takeovers of projections": sum(moves(self._lines("applied", n)) for n in PROJECTIONS),
            "rebuilds under a fault": under_faults(rebuilds),
            "paused runs under a fault": under_faults(self.traffic.paused),
            "runs that hung in a worker at its kill": len(self._lines("hung")),
            "reconnections of each WebSocket, at least": min(
                each.connections - 1 for each in (*self._sockets.values(), self._of_runs)
            ),
            "events that a member has dropped": self._group.dropped,
        }
