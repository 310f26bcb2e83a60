"""`app.projection`, `client.projections` and `flo projection`."""

import asyncio
import random
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import pytest

import flo
from flo import App, Event, NotFoundError, RequestTimeoutError, ValidationError
from flo.functions._runtime.projections import projection_runner as runner
from flo.functions._sourcing import projection_rows as rows
from flo.functions._store import system_keys as system
from flo.functions._store.event_records import encode_event, new_event
from flo.functions._store.events import KEEP_S
from flo.functions._store.gateway import Gateway
from flo.retry import RetryPolicy
from flo.wire.messages.engine import SystemKeysCommit
from flo.wire.messages.stream import StreamAppend, StreamItem
from tests.integration.cli.conftest import Live
from tests.integration.kit import PATIENCE_S, eventually


@dataclass
class Seen:
    numbers: list[int] = field(default_factory=list)


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(runner, "LOOK_S", 0.01)
    monkeypatch.setattr(runner, "SAVE_S", 0.02)
    monkeypatch.setattr(
        runner, "STUCK_PAUSES", RetryPolicy(initial_backoff_ms=5, max_backoff_ms=20)
    )


def seeing(app=None, **options):
    app = app or App(edition=2)

    @app.projection(**{"on": "order.*", "initial": Seen} | options)
    def seen(state: Seen, event: Event) -> Seen:
        state.numbers.append(event.data["n"])
        return state

    return app, seen


@asynccontextmanager
async def working(client, app):
    async with client.new_worker(app) as worker:
        await worker.announce()
        task = asyncio.create_task(worker.start())
        await asyncio.sleep(0)
        yield worker
    await task


async def append(client, *data, name="order.placed"):
    gateway = client.runs._gateway
    events = [new_event(name, each, gateway.now_ms()) for each in data]
    records = tuple(StreamItem(encode_event(each)) for each in events)
    await gateway.write(
        StreamAppend(gateway.namespace, b"@events", records), gateway.home(b"@events")
    )


async def fresh(client, projection, key=None):
    return await client.projections.get(projection, key, wait=PATIENCE_S)


async def has_state(client, projection, state):
    async def holds():
        return (await client.projections.status(projection)).state == state

    await eventually(f"the projection is {state}", holds)
    return await client.projections.status(projection)


async def test_a_state_has_the_events_of_its_key_in_order(client):
    app, seen = seeing(key="who.id")
    await client.emit("order.placed", {"n": 1, "who": {"id": 7}})
    await client.stream.append("@events", b'{"id":"e1","name":"order.broken"')
    async with working(client, app):
        await client.emit("user.created", {"n": 9, "who": {"id": 7}})
        await append(client, {"n": 2, "who": {"id": "ada"}}, {"n": 3, "who": {"id": 7}}, {"n": 4})
        assert await fresh(client, seen, 7) == Seen([1, 3])
        assert await fresh(client, "seen", "ada") == {"numbers": [2]}
        assert await fresh(client, seen) == Seen([4])
    assert await client.projections.get(seen, "nobody") == Seen()
    assert [key async for key, _ in client.projections.states(seen)] == ["7", "__global__", "ada"]
    assert not (await client.projections.status(seen)).has_runner


async def test_each_entity_may_have_its_state(client):
    app, seen = seeing(key="@entity")
    async with working(client, app):
        for n, entity in enumerate("aba"):
            await client.entities.append(entity, "order.placed", {"n": n})
        assert await fresh(client, seen, "a") == Seen([0, 2])


async def test_events_outlast_their_week_once_there_is_a_projection(node, client):
    app, seen = seeing()
    await client.new_worker(app).announce()
    await client.emit("order.placed", {"n": 1})  # It sets the usual limit, as any emitter does.
    await node.clock.advance(2 * KEEP_S)
    await client.emit("order.placed", {"n": 2})
    async with working(client, app):
        assert await fresh(client, seen) == Seen([1, 2])


async def test_a_failing_event_stops_it_and_is_neither_skipped_nor_half_applied(client):
    app, mended = App(edition=2), []

    @app.projection(on="order.*", initial=list)
    async def seen(state, event):
        state.append(event.data)
        if event.data == 2 and not mended:
            raise KeyError("amount")
        return state

    await append(client, 1, 2, 3)
    async with working(client, app):
        info = await has_state(client, seen, "error")
        assert (info.error.endswith("(order.placed): KeyError: 'amount'"), info.behind) == (True, 2)
        with pytest.raises(RequestTimeoutError, match="is stuck at event"):
            await client.projections.get(seen, wait=0.2)
        assert await client.projections.get(seen) == [1]
        mended.append(True)
        assert await fresh(client, seen) == [1, 2, 3]
        assert (await client.projections.status(seen)).error is None


