"""`client.entities`, and what it shares with Ironflow's API."""

import asyncio
from contextlib import AsyncExitStack

import pytest

import flo.sync
from flo import App, ConflictError, FloClient, NotFoundError, ValidationError
from flo.exceptions import UnavailableError, ValueTooLargeError
from flo.functions._sourcing import entity_contention as _entity_line
from flo.functions._sourcing.entity_rows import EntityKeys
from flo.functions._sourcing.log import START, EventLogReader, event_of
from flo.functions._store import system_keys as _system
from flo.functions._store.events import Trigger
from flo.wire.messages.engine_terms import EVENTS, system_key
from tests.ironflow.conftest import running_node
from tests.ironflow.entities_kit import streams

LARGEST = "x" * ((512 << 10) - 2)


@pytest.fixture
async def own(endpoint, env):
    async with FloClient(endpoint, namespace=env) as client:
        yield client


async def versions(client, entity="o1", **options):
    return [each.entity_version async for each in client.entities.read(entity, **options)]


async def logged(client):
    return [
        event_of(each)
        async for each in EventLogReader(client.entities._gateway, EVENTS).between(START)
    ]


async def stored(client):
    gateway, prefix = client.entities._gateway, system_key(EVENTS, b"entity/")
    rows = await _system.scan(gateway, gateway.home(EVENTS), prefix)
    return [each.key.removeprefix(prefix) for each in rows]


async def test_appends_that_overlap_each_get_the_sequence_of_their_record(own):
    async def lane(number):
        made = []
        for n in range(8):
            made.append(await own.entities.append(f"o{(number + n) % 5}", "changed"))
            await own.emit("other")
        return made

    made = [each for some in await asyncio.gather(*map(lane, range(8))) for each in some]
    in_log = {each.id: each.sequence for each in await logged(own) if each.entity_id}
    assert {each.id: each.sequence for each in made} == in_log


async def test_both_sides_see_each_others_entities(own, http, endpoint, env):
    first = await own.entities.append("o1", "placed", {"n": 1}, type="order", metadata={"by": "me"})
    second = streams(http, "AppendEvent", entity_id="o1", event_name="paid", expected_version=1)
    assert streams(http, "ReadStream", entity_id="o1")["events"][0]["metadata"] == {"by": "me"}
    found = [each async for each in own.entities.read("o1")]
    assert [(each.id, each.data, each.entity_type) for each in found] == [
        (first.id, {"n": 1}, "order"),
        (second["eventId"], {}, "order"),
    ]
    sequences = [each.sequence for each in await logged(own)]
    assert sequences == [first.sequence, int(second["sequence"])]

    def read():
        with flo.sync.FloClient(endpoint, namespace=env) as blocking:
            return list(blocking.entities.read("o1"))

    assert await asyncio.to_thread(read) == found


async def test_a_conflict_tells_the_version_and_a_key_outweighs_it(own):
    first = await own.entities.append("o1", "a", expected_version=0, key="k")
    await own.entities.append("o1", "b")
    with pytest.raises(ConflictError, match="is at version 2, not 1") as caught:
        await own.entities.append("o1", "c", expected_version=1)
    assert caught.value.outcome == "not_applied"
    again = await own.entities.append("o1", "a", expected_version=0, key="k")
    assert (again.id, again.version, again.sequence) == (first.id, 1, first.sequence)
    assert (first.existed, again.existed, len(await logged(own))) == (False, True, 2)


async def test_an_append_starts_a_function(own):
    app = App(edition=2)

    @app.function(on="placed")
    async def double(number: int) -> int:
        return 2 * number

    await own.entities.append("o1", "placed", 1)
    worker = own.new_worker(app)
    await worker.announce()
    working = asyncio.create_task(worker.start())
    try:
        appended = await own.entities.append("o1", "placed", 21, key="k")
        assert await own.runs.get(appended.runs["double"]).result() == 42
        assert (await own.entities.append("o1", "placed", 21, key="k")).runs == appended.runs
    finally:
        worker.stop()
        await working


@pytest.mark.parametrize("client_count", [4, 32])
async def test_many_writers_of_one_entity_take_turns(own, endpoint, env, client_count, monkeypatch):
    commit, tries = _system.commit, []

    async def counted(gateway, slot, expected, writes, posts=()):
        tries.extend(posts)
        return await commit(gateway, slot, expected, writes, posts)

    monkeypatch.setattr(_system, "commit", counted)
    monkeypatch.setattr(_entity_line, "PLACE_MS", 600_000)
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(FloClient(endpoint, namespace=env))
            for _ in range(client_count)
        ]
        calls = [clients[n % client_count].entities.append("o1", "a", n) for n in range(64)]
        appended = await asyncio.gather(*calls)
    events = await logged(own)
    assert [each.entity_version for each in events] == await versions(own) == list(range(1, 65))
    assert [events[each.version - 1].data for each in appended] == list(range(64))
    assert len(tries) <= 4 * 64
    assert not [key for key in await stored(own) if b"/line/" in key]


async def test_a_writer_that_has_died_in_the_line_is_passed(own, monkeypatch):
    monkeypatch.setattr(_entity_line, "PLACE_MS", 200)
    await _entity_line.WriterQueueTicket(EntityKeys(own.entities._gateway, "o1")).wait()
    assert (await own.entities.append("o1", "a")).version == 1


