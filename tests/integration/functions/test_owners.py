"""Whose definition of a function is stored, while workers of several versions and apps run."""

import asyncio
import json
import logging

import pytest

from flo import App, ConflictError, FloClient, NotFoundError
from flo.functions._runtime.definitions import live_workers, ownership, registration
from flo.functions._runtime.worker import presence
from flo.functions._store.endpoints import endpoint_of
from flo.wire.messages.worker import WorkerHeartbeat, WorkerProcess, WorkerRegister
from flo.wire.messages.worker_apps import with_app
from tests.integration.functions.versions import (
    FIRST,
    SECOND,
    becomes,
    definitions,
    listed,
    release,
    serving,
    stored,
)
from tests.integration.kit import eventually

URL = "http://127.0.0.1:9/flo"
"""No run is started while an endpoint is set, so nothing calls it."""


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ownership, "LOOK_S", 0.03)
    monkeypatch.setattr(ownership, "VACANT_S", 0.1)
    monkeypatch.setattr(ownership, "_FIRST_PAUSES_S", (0, 0.03))
    monkeypatch.setattr(ownership, "_AGAIN_S", 0.02)


async def overwrite(client: FloClient, app: App) -> None:
    """As a starting worker of 0.12.0 does."""
    gateway, function = client.runs._gateway, app.functions["clean"]
    for partition in gateway.partitions_of(function):
        await registration.define(gateway, [function], partition)
        await registration.announce(gateway, [function], partition)


async def register(client: FloClient, app: str | None, version: int = 2) -> None:
    """A worker that sends no heartbeat. Without an app it is one of 0.12.0."""
    gateway = client.runs._gateway
    metadata = app and with_app(None, app, [version])
    served = (WorkerProcess(b"clean", 0),)
    await gateway.ask(WorkerRegister(gateway.namespace, b"other", 0, 1, served, metadata), 0)


@pytest.mark.parametrize("spread", [False, True])
async def test_a_lower_version_takes_over_only_after_the_last_higher_worker(client, spread) -> None:
    async with client.new_worker(release(1, spread=spread)) as lower:
        async with serving(client, release(2, spread=spread)):
            assert await stored(client) == SECOND
            async with serving(client, release(2, spread=spread)):
                await lower.announce()
                working = asyncio.create_task(lower.start())
            async with serving(client, release(1, spread=spread)):
                assert await stored(client) == SECOND
            assert {each.revision for each in await definitions(client)} == {1}
        await becomes(client, FIRST)
    await working


async def test_a_rollback_takes_over_at_its_start(client) -> None:
    async with serving(client, release(2)):
        pass
    await client.new_worker(release(1)).announce()
    assert await stored(client) == FIRST


@pytest.mark.parametrize("app", ["shop", None])
async def test_a_rollback_takes_over_from_a_dead_worker(client, monkeypatch, app) -> None:
    await client.new_worker(release(2)).announce()
    await register(client, app)
    monkeypatch.setattr(live_workers, "SILENT_S", 3600)
    async with serving(client, release(1)):
        assert await stored(client) == SECOND
        monkeypatch.setattr(live_workers, "SILENT_S", 0.1)
        monkeypatch.setattr(live_workers, "WATCH_S", 0.1)
        await becomes(client, FIRST)


async def test_an_old_heartbeat_does_not_mean_death_after_an_outage(
    node, client, monkeypatch
) -> None:
    await client.new_worker(release(2)).announce()
    await register(client, "shop")
    await node.clock.advance("2m")
    monkeypatch.setattr(live_workers, "WATCH_S", 3600)
    announcing = asyncio.create_task(client.new_worker(release(1)).announce())
    async with serving(client, release(1)):
        assert not announcing.done()
        await client.runs._gateway.ask(WorkerHeartbeat(b"default", b"other", 0), 0)
        await announcing
        assert await stored(client) == SECOND


async def test_a_worker_restores_what_an_earlier_release_has_overwritten(client) -> None:
    async with serving(client, release(2)):
        await register(client, None)
        await overwrite(client, release(1))
        await becomes(client, SECOND)


async def test_of_workers_that_start_at_once_the_higher_one_wins(client) -> None:
    workers = [client.new_worker(release(version)) for version in (1, 2, 1, 1)]
    working = asyncio.gather(*[each.start() for each in workers])

    async def are_listed() -> bool:
        return len(await listed(client)) == len(workers)

    await eventually("all are listed", are_listed)
    await becomes(client, SECOND)
    for each in workers:
        each.stop()
    await working


async def test_a_late_schedule_of_the_replaced_version_is_withdrawn(client) -> None:
    gateway, app = client.runs._gateway, App("shop", edition=2)
    app.function(name="clean", version=3)(lambda: None)
    await client.new_worker(release(2)).announce()
    owner = ownership.FunctionOwnership(gateway, app.functions.values(), b"third")
    await owner.announce_all()
    (home,) = owner.partitions
    await registration.announce(gateway, [release(2).functions["clean"]], home)
    keeping = asyncio.create_task(owner.keep(home))
    await becomes(client, {"version": 3, "on": set(), "schedules": 0})
    keeping.cancel()


