"""A backup made under load is restored with the same and with other numbers of partitions."""

import asyncio
import json
import time
from collections import Counter
from contextlib import ExitStack, asynccontextmanager, closing
from math import inf

import pytest

from cluster.primitives.runs.posts import read_batch, read_targets
from cluster.restore.offline import OfflineRequestExecutor
from cluster.restore.repartition import repartitioned
from cluster.restore.replay import replayed
from cluster.restore.states import ScratchPartitionStores
from cluster.state.checksum import unseal
from cluster.state.store import Table
from flo import FloClient, ScanOptions
from flo._backup.manifests import time_of
from flo._backup.sets import chain_to, choose
from flo.wire.messages.run_ids import parse_id, slot_of_id
from tests.access.kit import PATIENCE_S, Nodes
from tests.backup import every_object as kit
from tests.backup.every_object import PARTITIONS, SHOP, SPARE, TICKING, flo, objects_in, working
from tests.integration.kit import eventually
from tests.releases.kept import HERE, Kept

pytestmark = pytest.mark.early
ALL = ScanOptions(limit=1000)


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    return asyncio.run(kit.back_up_under_load(tmp_path_factory.mktemp("source")))


@pytest.fixture(scope="module")
def cut(source):
    """The objects of the restore point."""
    exported = flo("export", "--from", source.backup)
    assert exported.exit_code == 0, exported.output
    return objects_in(exported.stdout)


class ClockOfCut:
    """Begins at the restore point, however long ago that is."""

    monotonic = staticmethod(time.monotonic)

    def __init__(self, source):
        self._base_ms = time_of(choose(source.backup)) - round(time.monotonic() * 1000)

    def wall_ms(self):
        return self._base_ms + round(time.monotonic() * 1000)


@asynccontextmanager
async def restored(source, folder, partitions, *options, count=1):
    """Yields a client of the new cluster, and what the command has printed."""
    nodes = Nodes(folder, count, partition_count=partitions)
    words = ["--data-dir", folder, "--cluster", nodes.settings[1]["members"]]
    words += ["--partitions", partitions, *options]
    made = await asyncio.to_thread(flo, "--format", "json", "restore", source.backup, *words)
    assert made.exit_code == 0, made.output
    nodes.clocks = dict.fromkeys(nodes.founders, ClockOfCut(source))
    try:
        await nodes.start(*nodes.founders)
        await nodes.nodes[1].ready(PATIENCE_S)
        async with FloClient(nodes.endpoint()) as client:
            yield client, json.loads(made.stdout)
    finally:
        await nodes.stop_all()


async def export_of(states):
    return [each async for each in OfflineRequestExecutor(states).export()]


def differences(found, wanted):
    """What only one has, beside what depends on partitions."""
    lines = Counter()
    for sign, objects in ((1, found), (-1, wanted)):
        for each in objects:
            kept = {name: value for name, value in each.items() if name != "spread"}
            if each["type"] == "run":
                kept |= {"seq": 0, "state": each["state"].replace("held", "ready")}
            lines[json.dumps(kept, sort_keys=True)] += sign
    return [f"{count:+} {line}" for line, count in lines.items() if count]


def lasting(objects, cut, source, *without):
    """Leaves out what running nodes may have changed by now, such as a queue with a short lease."""
    soon_ms = time_of(choose(source.backup)) + 2 * PATIENCE_S * 1000
    ends = ("until_ms", "due_ms", "lease_until_ms", "expires_at_ms")
    brief = {_name(each) for each in cut if any(each.get(end, inf) < soon_ms for end in ends)}
    # Runs in the queue of a lane have a time that is over.
    brief -= {_name(each) for each in cut if each["namespace"] == "engine"}
    # An ended deployment is kept for a minute.
    brief |= {_name(each) for each in cut if each.get("function") == "@deploy"}
    skipped = (TICKING, *without)
    return [
        each for each in objects if each["namespace"] not in skipped and _name(each) not in brief
    ]


def _name(each):
    return tuple(map(each.get, ("namespace", "key", "queue", "stream", "group", "run", "name")))


def test_the_cut_has_posts_that_are_delivered_and_others(source, tmp_path):
    delivered = Counter()
    with replayed(chain_to(choose(source.backup)), tmp_path) as states:
        for number in range(PARTITIONS):
            key = b"in" + number.to_bytes(2, "big")
            with states.replicas[number].view() as (txn, _):
                for target in read_targets(txn):
                    with states.replicas[target].view() as (there, _):
                        row = there.get(Table.META, key)
                    last = int.from_bytes(unseal(Table.META, key, row)) if row else 0
                    delivered.update(
                        each <= last for each in read_batch(txn, target, 0, 1 << 20)[0]
                    )
    assert delivered[True] > 10
    assert delivered[False] > 10