async def test_an_outage_ends_the_appends_that_wait_behind_it(own, monkeypatch):
    await own.entities.append("o1", "a")
    tries = []

    async def failing(*_):
        tries.append(1)
        raise UnavailableError

    with monkeypatch.context() as patch:
        patch.setattr(own.entities._gateway.events, "post", failing)
        calls = [own.entities.append("o1", "a") for _ in range(3)]
        errors = await asyncio.gather(*calls, return_exceptions=True)
    assert [each.outcome for each in errors] == ["unknown", "not_applied", "not_applied"]
    assert (len(tries), (await own.entities.append("o1", "a")).version) == (1, 2)


async def test_ids_are_any_text_and_never_meet(own):
    ids = ["a", "a/", "a/event/00000000000001", "a\x01b", "01a", "a.b c", "ü😀", "é" * 127]
    for entity in ids:
        await own.entities.append(entity, "a", entity, type=entity, key="é" * 127)
    for entity in ids:
        assert [each.data async for each in own.entities.read(entity)] == [entity]
    assert [each.id async for each in own.entities.list()] == sorted(ids)
    assert [each.id async for each in own.entities.list(prefix="a/")] == ids[1:3]
    assert [each.id async for each in own.entities.list(type="ü😀")] == ["ü😀"]
    assert (await own.entities.info("0"), await versions(own, "0")) == (None, [])


async def test_reads_cross_pages_of_small_and_large_events(own):
    for number in range(1, 81):
        await own.entities.append("o1", "a", "x" * (200_000 if number in (3, 4, 5, 70, 80) else 1))
    assert await versions(own) == list(range(1, 81))
    assert await versions(own, backwards=True) == list(range(80, 0, -1))
    assert await versions(own, backwards=True, start=6, limit=4) == [6, 5, 4, 3]
    assert (await versions(own, start=79), await versions(own, limit=0)) == ([79, 80], [])


async def test_the_largest_event_fits_unless_it_starts_hundreds_of_runs(own):
    async def listen(count):
        names = [f"function-{number:03}" for number in range(count)]
        await own.entities._gateway.events.announce(dict.fromkeys(names, Trigger(("a",))))

    def append(key):
        options = {"type": "t" * 255, "key": key * 255, "metadata": {"m": "x" * 8000}}
        return own.entities.append("e" * 255, "a", LARGEST, **options)

    await listen(600)
    with pytest.raises(ValueTooLargeError, match="with the 600 runs that it starts"):
        await append("k")
    with pytest.raises(ValueTooLargeError, match="at most 524288"):
        await own.entities.append("o1", "b", LARGEST + "x")
    await own.entities._gateway.events.announce({f"function-{n:03}": None for n in range(1, 600)})
    assert (await append("k")).version == 1


async def test_snapshots_and_a_purge(own):
    with pytest.raises(NotFoundError, match="has no events"):
        await own.entities.save_snapshot("o1", 1, {})
    for number in range(3):
        await own.entities.append("o1", "a", key=str(number))
        await own.entities.save_snapshot("o1", number + 1, [number])
    assert (await own.entities.snapshot("o1")).state == [2]
    assert (await own.entities.snapshot("o1", at_most=2)).version == 2
    await own.entities.save_snapshot("o1", 1, "x" * ((1000 << 10) - 2))
    with pytest.raises(ValueTooLargeError, match="the state has"):
        await own.entities.save_snapshot("o1", 1, "x" * (1000 << 10))
    deletions = [own.entities.delete(each, purge=True) for each in ("o1", "o1", "o2")]
    assert await asyncio.gather(*deletions) == [True, True, False]
    assert await stored(own) == [b"02o1/deleted", b"02o1/event/00000000000004"]
    with pytest.raises(ConflictError, match="is deleted"):
        await own.entities.append("o1", "a", key="0")
    assert [each async for each in own.entities.list()] == []
    assert [each.deleted async for each in own.entities.list(deleted=True)] == [True]


async def test_bad_arguments_are_named(own):
    for options, said in (
        ({"expected_version": -1}, "expected_version of -1"),
        ({"expected_version": "1"}, "expected an int"),
        ({"type": ""}, "entity type of 0 bytes"),
        ({"metadata": [1]}, "metadata must be an object"),
        ({"metadata": {"a": object()}}, "metadata"),
    ):
        with pytest.raises(ValidationError, match=said):
            await own.entities.append("o1", "a", **options)
    with pytest.raises(ValidationError, match="entity id of 7: expected a str"):
        await own.entities.info(7)


async def test_entities_outlast_their_log_and_an_export(own, env, tmp_path):
    entity = "a/ü\x01"
    await own.entities.append(entity, "a", 1, type="order")
    second = await own.entities.append(entity, "b", 2, key="k")
    await own.entities.save_snapshot(entity, 2, {"sum": 3})
    events = [each async for each in own.entities.read(entity)]
    objects = [each async for each in own.export(env)]
    with running_node(tmp_path, partition_count=2) as node:
        async with FloClient(node.endpoint, namespace=env) as other:
            await other.import_objects(objects, source="test")
            assert [each async for each in other.entities.read(entity)] == events
            assert await other.entities.snapshot(entity) == await own.entities.snapshot(entity)
            again = await other.entities.append(entity, "b", key="k")
            assert (again.id, again.sequence) == (second.id, second.sequence)
            assert (await other.entities.append(entity, "c", expected_version=2)).version == 3
    await own.stream.delete("@events", force=True)
    assert [each async for each in own.entities.read(entity)] == events
    assert (await own.entities.append(entity, "b", key="k")).sequence == 0
