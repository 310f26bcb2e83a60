"""Ironflow's SDK under faults of nodes, engines, polling workers and a push endpoint."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from ironflow.serve import register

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
from tests.chaos.ironflow_app import functions
from tests.chaos.ironflow_front import Front
from tests.chaos.ironflow_ledger import Ledger
from tests.chaos.ironflow_traffic import Calls, Customers, counts_in, until
from tests.chaos.ironflow_workers import Processes
from tests.histories import ironflow as judge
from tests.integration.kit import check_replicas_agree

_WRITERS = ("a", "b")
_CALM_S = 20
"""A long run begins without faults, and no body may run again meanwhile."""


class _Scene(NamedTuple):
    cluster: ChaosCluster
    ledger: Ledger
    fronts: Sequence[Front]
    processes: Processes
    calls: Calls
    customers: Customers


async def run_ironflow(directory: Path, settings: Settings, say: Say, *, is_long: bool) -> str:
    """Runs, judges, and returns a report.

    Raises Violation for what was seen, AssertionError for runs, replicas or workers that do not
    come back, Ineffective and TooLittle when it proves nothing; during the load, in a group.
    """
    rounds = Rounds()
    cluster = ChaosCluster(directory, settings.shim)
    async with cluster:
        try:
            await wait_for_leaders(cluster, cluster.nodes)
            async with AsyncExitStack() as stack:
                scene = await _set_up(stack, cluster, Random(settings.seed), is_long=is_long)
                first = await scene.customers.mark("first")
                faults = partial(run_faults, cluster, scene.customers, settings, rounds, say)
                await _load(scene, faults, is_long=is_long)
                lines = await _judge_runs(scene, rounds, first)
                lines += await _judge_tallies(scene)
                scene.processes.check_alive()
            await wait_until_level(cluster)
            await check_replicas_agree(cluster)
        except BaseException:
            say(await cluster.describe())
            raise
    check_logs(cluster.directory)
    rounds.check_enough(needs_new_leader=False)
    statuses = sum((each.statuses for each in scene.fronts), Counter[int]())
    if statuses[500]:
        raise judge.Violation(f"workers were answered with status 500: {statuses}")
    lines += [
        f"calls of customers that failed: {dict(scene.calls.failed)}",
        f"answers to workers: {dict(sorted(statuses.items()))}",
        f"processes: {dict(Counter(each.name for each in scene.processes.faults))}",
    ]
    heading = f"seed {settings.seed}: the work of Ironflow's SDK adds up"
    return "\n".join([heading, *(f"  {line}" for line in lines), *rounds.lines()])


async def _set_up(
    stack: AsyncExitStack, cluster: ChaosCluster, rng: Random, *, is_long: bool
) -> _Scene:
    ledger = Ledger(cluster.directory)
    ports = [int(url.rpartition(":")[2]) for url in cluster.ironflow_urls.values()]
    # The endpoint and two workers prefer one node each. A third worker calls any.
    choices = [partial(list, ports[n:] + ports[:n]) for n in range(len(ports))]
    choices += [partial(rng.sample, ports, len(ports))] if is_long else []
    fronts = [await stack.enter_async_context(Front(each, ledger)) for each in choices]
    urls = [each.url for each in fronts]
    processes = stack.enter_context(Processes(urls, cluster.directory, rng))
    calls = Calls(list(cluster.ironflow_urls.values()), rng)
    await stack.enter_async_context(aclosing(calls))
    customers = Customers(calls, ledger)
    places = {"endpoint_url": processes.endpoint_url, "server_url": urls[0]}
    await calls.insist(partial(register, functions("push", ledger), **places))
    for tally in customers.tallies.values():
        await calls.rest(tally.create)

    def have_short_leases() -> bool:
        processes.check_alive()
        return all(each.heartbeats.total() >= 2 for each in fronts[1:])

    await until("the workers send heartbeats", have_short_leases)
    return _Scene(cluster, ledger, fronts, processes, calls, customers)


async def _load(scene: _Scene, faults: Callable, *, is_long: bool) -> None:
    customers, processes, clients = scene.customers, scene.processes, scene.calls.clients
    tallies = customers.tallies.values()
    async with asyncio.TaskGroup() as group:
        start = group.create_task
        watching = [start(tally.watch(client)) for tally in tallies for client in clients]
        writing = [start(tally.write(writer)) for tally in tallies for writer in _WRITERS]
        start(customers.keep_ordering(group, *((30, 1.0) if is_long else (12, 1.5))))
        await asyncio.sleep(_CALM_S if is_long else 0)
        # Later, most bodies are near some fault, which would excuse their repetition.
        await customers.order(customers.new_key())
        judge.judge_without_faults(scene.ledger.read())
        await asyncio.gather(*(_kill_in_a_saga(scene, group, mode) for mode in judge.MODES))
        troubles = (processes.keep_killing, processes.keep_pausing) if is_long else ()
        troubling = [start(each()) for each in troubles]
        await faults()
        for each in troubling:
            each.cancel()
        for each in (customers, *tallies):
            each.is_closing = True
        await asyncio.wait(writing)
        await until(
            "each watch has the last value",
            lambda: all(tally.is_seen_by(len(clients)) for tally in tallies),
        )
        for each in watching:
            each.cancel()


async def _kill_in_a_saga(scene: _Scene, group: asyncio.TaskGroup, mode: str) -> None:
    """Kills the process that is in the second compensation of a trip, where it hangs."""
    customers, key = scene.customers, scene.customers.new_key()
    group.create_task(customers.order(key, hangs=mode))
    await until("the order is placed", lambda: key in customers.orders)
    marks = {run: scene.ledger.path.with_name(f"hung-{run}") for run in customers.orders[key].runs}
    await until("a compensation hangs", lambda: any(each.exists() for each in marks.values()))
    (run,) = (run for run, mark in marks.items() if mark.exists())

    def lines(*kinds: str) -> list[judge.Line]:
        return [each for each in scene.ledger.read() if each.run == run and each.kind in kinds]

    if mode == "pull":
        await until(
            "the first compensation is stored",
            lambda: any(judge.UNDONE[0] in each.value for each in lines("stored", "job")),
        )
    hung = next(each for each in lines("body") if each.step == judge.UNDONE[1])
    scene.processes.kill(hung.process, hung.at)


async def _judge_runs(scene: _Scene, rounds: Rounds, first: int) -> list[str]:
    customers, orders = scene.customers, scene.customers.orders

    async def has_posts() -> bool:
        return not await has_no_posts(scene.cluster)

    runs = await customers.ended_runs(has_posts)
    messages = await customers.messages(first, await customers.mark("last"))
    ledger = scene.ledger.read()
    faults = [judge.Span(" and ".join(names), judge.CLUSTER, *at) for names, *at in rounds.spans]
    faults += scene.processes.faults
    judge.judge_causes(orders, runs, messages)
    judge.judge_ends(orders, runs, messages)
    compared, late = judge.judge_outputs(ledger, runs), judge.judge_completed(ledger, faults)
    undone = judge.judge_compensations(ledger, runs)
    repeats = judge.judge_repeats(ledger, runs, faults)
    kinds = Counter(line.kind for line in ledger)
    if not repeats or not all(kinds[each] for each in ("job", "stored", "saw", "passed")):
        raise TooLittle(f"no body ran again, or the ledger lacks a kind of line: {kinds}")
    payments = sum(len(each.payments) for each in orders.values())
    children = sum("parent" in run.input for run in runs)
    return [
        f"events: {len(orders)} started {len(runs) - children} runs,"
        f" {payments} ended {len(judge.MODES) * payments} waits",
        f"children: {children}, messages: {len(messages)}, compensations: {undone}",
        f"steps: {sum(len(run.steps) for run in runs)}, executions: {kinds['start']},"
        f" outputs compared: {compared}",
        f"bodies: {kinds['body']}, of which {repeats.total()} were never stored"
        f" ({late} began in a paused process, after another had completed the step)",
        *(f"  {kind}, {cause}: {count}" for (kind, cause), count in sorted(repeats.items())),
    ]


async def _judge_tallies(scene: _Scene) -> list[str]:
    lines = []
    for name, tally in scene.customers.tallies.items():
        final, _ = await scene.calls.rest(tally.read)
        judge.judge_counter(tally.swaps, counts_in(final))
        judge.judge_watches(tally.swaps, tally.watches)
        lost = sum(each.revision is None for each in tally.swaps)
        lines.append(
            f"{name}: {len(tally.swaps)} swaps ({lost} with a lost answer),"
            f" {len(tally.watches)} watches saw {sum(map(len, tally.watches))} revisions"
        )
    return lines
