"""Tags mark runs for search; labels choose their workers."""

import asyncio

import pytest

import flo.testing
from flo import Context, Failure, ServerError, ValidationError, current_run
from flo.functions._store.gateway import Gateway
from flo.functions._store.tags import with_tags
from flo.wire.messages.run_tags import TAGS_HEADER, RunSearch
from flo.wire.status import Reason
from tests.integration.functions.kit import error_of

ACME = ("eu", "tenant=acme")


@pytest.fixture
def own_tags(app):
    @app.function
    async def own_tags(_: object = None) -> list[str]:
        return list(current_run().tags)

    return own_tags


@pytest.fixture
def parent(app, own_tags):
    @app.function
    async def parent(ctx: Context) -> list[list[str]]:
        await ctx.start(own_tags, key="started")
        return [
            await ctx.call(own_tags),
            *await ctx.map(own_tags, [1]),
            await ctx.call(own_tags, tags=["other"]),
            await ctx.call(own_tags, tags=[]),
        ]

    return parent


async def test_children_inherit_tags_unless_they_get_their_own(node, client, app, parent):
    node.serve(app)
    run = await client.start(parent, tags=reversed(ACME))
    assert await run.result() == [list(ACME), list(ACME), ["other"], []]
    assert (await run.status()).tags == (await run.details()).status.tags == ACME
    found = await client.runs.list(tags=ACME)
    assert [each.tags for each in found] == [ACME] * 4
    assert [each.id for each in await client.runs.list(parent, tags="eu")] == [run.id]
    assert len(await client.runs.list(key="started", tags=["eu"])) == 1
    assert await client.runs.list(key="started", tags=["other"]) == []
    assert await client.runs.list(tags=["eu", "other"]) == []


def test_tags_in_memory(parent):
    outbox = []
    assert flo.testing.run(parent, tags=ACME, outbox=outbox)[0] == list(ACME)
    assert [each.tags for each in outbox] == [ACME]


async def test_a_transaction_tags_and_bulk_calls_select_by_tags(client, own_tags):
    async with client.kv.transaction("{order}") as txn:
        txn.outbox.start(own_tags, tags=["a"])
    other = await client.start(own_tags, tags=["b"])
    while not await client.runs.list(tags=["a"]):  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    assert (await client.runs.cancel(tags=["a"])).changed == 1
    assert (await client.runs.retry(tags=["a"], states=["cancelled"])).changed == 1
    assert (await client.runs.cancel(tags=["a"])).changed == 1
    assert (await client.runs.delete(tags=["a"])).changed == 1
    assert [each.id for each in await client.runs.list()] == [other.id]


async def test_a_failure_handler_has_the_tags_of_the_failed_run(node, client, app):
    heard = asyncio.Queue()

    async def tell(failure: Failure) -> None:
        heard.put_nowait(current_run().tags)

    @app.function(attempts=1, on_failure=tell)
    async def charge() -> None:
        raise ValueError

    node.serve(app)
    await error_of(await client.start(charge, tags=ACME))
    assert await heard.get() == ACME


async def test_the_newest_runs_of_several_functions_are_found(client):
    for name in "fgh":
        await client.action.register(name)
    for name in "f" * 12 + "gh" * 3 + "f" * 14 + "g":
        await client.start(name, tags=["a"])
    times = [each.created_ms for each in await client.runs.list()]
    for limit in (1, 12, 25, 100):
        found = await client.runs.list(tags=["a"], limit=limit)
        assert [each.created_ms for each in found] == times[:limit]


async def test_bad_tags_are_refused(client, own_tags):
    for tags, message in [
        ({"tenant": "acme"}, "expected a list of strings"),
        (7, "expected a list of strings"),
        ([7], "expected a string"),
        ([""], "1 to 128 bytes"),
        (["é" * 65], "1 to 128 bytes"),
        (["a,b"], "remove commas"),
        (["a\nb"], "remove commas"),
        (map(str, range(17)), "at most 16"),
    ]:
        with pytest.raises(ValidationError, match=message):
            await client.start(own_tags, tags=tags)
    with pytest.raises(ValidationError, match="no filter"):
        await client.runs.cancel(tags=[])


def test_large_baggage_gives_way_to_tags():
    parent, baggage = (b"traceparent", b"00"), (b"baggage", bytes(8150))
    assert with_tags((parent, baggage), (b"t" * 100,)) == (parent, (TAGS_HEADER, b"t" * 100))


async def test_starts_and_searches_name_the_upgrade_that_they_need(
    node, client, own_tags, monkeypatch, caplog
):
    await node.client("upgraded").start(own_tags, tags=["a"])
    ask = Gateway.ask

    def ask_earlier_node(gateway, body, *args):
        if type(body) is RunSearch:
            raise ServerError("unknown operation", reason=Reason.UNKNOWN_OP)
        return ask(gateway, body, *args)

    monkeypatch.setattr(Gateway, "ask", ask_earlier_node)
    await client.start(own_tags)
    assert "no search by tags" not in caplog.text
    for _ in range(2):
        await client.start(own_tags, tags=["a"])
    assert caplog.text.count("no search by tags will find") == 1
    with pytest.raises(ServerError, match="finish the upgrade"):
        await client.runs.list(tags=["a"])


async def test_the_status_says_that_no_worker_has_a_label(node, client, app, own_tags):
    node.serve(app)
    assert await client.call(own_tags, tags=["tenant=acme"]) == ["tenant=acme"]
    run = await client.start(own_tags, labels={"tenant": "acme"})
    why = (await run.status()).unserved
    assert why.startswith("""No live worker of 'own_tags' has the labels tenant="acme".""")
    assert "use tags" in why
    await run.pause()
    worker = client.new_worker(app, labels={"tenant": "acme"})
    working = asyncio.create_task(worker.start())
    while (await run.status()).unserved:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    assert (await run.status()).state == "ready"
    worker.stop()
    await working
