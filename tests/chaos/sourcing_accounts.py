"""Entities, projections and subscriptions under faults of nodes, engines and streaming workers."""

import asyncio
import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from itertools import count, pairwise

from ironflow.rpc import v1

from bench.chaos.load import LoadContext
from bench.chaos.loads.run_workers import WorkerPool
from bench.chaos.rounds import InconclusiveRun
from flo.functions._sourcing.log import START, EventLogReader, event_of
from flo.wire.messages.engine_terms import EVENTS
from tests.chaos import sourcing_app
from tests.chaos.ironflow_load import LEASE_S, SdkLoad
from tests.chaos.ironflow_traffic import PATIENCE_S, until
from tests.chaos.sourcing_app import EXTERNAL, OF_APP, PARTITIONED, PROJECTIONS, WHOLE
from tests.chaos.sourcing_followers import STATES, TABLE, Group, Readers, Subscriber
from tests.chaos.sourcing_front import Balancer, LateSaves
from tests.chaos.sourcing_traffic import ACCOUNTS, Traffic
from tests.histories import sourcing as judge
from tests.histories.ironflow import NEAR_S, Line, judge_outputs

_WRITERS = {"a": True, "b": True, "c": True, "d": False}
"""Whether each expects a version."""
_CATCH_UP_S = 90
"""The SDK pauses for up to 30 s, and a lease lasts 10 s. Later, the judge says what is missing."""
_POLL_S = 0.2
_END = re.compile(r"system\.run\.[^.]+\.(completed|failed|cancelled)")


