"""Durable functions under faults of nodes and workers: everything must add up."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import TypeVar

from bench.chaos.cluster import PARTITIONS, ChaosCluster
from bench.chaos.histories.operations import counter_value
from bench.chaos.histories.runs import CLOSING, Result, RunAccount, judge_runs
from bench.chaos.loads.queue_accounts import Stream
from bench.chaos.loads.queue_verdict import check_logs
from bench.chaos.loads.run_app import TARGETS, flow
from bench.chaos.loads.run_audit import audit, keys_of
from bench.chaos.loads.run_workers import Workers
from bench.chaos.rounds import (
    PATIENCE_S,
    Rounds,
    Say,
    Settings,
    run_faults,
    wait_for_leaders,
    wait_until_level,
)
from bench.cluster_view import replicas_of
from cluster.state.store import Table
from cluster.storage.lmdb_store import read_copy
from cluster.upkeep.damage import state_folder
from flo import ConflictError, FloClient, Run
from flo.wire.run_terms import RunState
from tests.chaos.accounts import open_callers
from tests.integration.kit import EXPECTED, check_replicas_agree, eventually

_CUSTOMERS = 24
_MORE_RUNS = 3
_PAUSE_S = 0.8
"""The longest between two messages; many then come just when the time of a wait is over."""

T = TypeVar("T")


class Customers:
    """Each starts a run, sends it messages, waits for its result, and begins again."""

    def __init__(self, clients: list[FloClient], rng: Random) -> None:
        self._clients = clients
        self._rng = rng
        self.accounts: list[RunAccount] = []
        self.total = 0
        """Runs that have ended."""
        self.unanswered = 0
        self.is_closing = False

    async def more(self) -> None:
        target = self.total + _MORE_RUNS

        async def is_reached() -> bool:
            return self.total >= target

        await eventually("more runs end", is_reached)

    async def work(self) -> None:
        while not self.is_closing:
            account = RunAccount(str(len(self.accounts)))
            self.accounts.append(account)
            run = await self._insist(partial(self._start, account))
            for number in range(self._rng.randrange(4)):
                await asyncio.sleep(self._rng.uniform(0, _PAUSE_S))
                await self._send(run, account, f"{account.key} word {number}")
            await self._insist(partial(self._close, account))
            for _ in range(2):
                account.results.append(await self._insist(partial(self._result, account)))
            self.total += 1

    async def _start(self, account: RunAccount) -> Run[Result]:
        """Gets a handle of any client, by starting the run once more."""
        run = await self._rng.choice(self._clients).start(flow, account.key, key=account.key)
        account.created += not run.existed
        return run

    async def _send(self, run: Run[Result], account: RunAccount, word: str) -> None:
        try:
            await run.send("word", word)
        except EXPECTED as error:
            self.unanswered += 1
            if error.outcome == "unknown":
                account.maybe_sent.append(word)
        else:
            account.sent.append(word)

    async def _close(self, account: RunAccount) -> None:
        run = await self._start(account)
        with suppress(ConflictError):  # An earlier try has ended the run.
            await run.send("word", CLOSING)

    async def _result(self, account: RunAccount) -> Result:
        return await (await self._start(account)).result(timeout="3s")

    async def _insist(self, call: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await call()
            except EXPECTED:
                self.unanswered += 1
            await asyncio.sleep(0.05)


async def run_functions(directory: Path, settings: Settings, say: Say) -> str:
    """Runs, judges, and returns a report.

    Raises Violation for what was seen, AssertionError for runs, replicas or workers that do not
    come back, Ineffective and TooLittle when it proves nothing; during the load, in a group.
    """
    rounds, rng = Rounds(), Random(settings.seed)
    async with ChaosCluster(directory, settings.shim) as cluster:
        try:
            await wait_for_leaders(cluster, cluster.nodes)
            async with open_callers(cluster) as callers:
                customers = Customers([each.client for each in callers], rng)
                faults = partial(run_faults, cluster, customers, settings, rounds, say)
                with Workers(cluster.endpoints, cluster.directory, rng) as workers:
                    await _load(customers, workers, faults)
                await eventually("all posts are delivered", partial(has_no_posts, cluster))
                effects = await _effects(callers[0].client)
            judge_runs(customers.accounts, workers.executed(), effects)
            await wait_until_level(cluster)
            await check_replicas_agree(cluster)
        except BaseException:
            say(await cluster.describe())
            raise
    check_logs(cluster.directory)
    for node in cluster.nodes:
        _check_states(cluster.directory / f"node-{node}", customers.total)
    rounds.check_enough()
    results = [each.results[0] for each in customers.accounts]
    lines = [
        f"seed {settings.seed}: {len(results)} runs with a job each add up",
        f"  messages: {sum(len(each.received) for each in results)},"
        f" time-outs: {sum(each.time_outs for each in results)}, posts: {2 * len(effects)}",
        f"  calls without an answer: {customers.unanswered}",
        f"  workers: {dict(workers.faults)}, steps executed again: {workers.repeated()}",
    ]
    return "\n".join([*lines, *rounds.lines()])


async def _load(
    customers: Customers, workers: Workers, faults: Callable[[], Awaitable[None]]
) -> None:
    async def has_bitten() -> bool:
        return bool(workers.faults["killed"] and workers.faults["paused"] and workers.repeated())

    async with asyncio.TaskGroup() as group:
        working = [group.create_task(customers.work()) for _ in range(_CUSTOMERS)]
        await customers.more()
        troubles = list(map(group.create_task, (workers.keep_killing(), workers.keep_pausing())))
        await faults()
        await eventually("faults of workers make a step run again", has_bitten)
        for each in troubles:
            each.cancel()
        customers.is_closing = True
        _, stuck = await asyncio.wait(working, timeout=PATIENCE_S)
        assert not stuck, f"runs do not end: {[a for a in customers.accounts if not a.results]}"
        workers.check_alive()


async def has_no_posts(cluster: ChaosCluster) -> bool:
    nodes = [await asyncio.to_thread(replicas_of, port) for port in cluster.client_ports.values()]
    return all(replica["posts"] == 0 for replicas in nodes for replica in replicas)


async def _effects(client: FloClient) -> list[str]:
    """The records that the runs have posted; each came with an increment."""
    effects: list[str] = []
    for name in TARGETS:
        records, counter = await Stream(name).read_all(client), await client.kv.get(name)
        counted = 0 if counter is None else counter_value(counter.value)
        assert counted == len(records), f"{name}: {counted} increments, {len(records)} records"
        effects += (each.payload.decode() for each in records)
    return effects


def _check_states(data_dir: Path, started: int) -> None:
    """Reads the files of a stopped node."""
    found: Counter[tuple[bytes, int]] = Counter()
    for number in range(PARTITIONS):
        with read_copy(state_folder(data_dir, number) / "data.mdb") as txn:
            found.update((run.function, run.state) for run in audit(txn))
            assert not keys_of(txn, Table.POSTS), f"{data_dir}: partition {number} has posts left"
    assert found == {(name, RunState.COMPLETED): started for name in (b"flow", b"job")}, found
