"""Ironflow's SDK under faults of nodes, engines, polling workers and a push endpoint."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, aclosing, closing
from functools import partial

from ironflow.serve import register

from bench.chaos.load import LoadContext
from bench.chaos.loads.run_workers import WorkerPool
from bench.chaos.rounds import InconclusiveRun
from cluster.testing import HeldPorts
from tests.chaos import ironflow_app
from tests.chaos.ironflow_front import Front
from tests.chaos.ironflow_load import LEASE_S, SdkLoad
from tests.chaos.ironflow_traffic import Customers, counts_in, until
from tests.histories import ironflow as judge

_WRITERS = ("a", "b")
_CALM_S = 20
"""A long run begins without faults, and no body may run again meanwhile."""


class Ironflow(SdkLoad):
    name = "ironflow"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        self._customers = Customers(self._calls, self._ledger)
        self._tallies = self._customers.tallies.values()
        ports = self._ports
        # The endpoint and two workers prefer one node each. A third worker calls any.
        choices = [partial(list, ports[n:] + ports[:n]) for n in range(len(ports))]
        choices += [partial(self.rng.sample, ports, len(ports))] if self.is_long else []
        self._fronts = [Front(each, self._ledger) for each in choices]

    async def work(self) -> None:
        customers = self._customers
        async with aclosing(self._calls), AsyncExitStack() as stack:
            await self._set_up(stack)
            first = await customers.mark("first")
            await self._serve()
            self._runs = await customers.ended_runs(self._has_posts)
            self._messages = await customers.messages(first, await customers.mark("last"))
            self._finals = {each: (await self._calls.rest(each.read))[0] for each in self._tallies}
            self._workers.check_alive()

    async def _go_on(self) -> None:
        await self._customers.more()

    async def _set_up(self, stack: AsyncExitStack) -> None:
        url, *others = [(await stack.enter_async_context(each)).url for each in self._fronts]
        (port,) = stack.enter_context(closing(HeldPorts(1))).numbers
        command = [ironflow_app.__name__, str(self.scene.cluster.directory)]
        places = [("endpoint", url, str(port)), *(("worker", each) for each in others)]
        workers = WorkerPool(self.scene, self.name, self.rng, command, places)
        self._workers = stack.enter_context(workers)
        pushed = ironflow_app.functions("push", self._ledger)
        urls = {"endpoint_url": f"http://127.0.0.1:{port}", "server_url": url}
        await self._calls.insist(partial(register, pushed, **urls))
        for tally in self._tallies:
            await self._calls.rest(tally.create)

        def have_short_leases() -> bool:
            workers.check_alive()
            return all(each.heartbeats.total() >= 2 for each in self._fronts[1:])

        await until("the workers send heartbeats", have_short_leases)

    async def _serve(self) -> None:
        customers, tallies, clients = self._customers, self._tallies, self._calls.clients
        async with asyncio.TaskGroup() as group:
            start = group.create_task
            watching = [start(tally.watch(client)) for tally in tallies for client in clients]
            writing = [start(tally.write(writer)) for tally in tallies for writer in _WRITERS]
            start(customers.keep_ordering(group, *((30, 1.0) if self.is_long else (12, 1.5))))
            await asyncio.sleep(_CALM_S if self.is_long else 0)
            # Later, most bodies are near some fault, which would excuse their repetition.
            await customers.order(customers.new_key())
            judge.judge_without_faults(self._ledger.read())
            await asyncio.gather(*(self._kill_in_a_saga(group, mode) for mode in judge.MODES))
            await self._under_faults(self._keep_killing, self._keep_pausing)
            for each in (customers, *tallies):
                each.is_closing = True
            await asyncio.wait(writing)
            await until(
                "each watch has the last value",
                lambda: all(tally.is_seen_by(len(clients)) for tally in tallies),
            )
            for each in watching:
                each.cancel()

    async def _keep_killing(self) -> None:
        """The endpoint and the first worker."""
        while True:
            await asyncio.sleep(self.rng.uniform(4, 12))
            self._workers.kill(self._workers.names[self.rng.choice((0, 1, 1))])

    async def _keep_pausing(self) -> None:
        """The second worker."""
        while True:
            await asyncio.sleep(self.rng.uniform(10, 20))
            await self._workers.pause(self._workers.names[2], LEASE_S)

    async def _kill_in_a_saga(self, group: asyncio.TaskGroup, mode: str) -> None:
        """Kills the process that is in the second compensation of a trip, where it hangs."""
        customers, ledger, key = self._customers, self._ledger, self._customers.new_key()
        group.create_task(customers.order(key, hangs=mode))
        await until("the order is placed", lambda: key in customers.orders)
        marks = {run: ledger.path.with_name(f"hung-{run}") for run in customers.orders[key].runs}
        await until("a compensation hangs", lambda: any(each.exists() for each in marks.values()))
        (run,) = (run for run, mark in marks.items() if mark.exists())

        def lines(*kinds: str) -> list[judge.Line]:
            return [each for each in ledger.read() if each.run == run and each.kind in kinds]

        if mode == "pull":
            await until(
                "the first compensation is stored",
                lambda: any(judge.UNDONE[0] in each.value for each in lines("stored", "job")),
            )
        hung = next(each for each in lines("body") if each.step == judge.UNDONE[1])
        self._workers.kill(hung.process, hung.at)

    def _findings(self) -> dict[str, str]:
        statuses = sum((each.statuses for each in self._fronts), Counter[int]())
        if statuses[500]:
            raise judge.Violation(f"workers were answered with status 500: {statuses}")
        return {
            "No process ends by itself, and no call gets status 500.": (
                f"{self._workers}; answers to workers: {dict(sorted(statuses.items()))};"
                f" calls of customers that failed: {dict(self._calls.failed)}"
            ),
            **self._judge_tallies(),
            **self._judge_runs(),
        }

    def _judge_runs(self) -> dict[str, str]:
        orders, runs, messages = self._customers.orders, self._runs, self._messages
        ledger = self._ledger.read()
        faults = [*self._cluster_faults(), *map(judge.Span._make, self._workers.spans)]
        judge.judge_causes(orders, runs, messages)
        judge.judge_ends(orders, runs, messages)
        compared, late = judge.judge_outputs(ledger, runs), judge.judge_completed(ledger, faults)
        undone = judge.judge_compensations(ledger, runs)
        repeats = judge.judge_repeats(ledger, runs, faults)
        kinds = Counter(line.kind for line in ledger)
        if not repeats or not all(kinds[each] for each in ("job", "stored", "saw", "passed")):
            raise InconclusiveRun(f"no body ran again, or the ledger lacks a kind of line: {kinds}")
        payments = sum(len(each.payments) for each in orders.values())
        children = sum("parent" in run.input for run in runs)
        return {
            "Each event, invocation and publish takes effect once.": (
                f"{len(orders)} events started {len(runs) - children} runs,"
                f" {payments} ended {len(judge.MODES) * payments} waits;"
                f" children: {children}, messages: {len(messages)}"
            ),
            "A completed step keeps its output, and compensations are in order.": (
                f"steps: {sum(len(run.steps) for run in runs)}, executions: {kinds['start']},"
                f" outputs compared: {compared}, compensations: {undone}"
            ),
            "A fault explains each body that did not count.": (
                f"bodies: {kinds['body']}, of which {repeats.total()} were never stored"
                f" ({late} began in a paused process, after another had completed the step)"
                + "".join(f"; {kind}, {why}: {n}" for (kind, why), n in sorted(repeats.items()))
            ),
        }

    def _judge_tallies(self) -> dict[str, str]:
        found = {}
        for name, tally in self._customers.tallies.items():
            judge.judge_counter(tally.swaps, counts_in(self._finals[tally]))
            judge.judge_watches(tally.swaps, tally.watches)
            lost = sum(each.revision is None for each in tally.swaps)
            found[f"The {name} counts each swap once, and its watches miss none."] = (
                f"{len(tally.swaps)} swaps ({lost} with a lost answer),"
                f" {len(tally.watches)} watches saw {sum(map(len, tally.watches))} revisions"
            )
        return found


class LongIronflow(Ironflow):
    is_long = True
