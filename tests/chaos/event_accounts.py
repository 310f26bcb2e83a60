"""Events, schedules and workflows under faults of nodes, engines, clocks and workers."""

import asyncio
import json
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from random import Random

from bench.chaos.clocks import Clocks
from bench.chaos.cluster import PARTITIONS, ChaosCluster
from bench.chaos.histories.events import BEGIN, END, judge_book, judge_lanes, judge_stored
from bench.chaos.loads.event_app import ARRIVALS, REACTORS, SCHEDULED, WORKFLOWS, app
from bench.chaos.loads.event_traffic import Customers
from bench.chaos.loads.queue_accounts import Stream
from bench.chaos.loads.queue_verdict import check_logs
from bench.chaos.loads.run_audit import audit, keys_of
from bench.chaos.loads.run_workers import Workers
from bench.chaos.rounds import (
    PATIENCE_S,
    Rounds,
    Say,
    Settings,
    TooLittle,
    run_faults,
    wait_for_leaders,
    wait_until_level,
)
from cluster.state.store import Table
from cluster.storage.lmdb_store import read_copy
from cluster.upkeep.damage import state_folder
from flo import FloClient
from flo.wire.run_terms import RunState
from tests.chaos.accounts import open_callers
from tests.chaos.run_accounts import has_no_posts
from tests.integration.kit import check_replicas_agree, eventually

_CUSTOMERS_PER_STORY = 2
_UNFINISHED = ("ready", "running", "waiting", "delayed")

_Work = Callable[[], Coroutine[None, None, None]]


async def run_events(
    directory: Path, settings: Settings, say: Say, *, workers_fail: bool = True
) -> str:
    """Runs, judges, and returns a report. Raises what `run_accounts.run_functions` raises."""
    rounds, rng = Rounds(), Random(settings.seed)
    async with ChaosCluster(directory, settings.shim, has_clocks=True) as cluster:
        clocks = cluster.clocks
        assert clocks is not None
        began_ms = clocks.now_ms()
        try:
            await wait_for_leaders(cluster, cluster.nodes)
            async with open_callers(cluster) as callers:
                client = callers[0].client
                customers = Customers([each.client for each in callers], clocks, rng)
                faults = partial(run_faults, cluster, customers, settings, rounds, say)
                with Workers(cluster.endpoints, cluster.directory, rng, "event_app") as workers:
                    await _deploy(client)
                    troubles = (workers.keep_killing, workers.keep_pausing) if workers_fail else ()
                    await _load(customers, faults, troubles)
                    await _come_to_rest(cluster, client, customers)
                    workers.check_alive()
                lines = await _judge_causes(client, customers)
                lines.append(_judge_slots(customers, clocks, began_ms))
            await wait_until_level(cluster)
            await check_replicas_agree(cluster)
        except BaseException:
            say(await cluster.describe())
            raise
    check_logs(cluster.directory)
    for node in cluster.nodes:
        _check_states(cluster.directory / f"node-{node}")
    # A run of a few minutes may draw only faults of engines and clocks, which depose nobody.
    rounds.check_enough(needs_new_leader=False)
    lines += [f"calls without an answer: {customers.unanswered}, workers: {dict(workers.faults)}"]
    heading = f"seed {settings.seed}: events, schedules and workflows add up"
    return "\n".join([heading, *(f"  {line}" for line in lines), *rounds.lines()])


async def _deploy(client: FloClient) -> None:
    await client.new_worker(app).announce()
    for name, text in WORKFLOWS.items():
        await client.workflow.create(name, f"kind: Workflow\nname: {name}\nversion: 1{text}")


async def _load(customers: Customers, faults: _Work, troubles: Sequence[_Work]) -> None:
    async with asyncio.TaskGroup() as group:
        reading = group.create_task(customers.ledger.follow())
        stories = customers.stories * _CUSTOMERS_PER_STORY
        working = [group.create_task(customers.work(story)) for story in stories]
        await customers.more()
        troubling = [group.create_task(each()) for each in troubles]
        await faults()
        for each in troubling:
            each.cancel()
        customers.is_closing = True
        await asyncio.wait(working, timeout=PATIENCE_S)
        assert not customers.open, f"these stories do not end: {sorted(customers.open)}"
        # What got no answer may lie in the streams; the followers pass it on their way to these.
        async with asyncio.timeout(PATIENCE_S):
            await asyncio.gather(customers.place("last"), customers.arrive("last"))
        reading.cancel()


