"""Events, schedules and workflows under faults of nodes, engines, clocks and workers."""

import asyncio
import json
import time
from collections import defaultdict
from contextlib import suppress
from functools import partial

from bench.chaos.histories.events import (
    BEGIN,
    END,
    judge_book,
    judge_ends,
    judge_lanes,
    judge_stored,
)
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads import event_app
from bench.chaos.loads.callers import open_callers
from bench.chaos.loads.event_app import ARRIVALS, LEDGER, ShopApps
from bench.chaos.loads.event_slots import ScheduleSlots
from bench.chaos.loads.event_traffic import SimulatedCustomers
from bench.chaos.loads.run_calls import OVERDUE_S, RetryingCaller, ScenarioRunner, StreamTail
from bench.chaos.loads.run_workers import WorkerPool
from bench.chaos.loads.stored_runs import check_unused, read_copies, unfinished, wait_for_posts
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import eventually
from flo import FloClient, FloError, GenericServerError, NotFoundError, StreamCreateOptions

_EVENTS = "@events"
_NAMES = ("order.placed", "paid", "withdrawn")
_CUSTOMERS_PER_STORY = 2
_PAUSE_S = 2.5
"""Between two stories of a customer, on average and at the full pace."""
_LEAVE_S = 5
_BEHIND_MS = 2 * 3_600_000
"""More than a clock is ever behind. An engine then serves slots from before the schedule."""
_DOUBT_MS = 86_400_000
"""How far the clocks of other machines may be from this one."""
_CENTURY_S = 100 * 365 * 86_400