@pytest.mark.parametrize(
    ("spoilt", "said"),
    [(None, "returned None"), ({1j}, "the state of"), ("x" * (512 << 10), "Split it")],
    ids=["none", "no JSON", "large"],
)
async def test_a_state_that_cannot_be_stored_stops_it_at_its_event(client, spoilt, said):
    app = App(edition=2)
    last = app.projection(on="order.*", initial=int, name="last")(
        lambda _, event: event.data if event.data < 5 else spoilt
    )
    await append(client, *range(9))
    async with working(client, app):
        assert said in (await has_state(client, last, "error")).error
    assert await client.projections.get(last) == 4


async def test_code_that_runs_again_gets_the_events_as_they_are_stored(client):
    app, mailed, failures = App(edition=2), [], [OSError()]

    @app.projection(on="order.*", initial=dict)
    def cart(state, event):
        if not state:
            return event.data  # So later events change this one's data.
        state["n"] += event.data["n"]
        return state

    @app.projection(on="order.*")
    def mail(event):
        n = event.data.pop("n", None)
        if failures:
            raise failures.pop()
        mailed.append(n)

    async def is_through():
        return len(mailed) == 3

    await append(client, {"n": 1}, {"n": 10}, {})
    async with working(client, app):
        await has_state(client, cart, "error")
        await eventually("all are mailed", is_through)
    assert (await client.projections.get(cart), mailed) == ({"n": 11}, [1, 10, None])


async def test_async_code_that_only_computes_lets_the_worker_renew_its_lease(client, monkeypatch):
    monkeypatch.setattr("flo.functions._runtime.projections.projection_fold._TURN_S", 0)
    app, turns = App(edition=2), []

    @app.projection(on="order.*", initial=list)
    async def seen(state, event):
        asyncio.get_running_loop().call_soon(turns.append, event.data)
        return [*state, len(turns)]

    await append(client, 1, 2, 3)
    async with working(client, app):
        assert await fresh(client, seen) == [0, 1, 2]


async def test_a_key_may_have_a_nul(client):
    app, seen = seeing(key="who")
    await append(client, {"n": 1, "who": "a\0b"}, {"n": 2, "who": "a"})
    async with working(client, app):
        assert await fresh(client, seen, "a\0b") == Seen([1])


async def test_more_states_than_a_commit_holds(client):
    app = App(edition=2)
    wide = app.projection(on="order.*", initial=str, key="who", name="wide")(
        lambda state, event: state + "x" * event.data["size"]
    )
    await append(client, *[{"who": n % 700, "size": 1} for n in range(1000)])
    await append(client, *[{"who": n % 6, "size": 200_000} for n in range(12)])
    async with working(client, app):
        await fresh(client, wide, 5)
    sizes = {key: len(state) async for key, state in client.projections.states(wide)}
    assert sizes == {str(n): 1 + (n < 300) + 400_000 * (n < 6) for n in range(700)}
    assert await client.projections.delete(wide)
    gateway = client.runs._gateway
    assert await system.scan(gateway, gateway.home(rows.PROJECTIONS), rows.PROJECTIONS) == []


async def test_a_stop_lets_an_external_handler_finish_and_repeats_nothing(client):
    app, seen, began, go_on = App(edition=2), [], asyncio.Event(), asyncio.Event()

    @app.projection(on="order.*")
    async def mail(event: Event) -> None:
        began.set()
        await go_on.wait()
        seen.append(event.data)

    await append(client, 1, 2, 3)
    async with working(client, app) as worker:
        await began.wait()
        worker.stop()
        go_on.set()
    assert seen == [1]

    async def is_through():
        return (await client.projections.status(mail)).behind == 0

    async with working(client, app):
        await eventually("it has all events", is_through)
    assert seen == [1, 2, 3]


async def test_a_new_version_builds_anew_while_the_old_worker_stands_by(client):
    (old, seen), new = seeing(), App(edition=2)
    count = new.projection(on="order.*", initial=int, name="seen", version=2)(lambda n, _: n + 1)
    await append(client, {"n": 1}, {"n": 2})
    async with working(client, old):
        assert await fresh(client, seen) == Seen([1, 2])
        async with working(client, new), working(client, old):
            await append(client, {"n": 3})
            assert await fresh(client, count) == 3
            gateway = client.runs._gateway

            async def is_swept():
                prefix = rows.states_of("")[:-1]
                return len(await system.scan(gateway, gateway.home(rows.PROJECTIONS), prefix)) == 1

            await eventually("the former states are removed", is_swept)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.extended(after=1)
