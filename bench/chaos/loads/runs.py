"""Durable functions under faults of nodes and workers: everything must add up."""

import asyncio
import json
import time
from contextlib import suppress
from dataclasses import asdict
from functools import partial

from bench.chaos.histories.operations import OpOutcome, counter_value
from bench.chaos.histories.runs import (
    CLOSING,
    ObservedRun,
    RunOutput,
    judge_counters,
    judge_kept,
    judge_results,
    judge_runs,
    repeated,
)
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads import run_app
from bench.chaos.loads.callers import open_callers
from bench.chaos.loads.deploys import DeployLoad
from bench.chaos.loads.run_app import TARGETS, app, flow, flow_edition_1, job, ping
from bench.chaos.loads.run_calls import RetryingCaller, ScenarioRunner, StreamTail
from bench.chaos.loads.run_worker import KEEP_S
from bench.chaos.loads.run_workers import WorkerPool
from bench.chaos.loads.stored_runs import check_unused, read_copies, wait_for_posts
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import EXPECTED, eventually
from flo import ConflictError, FloClient, NotFoundError

_CUSTOMERS = 24
_EDITION_1_EVERY = 4
_PAUSE_S = 6.0
"""Between two runs of a customer, on average."""
_WORD_S = 0.8
"""The longest between two messages; many then come just when the time of a wait is over."""
_PING_S = 0.25
_BEHIND_S = 2 * 3600
"""More than the time of a partition is ever behind a clock that is right."""