class Sourcing(SdkLoad):
    name = "sourcing"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        cluster = self._cluster = scene.cluster
        calls, ports = self._calls, self._ports
        self.traffic = Traffic(calls, self._urls)
        self._readers, self._group = Readers(calls, self.traffic), Group(calls)
        self._rpcs = dict(zip(cluster.nodes, calls.rpcs, strict=True))
        self._streams = {node: Subscriber(calls) for node in cluster.nodes}
        self._sockets = {node: Subscriber(calls) for node in cluster.nodes}
        self._of_runs = Subscriber(calls, "system.run.>")
        self._late = LateSaves()
        choices = [ports[n:] + ports[:n] for n in range(3 if self.is_long else 2)]
        self._fronts = [Balancer(each, self._late) for each in choices]

    async def work(self) -> None:
        async with aclosing(self._calls), AsyncExitStack() as stack:
            await self._set_up(stack)
            await self._serve()
            self._workers.check_alive()

    async def _go_on(self) -> None:
        await self.traffic.more()

    async def _set_up(self, stack: AsyncExitStack) -> None:
        for front in self._fronts:
            await front.open()
            stack.push_async_callback(front.close)
        command = [sourcing_app.__name__, str(self._cluster.directory)]
        places = [("worker", f"http://127.0.0.1:{each.port}") for each in self._fronts]
        workers = WorkerPool(self.scene, self.name, self.rng, command, places)
        self._workers = stack.enter_context(workers)
        source = v1.CreateWebhookSourceRequest(name="Bank", event_prefix="bank")
        self._source = await self._calls.rpc(lambda rpc: rpc.webhooks.create_source(source))
        await self._group.create()
        await self._readers.create_table()
        await self._until("the first worker is ready", lambda: self._lines("ready"))

    async def _serve(self) -> None:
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
            making += await self._trouble(group)
            self.traffic.is_closing = True
            await self._until("the work ends", lambda: all(each.done() for each in making))
            reading.cancel()
            await self._read_back()
            for each in following:
                each.cancel()

    async def _trouble(self, group: asyncio.TaskGroup) -> list[asyncio.Task[None]]:
        """Returns when all faults are over, with the work that is still to end."""
        is_paused, is_hit, start = asyncio.Event(), asyncio.Event(), group.create_task

        async def stay_paused() -> None:
            is_paused.set()
            await is_hit.wait()

        async def after() -> None:
            hold.unlink(missing_ok=True)
            is_hit.set()
            # In a long run, half of the faults come while the SDK still pauses after the last.
            if not self.is_long or self.rng.random() < 0.5:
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
        if self.is_long:
            work += [start(self._keep_reviewing()), start(self._keep_rebuilding())]
        self.scene.rounds.after_fault.append(after)
        await self._under_faults(self._keep_troubling)
        holder = self._holder(WHOLE)
        self._ledger.path.with_name(f"hang-{holder}").touch()
        await self._until("a run hangs in the holder", lambda: self._lines("hung"))
        self._workers.kill(holder)
        await self._all_go_on()
        return work

    async def _keep_troubling(self) -> None:
        while True:
            await asyncio.sleep(self.rng.uniform(5, 15))
            self._late.wanted = self._late.stored + 2
            await asyncio.sleep(self.rng.uniform(10, 20))
            holder = self._holder(self.rng.choice(PROJECTIONS))
            if self.rng.random() < 0.5:
                self._workers.kill(holder)
            else:
                await self._workers.pause(holder, LEASE_S)

    async def _keep_reviewing(self) -> None:
        for number in count():
            if self.traffic.is_closing:
                return
            pause = partial(asyncio.sleep, self.rng.uniform(0, 5))
            await self.traffic.review(f"review-{number}", pause)

    async def _keep_rebuilding(self) -> None:
        """Not the partitioned one again, which makes a call for nearly each event."""
        due = 0.0
        while not self.traffic.is_closing:
            if time.monotonic() > due:
                await self._readers.rebuild(self.rng.choice((WHOLE, OF_APP, TABLE)))
                due = time.monotonic() + self.rng.uniform(10, 30)
            await asyncio.sleep(_POLL_S)

    def _lines(self, kind: str, step: str = "") -> list[Line]:
        return [each for each in self._ledger.read() if each.kind == kind and each.step == step]

    def _holder(self, projection: str) -> str:
        """The living process that has last run it."""
        living = self._workers.names
        names = [each.process for each in self._lines("applied", projection)]
        return next((each for each in reversed(names) if each in living), living[0])

    async def _until(self, what: str, condition: Callable[[], object]) -> None:
        await until(what, lambda: self._workers.check_alive() or condition())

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
            self._workers.check_alive()
            assert time.monotonic() < deadline, f"these do not go on: {left}"
            await asyncio.sleep(_POLL_S)

    async def _read_log(self) -> list[judge.Entry]:
        """By Flo's own protocol, which none of the judged followers but the `App` uses."""
        entries, after = [], START
        async with self._cluster.reach.client(timeout_ms=1000 * _CATCH_UP_S) as client:
            while records := await EventLogReader(client.runs._gateway, EVENTS).read(after):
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

    async def _read_back(self) -> None:
        self._runs = await self.traffic.ended_runs(self._has_posts)
        self._log = await self._read_log()
        await self._catch_up(self._log, len(self._runs))
        self._entities = {each: await self.traffic.entity(each) for each in ACCOUNTS}
        self._tables = {node: await self._readers.table(rpc) for node, rpc in self._rpcs.items()}

    def _findings(self) -> dict[str, str]:
        traffic, readers, group = self.traffic, self._readers, self._group
        runs, log, faults = self._runs, self._log, self._cluster_faults()
        judge.judge_entities(traffic.appends, self._entities, log)
        judge.judge_webhooks(traffic.webhooks, log)
        judge.judge_states(readers.readings, log)
        repeated = judge.judge_effects(self._effects(), log)
        judge.judge_tables(readers.queries, self._tables, log)
        for kind, subscribers in (("Subscribe", self._streams), ("/ws", self._sockets)):
            for node, subscriber in subscribers.items():
                seen = [each.event for each in subscriber.seen]
                judge.judge_order(f"{kind} at node {node}", [each.id for each in log], seen)
        judge.judge_group(group.handled, log)
        cut_off = {
            line.run
            for line in self._lines("body", judge.LAST_STEP)
            if any(each.since - NEAR_S < line.at < each.to + NEAR_S for each in faults)
        }
        unlisted = judge.judge_runs(runs, self._ends(), log, cut_off)
        booked = {run.id for run in runs if run.function == "book"}
        judge_outputs([each for each in self._ledger.read() if each.run in booked], runs)
        bodies = Counter((it.run, it.step) for it in self._ledger.read() if it.kind == "body")
        posts = sum(map(len, traffic.webhooks.values()))
        if not all((hits := self._hits()).values()):
            raise InconclusiveRun(f"some work met no fault: {hits}")
        return {
            "Each append and each delivery of a webhook is in the log once.": (
                f"events: {len(log)}; appends: {traffic.total},"
                f" of which {traffic.counts['repeated']} were sent again,"
                f" and {sum(not each.told.sequence for each in traffic.appends)} got no sequence;"
                f" webhooks: {len(traffic.webhooks)} deliveries in {posts} answered posts"
            ),
            "Projections, subscribers and the group follow the log.": (
                f"states read: {len(readers.readings)}, SQL queries: {len(readers.queries)},"
                f" rebuilds: {dict(Counter(name for name, *_ in readers.rebuilds))};"
                f" repeated for the external projection: {repeated},"
                f" for the group: {group.handled.total() - len(log)}"
            ),
            "Each append starts one run, which ends with the outputs of its steps.": (
                f"runs: {len(runs)}, of which {len(traffic.paused)} were injected;"
                f" steps: {len(bodies)}, bodies that ran again: {bodies.total() - len(bodies)},"
                f" last steps that were lost with a stream: {unlisted}"
            ),
            "Each kind of work has met a fault, and no process ends by itself.": (
                f"{hits}; {self._workers}; calls that failed: {dict(self._calls.failed)}"
            ),
        }

    def _hits(self) -> dict[str, int]:
        """How often a fault or a competitor met each kind of work while it was in progress."""

        def under_faults(spans: Sequence[Sequence[float]]) -> int:
            faults = [since for _, since, _ in self.scene.rounds.spans]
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


class LongSourcing(Sourcing):
    is_long = True