async def test_no_event_is_missed_or_doubled_whatever_becomes_of_a_commit(
    client, monkeypatch, seed
):
    chance, write, late = random.Random(seed), Gateway.write, []

    async def unreliable(gateway, body, slot):
        fate = chance.random() if isinstance(body, SystemKeysCommit) and is_stormy else 1
        if fate > 0.3:
            if late and chance.random() < 0.5:
                with suppress(flo.ConflictError):
                    await write(*late.pop(chance.randrange(len(late))))
            return await write(gateway, body, slot)
        if fate < 0.15:
            await write(gateway, body, slot)
        else:
            late.append((gateway, body, slot))
        raise RequestTimeoutError("no answer")

    is_stormy, (app, seen) = False, seeing(key="who")
    monkeypatch.setattr(Gateway, "write", unreliable)
    monkeypatch.setattr(runner, "insist", insist_eagerly)
    async with working(client, app), working(client, app):
        is_stormy = True
        for n in range(60):
            await append(client, {"n": n, "who": n % 3})
            if n % 4 == 0:
                await fresh(client, seen, n % 3)
            if n % 25 == 24:
                with suppress(RequestTimeoutError):
                    await client.projections.rebuild(seen)
        is_stormy = False
        for who in range(3):
            assert await fresh(client, seen, who) == Seen([*range(who, 60, 3)])


def insist_eagerly(call, insist=runner.insist):
    return insist(call, pauses=RetryPolicy(initial_backoff_ms=1, max_backoff_ms=2))


@pytest.mark.parametrize(
    ("options", "code", "said"),
    [
        ({"initial": {}}, lambda s, e: s, "creates the initial state"),
        ({"initial": dict}, lambda e: e, r"takes \(e\): with initial="),
        ({}, lambda s, e: s, r"without it takes \(event\)"),
        ({"key": "who"}, lambda e: e, "and initial="),
        ({"initial": dict, "key": "a..b"}, lambda s, e: s, "expected a field"),
        ({"on": []}, lambda e: e, "on= lists 0 events"),
        ({"version": 0}, lambda e: e, "version"),
    ],
)
def test_a_wrong_definition_is_refused(options, code, said):
    with pytest.raises(ValidationError, match=said):
        App(edition=2).projection(**{"on": "a", "name": "p"} | options)(code)


async def test_wrong_calls_are_refused(client):
    app, seen = seeing()
    with pytest.raises(NotFoundError, match="start its worker"):
        await client.projections.get(seen)
    await client.new_worker(app).announce()
    await client.emit("order.placed", {"n": 1})
    with pytest.raises(RequestTimeoutError, match="has no worker"):
        await client.projections.get(seen, wait=0.2)
    with pytest.raises(ValidationError, match="omit the key"):
        await client.projections.get(seen, "ada")
    with pytest.raises(ValidationError, match="needs a worker"):
        client.new_endpoint(app, url="http://localhost:1", unsigned=True)


@pytest.mark.extended
async def test_the_commands(flo_cluster):
    live, (app, seen) = Live(flo_cluster.endpoints), seeing(key="who")

    def run(*arguments):
        return asyncio.to_thread(live, "projection", *arguments)

    async with flo.FloClient(flo_cluster.endpoints, namespace=live.namespace) as client:
        await append(client, {"n": 1, "who": "ada"}, {"n": 2, "who": "bob"})
        async with working(client, app):
            await fresh(client, seen, "bob")
            assert (await run("rebuild", "seen", "--wait")).stdout == "rebuilt\n"
        assert (await run("get", "seen", "ada")).stdout == '{"numbers": [1]}\n'
        assert (await run("rebuild", "seen")).stdout == "rebuilding\n"
        assert (await run("ls")).stdout == "seen\tmanaged\trebuilding\tnone\t2\t0 of 2\n"
        assert (await run("get", "seen", "ada")).exit_code == 1
        for order in ("cancel", "pause", "resume"):
            assert [(await run(order, "seen")).exit_code for _ in range(2)] == [0, 1]
        assert (await run("get", "seen", "bob")).stdout == '{"numbers": [2]}\n'
        assert [(await run("delete", "seen")).exit_code for _ in range(2)] == [0, 1]
        assert "projection not found" in (await run("rebuild", "seen")).stderr