class DurableRunLoad(Load):
    """Each customer starts a run, sends it messages, waits for its result, and begins again."""

    name = "runs"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        self._calls = RetryingCaller(self.rng)
        self._stories = ScenarioRunner(self.rng)
        self._workers = WorkerPool(scene, self.name, self.rng, [run_app.__name__])
        self._accounts: list[ObservedRun] = []
        self._effects: dict[str, list[str]] = {name: [] for name in TARGETS}
        self._counters: dict[str, int] = {}
        self._deploys = scene.rounds.fleet = DeployLoad(scene, self._calls, self.rng)

    async def work(self) -> None:
        scene = self.scene
        async with open_callers(scene.cluster, scene.meter, self.name) as self._calls.callers:
            await self._calls.patient.insist(lambda client: check_unused(client, app.functions))
            with self._workers:
                async with asyncio.TaskGroup() as group:
                    for _ in range(max(4, round(_CUSTOMERS * scene.pace))):
                        group.create_task(self._stories.tell(self.run, _PAUSE_S))
                    if scene.has_deploys:
                        group.create_task(self._deploys.work())
                    hurting = group.create_task(self._workers.hurt())
                    await scene.healed.wait()
                    with suppress(AssertionError):  # The judge says that it is too little.
                        await eventually(
                            "a worker fault causes a step to run again", self._has_bitten
                        )
                    hurting.cancel()
                    await self._stories.close()
                self._workers.check_alive()
            await self._read_effects()

    async def more(self) -> None:
        """A run of its own has to end, as those of the customers may all wait for leases."""
        wait_s = _PING_S

        async def has_ended() -> bool:
            nonlocal wait_s
            if not self._accounts:
                return False
            self._workers.check_alive()
            # A hurt worker may take the run. A leap of the clocks may remove it before it is read.
            with suppress(*EXPECTED, NotFoundError):
                run = await self._calls.patient.client.start(ping)
                wait_s, timeout_s = min(2 * wait_s, 16 * _PING_S), wait_s
                await run.result(timeout=timeout_s)
                self._calls.patient.note(None)
                return True
            return False

        await eventually("another run finishes", has_ended)
        self._stories.check_going()

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        with (self.scene.cluster.directory / "runs-history.jsonl").open("w") as file:
            file.writelines(json.dumps(asdict(each)) + "\n" for each in self._accounts)
            file.write(json.dumps({"effects": self._effects, "counters": self._counters}) + "\n")
        if not self._accounts:
            return []
        deployed = self._deploys.judge(has_ended=has_ended)
        executed = self._workers.said()
        if not has_ended:
            judge_results([each for each in self._accounts if each.results], executed)
            return []
        effects = [each for records in self._effects.values() for each in records]
        judge_runs(self._accounts, executed, effects)
        judge_counters(self._counters, self._effects)
        found = [*self._findings(len(effects), repeated(executed)), *deployed, *self._judge_files()]
        if not self._is_enough(executed):
            raise InconclusiveRun(
                f"too few worker faults took effect: {repeated(executed)} steps were executed "
                f"again after {self._workers}"
            )
        return [CheckResult(self.name, claim, evidence) for claim, evidence in found]

    async def run(self, key: str) -> None:
        """The story of one run."""
        account = ObservedRun(key, began_s=self._right_s())
        self._accounts.append(account)
        function = flow if len(self._accounts) % _EDITION_1_EVERY else flow_edition_1

        async def start(client: FloClient) -> str:
            run = await client.start(function, key, key=key)
            account.created += not run.existed
            return run.id

        async def close(client: FloClient) -> None:
            with suppress(ConflictError):  # An earlier attempt has ended the run.
                await client.runs.get(await start(client)).send("word", CLOSING)

        async def result(client: FloClient) -> RunOutput:
            return await client.runs.get(await start(client), function).result(timeout="3s")

        run_id = await self._calls.insist(start)
        for number in range(self.rng.randrange(4)):
            await asyncio.sleep(self.rng.uniform(0, _WORD_S))
            await self._send(run_id, account, f"{key} word {number}")
        await self._calls.insist(close)
        for _ in range(2):
            account.results.append(await self._calls.wait(result))

    async def _send(self, run_id: str, account: ObservedRun, word: str) -> None:
        outcome = await self._calls.once(lambda client: client.runs.get(run_id).send("word", word))
        if outcome is OpOutcome.OK:
            account.sent.append(word)
        elif outcome is OpOutcome.UNKNOWN:
            account.maybe_sent.append(word)

    def _right_s(self) -> float:
        clocks = self.scene.cluster.clocks
        return time.time() if clocks is None else clocks.now_ms() / 1000

    def _is_enough(self, executed: set[str]) -> bool:
        faults = self._workers.faults
        return bool(faults["killed"] and faults["paused"] and repeated(executed))

    async def _has_bitten(self) -> bool:
        return await asyncio.to_thread(lambda: self._is_enough(self._workers.said()))

    async def _read_effects(self) -> None:
        """The records that the runs have posted; each came with an increment."""
        patient, tails = self._calls.patient, {name: StreamTail(name) for name in TARGETS}
        results = [each.results[0] for each in self._accounts]
        posted = sum(len(each.drawn) + len(each.received) for each in results)

        async def are_complete() -> bool:
            for name, tail in tails.items():
                async for page in tail.pages(patient):
                    self._effects[name] += page
                self._counters[name] = await patient.insist(partial(_counter, name))
            return posted <= min(
                sum(map(len, self._effects.values())), sum(self._counters.values())
            )

        await wait_for_posts(self.scene.cluster)
        with suppress(AssertionError):  # The judge says which are missing.
            await eventually("the outbox writes of all runs arrive", are_complete)

    def _findings(self, effects: int, again: int) -> list[tuple[str, str]]:
        results = [each.results[0] for each in self._accounts]
        unanswered = sum(len(each.maybe_sent) for each in self._accounts)
        return [
            (
                "Each idempotency key creates one run, which ends with one result.",
                (
                    f"{len(results):,} runs with a job each, the longest "
                    f"{self._stories.longest_s:.1f} s; {self._calls.unanswered:,} calls without a "
                    "response"
                ),
            ),
            (
                "Each step stores the result of one execution, and no worker exits unexpectedly.",
                f"{sum(len(each.drawn) for each in results):,} steps, {again:,} executed again;"
                f" {self._workers}",
            ),
            (
                "A run receives each acknowledged message once, in the order sent.",
                (
                    f"{sum(len(each.received) for each in results):,} received, {unanswered:,} "
                    "sent without a response, "
                    f"{sum(each.time_outs for each in results):,} timeouts"
                ),
            ),
            (
                "Each outbox write takes effect once, and in order.",
                f"{effects:,} records and as many increments",
            ),
        ]

    def _judge_files(self) -> list[tuple[str, str]]:
        cluster, functions = self.scene.cluster, (flow.name, job.name)
        counts_as = {flow.name: flow.name, flow_edition_1.name: flow.name, job.name: job.name}
        copies = read_copies(cluster, counts_as, TARGETS)
        if not copies:
            return []
        latest_s = time.time() + (0 if cluster.clocks is None else cluster.clocks.furthest_s)
        keys = {each.key for each in self._accounts}
        due = {each.key for each in self._accounts if each.began_s + KEEP_S - _BEHIND_S > latest_s}
        replicas = [
            (
                each.partition,
                [(counts_as[run.function], json.loads(run.input), run.state) for run in each.runs],
            )
            for each in copies
        ]
        judge_kept(replicas, functions, keys, due)
        claim = "The nodes' data files hold each run once, completed, with consistent rows."
        runs = sum(len(each.runs) for each in copies)
        return [(claim, f"{runs:,} copies of runs in {len(copies)} replicas")]


async def _counter(name: str, client: FloClient) -> int:
    counter = await client.kv.get(name)
    value = 0 if counter is None else counter_value(counter.value)
    assert value is not None, f"{name} is not a counter: {counter}"
    return value