class EventLoad(Load):
    """Each customer goes through one kind of story again and again, beside three schedules."""

    name = "events"
    workers_fail = True

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        sizes = scene.cluster.partitions, max(1, round(1 / scene.pace))
        self._shop = ShopApps(scene.cluster.reach.namespace, *sizes)
        self._calls = RetryingCaller(self.rng)
        self._stories = ScenarioRunner(self.rng)
        self._customers = SimulatedCustomers(self._shop, self._calls, self.rng)
        self._ledger = self._customers.ledger
        self._workers = WorkerPool(
            scene, self.name, self.rng, [event_app.__name__, *map(str, sizes)]
        )
        self._tails = StreamTail(_EVENTS), StreamTail(ARRIVALS)
        self._stored: defaultdict[str, list[str]] = defaultdict(list)
        """The keys of the events by name, and those of the records."""
        self._began = time.monotonic()
        self._began_ms = time.time_ns() // 1_000_000

    async def work(self) -> None:
        scene = self.scene
        async with open_callers(scene.cluster, scene.meter, self.name) as self._calls.callers:
            patient = self._calls.patient
            await patient.insist(lambda client: check_unused(client, self._shop.functions))
            try:
                with self._workers:
                    await patient.insist(self._deploy)
                    await self._serve()
                    await patient.insist(self._pause)
                    await self._come_to_rest()
                    self._workers.check_alive()
            except BaseException:
                # On somebody's cluster the schedules would start runs for ever.
                with suppress(FloError, TimeoutError):
                    await asyncio.wait_for(self._pause(patient.client), _LEAVE_S)
                raise

    async def more(self) -> None:
        """It waits for no story, which may wait for a lease; but none may be overdue."""

        async def is_stored() -> bool:
            if self._workers.processes:
                self._workers.check_alive()
            if not self._ledger.lines:
                return False
            patient = self._calls.patient
            return (await patient.ended(patient.client.emit("probe", None))).outcome is OpOutcome.OK

        await eventually("another event is stored", is_stored)
        self._stories.check_going()
        for name in self._shop.scheduled:
            silent_s = time.monotonic() - self._ledger.written_at.get(name, self._began)
            assert silent_s < OVERDUE_S, (
                f"the schedule of {name} has not fired for {silent_s:.0f} s"
            )

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        customers, ledger = self._customers, self._ledger
        history = {"told": customers.told, "maybe": customers.maybe, "stored": self._stored}
        text = json.dumps({**history, "ledger": ledger.lines})
        (self.scene.cluster.directory / "events-history.json").write_text(text)
        filled = judge_lanes(ledger.lines)
        if not has_ended:
            for book, entries in ledger.books.items():
                judge_book(book, entries.keys(), entries.elements())
            return []
        for name in (*_NAMES, ARRIVALS):
            judge_stored(name, customers.told[name], customers.maybe[name], self._stored[name])
        for book, keys in self._causes().items():
            judge_book(book, set(keys), ledger.books[book].elements())
        found = [*self._findings(filled), self._judge_slots(), *self._judge_files()]
        if not filled:
            raise InconclusiveRun("no concurrency limit was ever reached")
        return [CheckResult(self.name, claim, evidence) for claim, evidence in found]

    async def _deploy(self, client: FloClient) -> None:
        if self.scene.cluster.clocks is not None:  # They may leap beyond the usual seven days.
            await client.stream.create(_EVENTS, StreamCreateOptions(max_age_seconds=_CENTURY_S))
        for app in self._shop.apps:
            await client.new_worker(app).announce()
        for name, text in self._shop.workflows.items():
            await deploy_workflow(client, name, text)

    async def _serve(self) -> None:
        """Returns when, after the last fault, all stories have ended and the schedules continue."""
        customers = self._customers
        async with asyncio.TaskGroup() as group:
            reading = group.create_task(self._ledger.follow(self._calls.patient))
            for story in customers.stories * _CUSTOMERS_PER_STORY:
                group.create_task(self._stories.tell(story, _PAUSE_S / self.scene.pace))
            hurting = group.create_task(self._workers.hurt()) if self.workers_fail else None
            await self.scene.healed.wait()
            if hurting is not None:
                hurting.cancel()
            # One story of each kind begins after the last fault.
            for story in customers.stories:
                group.create_task(self._stories.tell(story, _PAUSE_S))
            await self._schedules_go_on()
            with suppress(AssertionError):  # The judge says what is wrong, or too little.
                await eventually("a concurrency limit is reached", self._was_filled)
            await self._stories.close()
            reading.cancel()

    async def _was_filled(self) -> bool:
        return judge_lanes(self._ledger.lines) > 0

    async def _schedules_go_on(self) -> None:
        """Each has to start a further run, which has to end."""
        seen: defaultdict[str, list[str | None]] = defaultdict(list)
        resting = set(self._shop.scheduled)

        async def have_run() -> bool:
            for each in await self._calls.patient.insist(lambda client: client.schedules.list()):
                runs, book = seen[each.function], self._ledger.books.get(each.function, ())
                if not each.paused and each.last_run not in runs:
                    runs.append(each.last_run)
                if any(run in book for run in runs[1:]):
                    resting.discard(each.function)
            if resting:
                await asyncio.sleep(self._shop.interval_ms / 5000)
            return not resting

        with suppress(AssertionError):
            await eventually("the schedules fire again", have_run)
        assert not resting, f"these schedules have stopped firing: {sorted(resting)}"

    async def _pause(self, client: FloClient) -> None:
        for function in self._shop.scheduled:
            with suppress(NotFoundError):  # The run has ended before it was set.
                await client.schedules.pause(function)

    async def _come_to_rest(self) -> None:
        """What got no response may lie in the streams, and its runs have to end too."""
        cluster, patient, books = self.scene.cluster, self._calls.patient, self._ledger.books
        is_idle = False

        async def is_at_rest() -> bool:
            nonlocal is_idle
            lines = len(self._ledger.lines)
            await wait_for_posts(cluster)
            is_idle = not await patient.insist(partial(unfinished, functions=self._shop.functions))
            await wait_for_posts(cluster)
            await self._ledger.read(patient)
            await self._read_streams()
            causes = self._causes().items()
            has_all = all(key in books[book] for book, keys in causes for key in keys)
            return is_idle and has_all and lines == len(self._ledger.lines)

        try:
            await eventually("all runs end, and their outbox writes are delivered", is_at_rest)
        except AssertionError:
            if not is_idle:  # Otherwise the judge says which lines are missing.
                raise

    async def _read_streams(self) -> None:
        events, arrivals = self._tails
        async for page in events.pages(self._calls.patient):
            for event in map(json.loads, page):
                if event["name"] in _NAMES:
                    self._stored[event["name"]].append(event["key"])
        async for page in arrivals.pages(self._calls.patient):
            self._stored[ARRIVALS] += (json.loads(each)["id"] for each in page)

    def _causes(self) -> dict[str, list[str]]:
        """The entries that each book must have."""
        return {
            **dict.fromkeys((*self._shop.reactors, BEGIN, END), self._stored["order.placed"]),
            **dict.fromkeys(("charged", "shipped"), self._customers.told["order"]),
            "arrived": self._stored[ARRIVALS],
        }

    def _findings(self, filled: int) -> list[tuple[str, str]]:
        told, maybe, stored = self._customers.told, self._customers.maybe, self._stored
        events, placed = sum(len(stored[name]) for name in _NAMES), len(stored["order.placed"])
        records, ended = len(stored[ARRIVALS]), self._stories.ended
        late = events + records - sum(len(told[name]) for name in (*_NAMES, ARRIVALS))
        return [
            (
                "An acknowledged event or record is stored once, any other at most once.",
                (
                    f"{events:,} events, {records:,} records; {sum(map(len, maybe.values())):,} "
                    f"without a response, {late:,} of them stored"
                ),
            ),
            (
                "Each event starts one run of each function, and each record one workflow.",
                (
                    f"{placed:,} events started {placed * (len(self._shop.reactors) + 1):,} runs; "
                    f"{records:,} records started one workflow each"
                ),
            ),
            (
                "An event wakes the runs that wait for it, and cancels the run that it targets.",
                f"{2 * ended['pay']:,} waits ended, {ended['withdraw']:,} runs cancelled",
            ),
            ("No concurrency key exceeds its limit.", f"a limit was reached {filled:,} times"),
            (
                "Each workflow runs its actions once, and ends with their results.",
                f"{len(told['order']):,} workflows with a signal",
            ),
            (
                "Every client scenario completes, and no worker exits unexpectedly.",
                (
                    f"{ended.total():,} scenarios, the longest {self._stories.longest_s:.1f} s; "
                    f"{self._calls.unanswered:,} calls without a response; {self._workers}"
                ),
            ),
        ]

    def _judge_slots(self) -> tuple[str, str]:
        """Each run of a schedule is the only one of a slot that some clock has reached."""
        cluster, shop = self.scene.cluster, self._shop
        from_ms, now_ms = self._began_ms, time.time_ns() // 1_000_000
        if cluster.clocks is not None:
            from_ms, to_ms = from_ms - _BEHIND_MS, now_ms + 1000 * cluster.clocks.furthest_s
        else:
            doubt_ms = shop.interval_ms if cluster.is_local else _DOUBT_MS
            from_ms, to_ms = from_ms - doubt_ms, now_ms + doubt_ms
        slots = ScheduleSlots(cluster.reach.namespace, cluster.partitions, shop.interval_ms)
        ran: list[int] = []
        for function in shop.scheduled:
            runs = self._ledger.books[function]
            found = slots.of(function, runs, from_ms, to_ms)
            judge_book(function, found.keys(), runs.elements())
            ran += found.values()
        ahead = sum(slot_ms > now_ms for slot_ms in ran)
        evidence = f"{len(ran):,} scheduled times of {len(shop.scheduled)} schedules"
        claim = "No scheduled time runs twice, and each schedule continues after the faults."
        return claim, evidence + (f", {ahead:,} by clocks that were ahead" if ahead else "")

    def _judge_files(self) -> list[tuple[str, str]]:
        """The audit allows no listener of a run that has ended, so none is left."""
        shop = self._shop
        functions = {*shop.functions, *(f"@schedule/{name}" for name in shop.scheduled)}
        copies = read_copies(self.scene.cluster, functions, [LEDGER])
        for copy in copies:
            ends = [
                (run.function, run.state) for run in copy.runs if run.function in shop.functions
            ]
            judge_ends(str(copy.file), ends, may_be_cancelled=shop.hold.name)
        claim = "In the nodes' data files, all runs are finished and their rows are consistent."
        runs = sum(len(each.runs) for each in copies)
        return [(claim, f"{runs:,} copies of runs in {len(copies)} replicas")] if copies else []


async def deploy_workflow(client: FloClient, name: str, text: str) -> None:
    """Repeats the call while its outcome is unknown, as after an election or a slow start."""

    async def is_deployed() -> bool:
        try:
            await client.workflow.create(name, text)
        except GenericServerError as error:
            if error.outcome != "unknown":
                raise
            return False
        return True

    await eventually(f"the workflow {name} is deployed", is_deployed)