def test_the_cut_has_every_kind_of_object(cut):
    assert {each["type"] for each in cut} == {
        *("version", "key", "member", "queue", "message", "dedup", "stream", "record", "group"),
        *("consumer", "pending", "function", "system", "run"),
    }
    assert {each["state"] for each in cut if each["type"] == "run"} == {
        *("ready", "held", "waiting", "delayed", "completed", "failed", "cancelled", "timed_out")
    }


def test_nothing_changes_on_the_way_through_several_numbers_of_partitions(source, cut, tmp_path):
    with ExitStack() as stack:
        states = stack.enter_context(replayed(chain_to(choose(source.backup)), tmp_path))
        for count in (1, 32):
            told = []
            moved = repartitioned(states, count, tmp_path / f"to-{count}", told.append)
            states, objects, dropped = stack.enter_context(moved)
            assert not differences(asyncio.run(export_of(states)), cut)
            assert (objects, dropped) == (sum(told), 0)
            assert objects >= len(cut)


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize(
    "counts",
    [
        ((32, 2), (2, 5)),
        ((6, 3), (5, 2)),
        pytest.param(((4, 3), (1, 2), (16, 5), (12, 7), (18, 4), (8, 8)), marks=pytest.mark.long),
    ],
    ids=["with-runs", "not-multiples", "many"],
)
def test_several_processes_write_the_same_rows_as_one(source, tmp_path, monkeypatch, counts):
    def place(count, processes):
        told, folder = [], tmp_path / f"{count}-by-{processes}"
        copy = stack.enter_context(ScratchPartitionStores(folder / "old", states.partition_count))
        copy.at_ms = states.at_ms
        for number in states.replicas:
            copy.add(number, states.file_of(number))
        options = {"drop_runs": True, "processes": processes}
        placing = repartitioned(copy, count, folder / "new", told.append, **options)
        made, *counted = stack.enter_context(placing)
        copy.close()
        return made, (counted, sum(told), {n: each.digest() for n, each in made.replicas.items()})

    # Only in this process, so the batches end at other places than those of the workers.
    monkeypatch.setattr("cluster.restore.moving._BATCH_BYTES", 20_000)
    with ExitStack() as stack:
        states = stack.enter_context(replayed(chain_to(choose(source.backup)), tmp_path))
        OfflineRequestExecutor(states).settle()
        for count, processes in counts:
            states.store()
            single, wanted = place(count, 1)
            single.close()
            states, found = place(count, processes)
            assert found == wanted


@pytest.mark.parametrize("release", ["0.1.0", "0.4.0", "0.7.0"])
def test_states_of_earlier_releases_keep_their_level_and_expire_nothing(release, tmp_path):
    kept = Kept(HERE / release / "stopped", tmp_path)
    with closing(kept.open(1)) as data:
        states = ScratchPartitionStores(tmp_path, kept.partitions)
        states.at_ms = kept.at_ms
        for number in range(kept.partitions):
            states.replicas[number] = data.replicas[number]
            states.stores[number] = data.replicas[number].backing
        level = states.replicas[0].level
        with repartitioned(states, 16, tmp_path / "new", lambda _: None) as made:
            assert {each.level for each in made.states.replicas.values()} == {level}
            found = asyncio.run(export_of(made.states))
        for replica in states.replicas.values():
            replica.abandon()
    assert not differences(found, map(json.loads, kept.export()))


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize(("partitions", "count"), [(8, 3), (16, 1), (2, 3)])
async def test_a_restored_cluster_equals_the_cut_and_goes_on(
    source, cut, tmp_path, partitions, count
):
    async with restored(source, tmp_path, partitions, count=count) as (client, _):
        found = [each async for each in client.export()]
        # With the same partitions, it is the nodes that deliver the posts, in an order of theirs.
        without = [SHOP] * (partitions == PARTITIONS)
        found, wanted = (lasting(each, cut, source, *without) for each in (found, cut))
        assert len(wanted) > 300
        assert not differences(found, wanted)
        await _check_what_exports_lack(client, source)
        await _check_lanes(client.with_namespace("engine"))
        spare = client.with_namespace(SPARE)
        await spare.workflow.signal("named", "approval", b"1")
        assert (await spare.workflow.wait("named"))["status"] == "completed"
        orders = await _check_transactions(client.with_namespace(SHOP), source, cut)
        await asyncio.gather(
            _check_orders_end(client.with_namespace(SHOP), orders), _check_triggers(client)
        )