async def test_in_edition_1_another_app_is_an_error_and_waits_for_the_name(client, caplog) -> None:
    async with client.new_worker(release(1, "media", edition=1)) as media:
        async with serving(client, release(2)) as shop:
            await media.announce()
            assert await stored(client) == SECOND
            (error,) = [each.message for each in caplog.records if each.levelno == logging.ERROR]
            assert all(word in error for word in ("'clean'", "'shop'", "'media'", shop.id))
            working = asyncio.create_task(media.start())
        await becomes(client, FIRST)
    await working


@pytest.mark.parametrize("how", ["announce", "start", "endpoint"])
async def test_edition_2_refuses_the_name_of_a_live_app(client, how) -> None:
    media = release(1, "media")
    for number in range(8):
        media.function(name=f"other{number}")(lambda: None)
    begin = {
        "announce": client.new_worker(media).announce,
        "start": client.new_worker(media).start,
        "endpoint": client.new_endpoint(media, url=URL, unsigned=True).announce,
    }[how]
    async with serving(client, release(2)) as shop:
        with pytest.raises(ConflictError, match=r"'clean'.*the app 'shop'") as raised:
            await begin()
        assert not raised.value.retryable
        assert await stored(client) == SECOND
        assert (await definitions(client, b"other"), await listed(client)) == ([], {shop.id})
    await client.new_worker(media).announce()
    assert await stored(client) == FIRST


async def test_the_first_app_takes_its_name_back(client) -> None:
    async with serving(client, release(2)):
        await register(client, "media")
        await overwrite(client, release(1, "media"))
        await becomes(client, SECOND)


async def test_a_running_endpoint_holds_its_definition(client) -> None:
    gateway = client.runs._gateway
    lower, higher = (
        client.new_endpoint(release(v), url=f"{URL}{v}", unsigned=True) for v in (1, 2)
    )
    async with lower.lifespan():
        async with higher.lifespan():
            await becomes(client, SECOND)
            await lower.announce()
            async with serving(client, release(1)):
                assert await stored(client) == SECOND
                assert (await endpoint_of(gateway, b"clean")).url == f"{URL}2"

        async def is_back() -> bool:
            return (await endpoint_of(gateway, b"clean")).url == f"{URL}1"

        await eventually("the lower endpoint is set", is_back)
        assert await stored(client) == FIRST
    assert await listed(client) == set()


async def test_the_list_of_workers_shows_only_the_labels(client, monkeypatch) -> None:
    monkeypatch.setattr(presence, "HEARTBEAT_S", 0.02)
    async with client.new_worker(release(1), labels={"gpu": True}) as worker:
        working = asyncio.create_task(worker.start())
        await eventually("it is listed", lambda: listed(client))
        async with serving(client, release(1)):
            found = {each.metadata for each in (await client.worker.list()).workers}
    await working
    assert found == {None, json.dumps({"gpu": True})}


@pytest.mark.parametrize("spread", [False, True])
async def test_deleting_a_function_deletes_what_starts_it(client, spread) -> None:
    app = release(2, spread=spread)
    await client.new_worker(app).announce()
    pending = await client.start(app.functions["clean"])
    await client.action.delete("clean")
    assert await stored(client) == {"version": set(), "on": set(), "schedules": 0}
    assert (await client.emit("new", {})).runs == {}
    with pytest.raises(NotFoundError):
        await client.action.delete("clean")
    async with serving(client, app):
        assert await pending.result(30) == "shop"
        assert await stored(client) == SECOND


async def test_deleting_a_function_deletes_its_endpoint(client) -> None:
    await client.new_endpoint(release(2), url=URL, unsigned=True).announce()
    await client.action.delete("clean")
    assert await endpoint_of(client.runs._gateway, b"clean") is None


async def scheduled(node, client, minutes: int) -> int:
    for _ in range(minutes):
        await node.clock.advance("1m")
    return len(await client.runs.list("tick"))


@pytest.mark.parametrize(
    ("edition", "options", "runs"), [(1, {}, 3), (1, {"coalesce": True}, 1), (2, {}, 1)]
)
async def test_times_without_a_worker(node, client, edition, options, runs) -> None:
    app = App(edition=edition)
    app.function(name="tick", every="1m", **options)(lambda: None)
    await client.new_worker(app).announce()
    assert runs <= await scheduled(node, client, 3) <= (1 if runs == 1 else 4)


@pytest.mark.parametrize("overlap", [False, True])
async def test_times_during_a_slow_run(node, client, overlap) -> None:
    app = App(edition=2)

    @app.function(every="1m", overlap=overlap)
    async def tick(ctx) -> None:
        await ctx.sleep("1h")

    async with serving(client, app):
        # A run that the schedule has not started holds up none of its runs.
        await client.start(tick)
        count = await scheduled(node, client, 3) - 1
        assert count >= 3 if overlap else count == 1
        for each in await client.runs.list(tick):
            await client.runs.get(each.id).cancel()
        assert await scheduled(node, client, 1) > count + 1