async def _come_to_rest(cluster: ChaosCluster, client: FloClient, customers: Customers) -> None:
    for function in SCHEDULED:
        await client.schedules.pause(function)

    async def is_at_rest() -> bool:
        if not await has_no_posts(cluster):
            return False
        runs = await client.runs.list(states=_UNFINISHED)
        if any(not run.function.startswith("@schedule/") for run in runs):
            return False
        return await has_no_posts(cluster) and not await customers.ledger.read()

    await eventually("all runs end, and their posts are delivered", is_at_rest)


async def _judge_causes(client: FloClient, customers: Customers) -> list[str]:
    """The streams agree with what clients were told, and the ledger with the streams."""
    told, maybe, books = customers.told, customers.maybe, customers.ledger.books
    events = [json.loads(each.payload) for each in await Stream("@events").read_all(client)]
    stored = {
        name: [each["key"] for each in events if each["name"] == name]
        for name in ("order.placed", "paid", "withdrawn")
    }
    records = await Stream(ARRIVALS).read_all(client)
    stored[ARRIVALS] = [json.loads(each.payload)["id"] for each in records]
    for name, keys in stored.items():
        judge_stored(name, told[name], maybe[name], keys)
    placed = stored["order.placed"]
    causes = {
        **dict.fromkeys((*REACTORS, BEGIN, END), placed),
        **dict.fromkeys(("charged", "shipped"), told["order"]),
        "arrived": stored[ARRIVALS],
    }
    for book, keys in causes.items():
        judge_book(book, set(keys), books[book].elements())
    filled = judge_lanes(customers.ledger.lines)
    if not filled:
        raise TooLittle("no lane was ever full")

    def unanswered(name: str) -> str:
        return (
            f"{len(maybe[name])} unanswered, {len(stored[name]) - len(told[name])} of them stored"
        )

    return [
        f"events: {len(events)}; {len(placed)} started {len(placed) * (len(REACTORS) + 1)} runs"
        f" ({unanswered('order.placed')})",
        f"waits ended: {2 * customers.ended['pay']}, runs cancelled: {len(told['withdrawn'])},"
        f" lanes filled: {filled} times",
        f"workflows with a signal: {len(told['order'])},"
        f" started by records: {len(records)} ({unanswered(ARRIVALS)})",
    ]


def _judge_slots(customers: Customers, clocks: Clocks, began_ms: int) -> str:
    """Each run of a schedule is that of a slot which some clock has reached, and the only one."""
    last_ms = clocks.now_ms() + (clocks.furthest_s - clocks.right_s) * 1000
    ran: list[int] = []
    for function in SCHEDULED:
        slots, runs = customers.ledger.slots(function, began_ms, last_ms), customers.ledger.books
        judge_book(function, slots.keys() & runs[function], runs[function].elements())
        ran += (slots[run] for run in runs[function])
    real_ms = clocks.now_ms() - clocks.right_s * 1000
    ahead = sum(slot_ms > real_ms for slot_ms in ran)
    return f"slots of {len(SCHEDULED)} schedules: {len(ran)}, {ahead} by clocks that were ahead"


def _check_states(data_dir: Path) -> None:
    """Reads the files of a stopped node."""
    for number in range(PARTITIONS):
        with read_copy(state_folder(data_dir, number) / "data.mdb") as txn:
            for run in audit(txn):
                may_differ = run.function == b"hold" or run.function.startswith(b"@schedule/")
                assert may_differ or run.state == RunState.COMPLETED, (run.function, run.state)
            for table in (Table.POSTS, Table.LISTENS):
                assert not keys_of(txn, table), f"{data_dir}: partition {number} has {table!r} left"