async def test_runs_are_dropped_only_on_demand_where_their_ids_fit_no_partition(
    source, cut, tmp_path
):
    runs = [each for each in cut if each["type"] == "run"]
    schedules = [each for each in runs if each["function"].startswith("@schedule/")]
    words = ("restore", source.backup, "--data-dir", tmp_path / "refused", "--partitions", 6)
    refused = await asyncio.to_thread(flo, *words)
    assert refused.exit_code == 1
    assert "a power of two, such as 4 or 8, or add --drop-runs" in refused.stderr

    options = ("--drop-runs", "--processes", 2)
    async with restored(source, tmp_path / "new", 6, *options) as (client, report):
        assert report["dropped_runs"] == len(runs) - len(schedules)
        found = [each async for each in client.export()]
        left = [each for each in found if each["type"] == "run" and each["namespace"] != TICKING]
        assert [each["function"] for each in left] == ["@schedule/@workflow/order"]
        assert slot_of_id(parse_id(left[0]["run"])) < 6
        kept = [each for each in cut if each["type"] != "run" and each.get("name") != "run"]
        # A deleted function lasts only as long as its runs.
        kept = [each for each in kept if not each.get("deleted")]
        found = [each for each in found if each["type"] != "run"]
        assert not differences(lasting(found, cut, source), lasting(kept, cut, source))
        await _check_what_exports_lack(client, source)
        store = client.with_namespace(SHOP)
        await _check_transactions(store, source, cut)
        async with working(store, kit.shop):
            await store.emit("shipped", 0)
            await eventually("an event starts its run", lambda: store.kv.exists("told:0"))
        await _check_triggers(client)


async def _counters(client, prefix):
    keys = (await client.kv.scan(prefix, ALL)).names
    return {key: int.from_bytes((await client.kv.get(key)).value, "little") for key in keys}


async def _payloads(client, queue):
    taken = []
    while messages := (await client.queue.dequeue(queue, 100)).messages:
        taken += [int(each.payload) for each in messages]
    return sorted(taken)


async def _check_transactions(client, source, cut):
    """Each order in the restore point is there with what it has posted, once. Returns their
    numbers."""
    keys = [each.get("key", "") for each in cut if each["namespace"] == SHOP]
    orders = sorted(int(key[6:]) for key in keys if key.startswith("order:"))
    assert source.acknowledged <= set(orders)
    for key, version in source.versions.items():
        found = await client.kv.get(key)
        assert (found.value, found.version) == (b"placed", version)
    assert await _payloads(client, "invoices") == orders
    assert (await client.kv.incr("orders")).value == len(orders) + 1
    return orders


async def _check_orders_end(client, orders):
    async def have_ended():
        if len((await client.kv.scan("told:", ALL)).names) < len(orders) + len(kit.LATE):
            await client.emit("open", {})
            await asyncio.sleep(0.2)
            return False
        return not await client.runs.list(states=("ready", "running", "waiting", "delayed"))

    async with working(client, kit.shop):
        await eventually("all orders have ended", have_ended)
        # Events are followed in their order, so one that came again would be there before this.
        await client.emit("shipped", 0)
        orders = [0, *orders]
        await eventually("the last event is followed", have_ended)
    assert await _counters(client, "told:") == {f"told:{n}": 1 for n in (*kit.LATE, *orders)}
    assert await _counters(client, "packed:") == {f"packed:{n}": 1 for n in orders[1:]}
    assert await _counters(client, "begun") == {"begun": len(orders) - 1}
    assert await _payloads(client, "parcels") == orders[1:]


async def _check_triggers(client):
    """A stream starts its workflow, and the schedule its function."""
    spare, ticking = client.with_namespace(SPARE), client.with_namespace(TICKING)

    async def count_runs(of, function):
        return len(await of.runs.list(function))

    before = await count_runs(spare, "@workflow/approval"), await count_runs(ticking, "tick")
    await spare.stream.append("requests", b"{}")

    async def have_started():
        is_triggered = await count_runs(spare, "@workflow/approval") == before[0] + 1
        return is_triggered and await count_runs(ticking, "tick") > before[1]

    async with working(ticking, kit.clock):  # A schedule skips its times while a run is open.
        await eventually("trigger and schedule have started runs", have_started)
    assert await count_runs(ticking, "@schedule/tick") == 1


async def _check_what_exports_lack(client, source):
    spare = client.with_namespace(SPARE)
    assert (await spare.kv.put("deleted", b"again")).version > source.last_deleted
    assert (await spare.queue.enqueue("deleted", b"again")) == 8
    await spare.stream.group_join("deleted", "group", "worker")
    (group,) = [each async for each in client.export(SPARE) if each["type"] == "group"]
    assert group["max_deliver"] == 77
    bounds = {each.name: each.history_bytes for each in (await client.namespaces.list()).namespaces}
    assert (bounds["bounded"], bounds[SPARE]) == (1000, 64 << 10)
    assert {each.name for each in (await client.keys.list()).keys} == {"ops", "web"}


async def _check_lanes(client):
    """A debounce still replaces its run, and a throttle still holds one back."""
    (waiting,) = await client.runs.list("debounced", states=("delayed",))
    await client.start("debounced")
    (later,) = await client.runs.list("debounced", states=("delayed",))
    assert later.id != waiting.id
    runs = [each async for each in client.export("engine", prefix="throttled")][1:]
    assert [each["state"] for each in runs] == ["ready", "delayed"]
