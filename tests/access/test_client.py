"""The client presents its key first, and says quickly and truly when it is refused."""

import asyncio
import logging
from contextlib import suppress

import pytest

import flo
import flo.sync
from cluster.gate import refusals
from flo import ConnectionFailedError, FloClient, UnauthorizedError, ValidationError
from flo._rpc import connection, pool_node
from flo._rpc import pool as _pool
from flo.jobs import create_runner, define_jobs, flo_driver, job
from flo.wire.messages import core as wire
from flo.wire.messages.access import (
    AccessKeyCreate,
    AccessKeyList,
    AccessKeyPage,
    AccessKeyRow,
    Auth,
)
from tests.access.kit import PATIENCE_S, ROOT_KEY, running
from tests.support.waiting import until
from tests.unit.client.fake_node import FakeCluster, Lose, Park


def answering_auth(*answers, then=None):
    """A script for a fake node; the last response stays."""
    left = list(answers)

    def script(request):
        if isinstance(request.body, Auth):
            return left.pop(0) if len(left) > 1 else left[0]
        return then(request) if then else None

    return script


@pytest.fixture
def refusals_stand(monkeypatch):
    """However long the host stalls, a node that has refused is not asked again."""
    for module in (_pool, pool_node):
        monkeypatch.setattr(module, "REFUSED_PAUSE_S", 3600)


@pytest.mark.parametrize(
    "key", [b"flo_hidden", 7, "", " \n", "hidden" * 100, "hid den", "hidden\0", "hidden\u00e9"]
)
def test_an_impossible_key_is_refused_and_not_shown(key):
    with pytest.raises(ValidationError, match="API key") as refused:
        FloClient("127.0.0.1:1", key=key)
    assert "hid" not in str(refused.value)


async def test_nothing_is_sent_before_the_key_is_accepted():
    async with FakeCluster() as cluster:
        (node,) = cluster.nodes
        node.script = answering_auth(Park(), wire.Done())
        client = FloClient(node.address, key=" flo_a\n")
        connecting = asyncio.create_task(client.connect())
        await node.until(lambda it: it.requests)
        await asyncio.sleep(0.02)
        assert [each.body for each in node.requests] == [Auth(b"flo_a")]
        node.wake()
        await connecting
        client.interrupt()
        await client.kv.put("k", b"v")
        await client.close()
        assert len(node.of_type(Auth)) >= 2


async def test_without_a_key_none_is_sent():
    async with FakeCluster() as cluster, FloClient(cluster.endpoints) as client:
        await client.kv.put("k", b"v")
        assert not cluster.nodes[0].of_type(Auth)


@pytest.mark.parametrize(
    "answers",
    [[refusals.not_served("auth")], [refusals.KEYS_BEHIND, refusals.KEYS_BEHIND, wire.Done()]],
    ids=["earlier release", "catching up"],
)
async def test_it_goes_on(answers):
    async with FakeCluster() as cluster:
        cluster.nodes[0].script = answering_auth(*answers)
        async with FloClient(cluster.endpoints, key="flo_a") as client:
            assert (await client.kv.put("k", b"v")).version == 1


async def test_a_node_that_stays_behind_is_given_up():
    async with FakeCluster() as cluster:
        cluster.nodes[0].script = answering_auth(refusals.KEYS_BEHIND)
        with pytest.raises(ConnectionFailedError, match=r"catching up|no connection within"):
            await FloClient(cluster.endpoints, key="flo_a", timeout_ms=100).connect()


@pytest.mark.parametrize("refusal", [refusals.KEYS_BEHIND, refusals.WRONG_KEY])
async def test_another_node_may_accept_the_key(refusal, monkeypatch):
    monkeypatch.setattr(pool_node, "_OTHERS_S", PATIENCE_S)
    async with FakeCluster(2) as cluster:
        first, second = cluster.nodes
        first.script, second.script = answering_auth(refusal), answering_auth(Park(), wire.Done())
        client = FloClient(cluster.endpoints, key="flo_a")
        connecting = asyncio.create_task(client.connect())
        await first.until(lambda it: it.requests and not it.connections)
        await second.until(lambda it: it.requests)
        second.wake()
        await connecting
        await asyncio.gather(*(client.kv.put(name, b"v") for name in "abcdefgh"))
        await client.close()
        assert first.requests == first.of_type(Auth)


@pytest.mark.parametrize("refusal", [refusals.WRONG_KEY, refusals.TOO_MANY_WRONG_KEYS])
async def test_a_wrong_key_fails_to_connect(refusal):
    async with FakeCluster(2) as cluster:
        for node in cluster.nodes:
            node.script = answering_auth(refusal)
        client = FloClient(cluster.endpoints, key="flo_a", timeout_ms="1d")
        for connect in (client.connect, client.reconnect):
            with pytest.raises(UnauthorizedError, match=refusal.message) as refused:
                await connect()
            error = refused.value
            assert (error.code, error.retryable) == ("UNAUTHORIZED", False)
            assert error.outcome == "not_applied"


@pytest.mark.usefixtures("refusals_stand")
@pytest.mark.parametrize("key", ["flo_a", None])
async def test_a_write_that_was_cut_off_stays_unknown_and_nothing_hammers(key):
    async with FakeCluster() as cluster:
        (node,) = cluster.nodes

        def withdraw(request):
            if not isinstance(request.body, wire.KvPut):
                return None
            node.script = lambda _: refusals.WRONG_KEY
            return Lose(executed=True)

        node.script = answering_auth(wire.Done(), then=withdraw)
        async with FloClient(node.address, key=key, timeout_ms="1d") as client:
            with pytest.raises(UnauthorizedError, match="may have been executed") as refused:
                await client.kv.put("k", b"v")
            assert refused.value.outcome == "unknown"
            before = node.connections_total
            for _ in range(50):
                with pytest.raises(UnauthorizedError, match="withdrawn") as refused:
                    await client.kv.put("k", b"v")
                assert refused.value.outcome == "not_applied"
            with pytest.raises(UnauthorizedError):
                await client.ping(node.address)
            assert node.connections_total - before < 5


async def test_a_refused_client_recovers_when_its_key_is_accepted(monkeypatch):
    for module in (_pool, pool_node):
        monkeypatch.setattr(module, "REFUSED_PAUSE_S", 0.05)
    async with FakeCluster() as cluster:
        (node,) = cluster.nodes
        node.script = answering_auth(wire.Done(), refusals.WRONG_KEY)
        async with FloClient(node.address, key="flo_a") as client:
            client.interrupt()
            with pytest.raises(UnauthorizedError):
                await client.ping()
            node.script = answering_auth(wire.Done())
            async with asyncio.timeout(PATIENCE_S):
                while not client.is_connected:
                    with suppress(UnauthorizedError):
                        await client.ping()
                    await asyncio.sleep(0.01)


async def test_a_lost_answer_to_a_new_key_is_unknown():
    async with FakeCluster() as cluster:
        cluster.nodes[0].script = lambda it: (
            Lose(False) if type(it.body) is AccessKeyCreate else None
        )
        retry = flo.RetryPolicy(max_attempts=2)
        async with FloClient(cluster.endpoints, retry=retry) as client:
            with pytest.raises(flo.UnexpectedEofError) as lost:
                await client.keys.create("web", "write")
        assert lost.value.outcome == "unknown"
        first, second = cluster.nodes[0].of_type(AccessKeyCreate)
        assert first.body == second.body


async def test_the_list_has_all_pages():
    def pages(request):
        if not isinstance(request.body, AccessKeyList):
            return None
        name = request.body.after + b"a"
        return AccessKeyPage((AccessKeyRow(name, 1, b"", 1, "x", 0, 0),), len(name) < 3, True)

    async with FakeCluster() as cluster, FloClient(cluster.endpoints) as client:
        cluster.nodes[0].script = pages
        assert [each.name for each in (await client.keys.list()).keys] == ["a", "aa", "aaa"]


@pytest.mark.parametrize(
    "wrong",
    [
        {"name": "a b"},
        {"name": 7},
        {"name": ROOT_KEY},
        {"allow": "all"},
        {"allow": ["read"]},
        {"namespace": ""},
        {"expires": 0},
        {"expires": "soon"},
        {"keep_open": "no"},
    ],
    ids=lambda each: next(iter(each)),
)
async def test_mistakes_in_a_new_key(wrong):
    with pytest.raises(ValidationError) as refused:
        await FloClient("127.0.0.1:1").keys.create(**{"name": "web", "allow": "read", **wrong})
    assert ROOT_KEY not in str(refused.value)


async def test_the_secret_goes_to_the_given_endpoints_only():
    async with FakeCluster(2) as cluster:
        given, other = cluster.nodes
        given.script = answering_auth(wire.Done())
        async with FloClient(given.address, key=ROOT_KEY) as client:
            await asyncio.gather(*(client.kv.put(name, b"v") for name in "abcdefgh"))
            with pytest.raises(ConnectionFailedError, match="was not contacted: without TLS"):
                await client.cluster_status(other.address)
        assert other.connections_total == 0


@pytest.mark.parametrize(("check", "connections"), [("own_addresses", 0), ("stays_on_machine", 1)])
async def test_the_secret_is_not_sent_to_another_machine(check, connections, monkeypatch):
    monkeypatch.setattr(connection, check, lambda _: False)
    async with FakeCluster() as cluster:
        (node,) = cluster.nodes
        with pytest.raises(ConnectionFailedError, match="not sent there without TLS"):
            await FloClient(node.address, key=ROOT_KEY).connect()
        await node.until(lambda it: it.connections_total == connections and not it.connections)
        assert node.requests == []


async def _drain(iterator):
    async for _ in iterator:
        pass


def _waiting_for_ever(client):
    app = flo.App(edition=2)
    app.function(name="idle")(lambda _: None)
    jobs = define_jobs([job("idle", input=int, handler=abs)], driver=flo_driver(client))

    async def handle(_):
        pass

    actions = client.new_action_worker()
    actions.register_action("act", handle)
    return [
        client.kv.get("none", flo.GetOptions(wait_ms=300_000)),
        _drain(client.kv.watch("w")),
        _drain(client.queue.consume("q")),
        client.new_stream_worker(stream="s", group="g", handler=handle).start(),
        client.lock("held", wait=None).acquire(),
        client.new_queue_worker(queue="jobs", handler=handle).start(),
        client.new_worker(app).start(),
        actions.start(),
        create_runner(jobs, poll_interval_ms=50).run(),
    ]


async def test_everything_that_waits_ends_when_its_key_is_removed(tmp_path, caplog):
    async with running(tmp_path) as nodes:
        key = await nodes.create_key("web")
        admin = FloClient(nodes.endpoint(), key=ROOT_KEY)
        async with admin, FloClient(nodes.endpoint(), key=key) as client:
            lock = admin.lock("held", ttl="1h")
            assert await lock.acquire()
            tasks = [asyncio.ensure_future(each) for each in _waiting_for_ever(client)]
            await until(lambda: sum(each.unanswered for each in client.health().nodes) >= 8)
            assert not any(each.done() for each in tasks)
            with caplog.at_level(logging.ERROR):
                assert await admin.keys.remove("web") == flo.KeyChange(True, ())
                ends = await asyncio.gather(*tasks, return_exceptions=True)
            assert [type(each) for each in ends] == [UnauthorizedError] * len(tasks)
            assert "stopped working" in caplog.text
            assert key not in caplog.text
            await lock.release()


@pytest.mark.extended
async def test_keys_are_given_to_a_running_cluster_without_a_failed_call(tmp_path):
    counts = [0] * 12

    async def count(client, number):
        while True:
            counted = await client.kv.incr(f"n{number}")
            counts[number] += 1
            assert counted.value == counts[number]

    async def all_go_on():
        before = list(counts)
        await until(
            lambda: any(each.done() for each in load) or all(map(int.__gt__, counts, before))
        )
        assert not [each.exception() for each in load if each.done()]

    async with running(tmp_path, 3) as nodes, FloClient(nodes.endpoint(2)) as keyless:
        made = await keyless.keys.create("web", "write", namespace="default", keep_open=True)
        assert (made.required, made.key in repr(made)) == (False, False)
        async with FloClient(nodes.endpoint(), key=made.key) as client:
            load = [asyncio.create_task(count(client, each)) for each in range(len(counts))]
            try:
                await all_go_on()
                await keyless.kv.put("still", b"open")
                assert (await keyless.keys.require()).required
                await all_go_on()
                await until(lambda: all(nodes.gate(each).is_closed for each in nodes.nodes))
                with pytest.raises(UnauthorizedError, match="needs an API key"):
                    await keyless.kv.get("still")
                await nodes.remove_key((await _another(nodes)).name)
                await all_go_on()
            finally:
                for each in load:
                    each.cancel()
                await asyncio.wait(load)


async def _another(nodes):
    """Makes a key with the blocking client."""

    def create():
        with flo.sync.FloClient(nodes.endpoint(3), key=ROOT_KEY) as admin:
            made = admin.keys.create("other", "read", expires="1h")
            assert [each.name for each in admin.keys.list().keys] == ["other", "web"]
            assert admin.keys.audit(limit=1).records[0].who == "(secret)"
            return made

    return await asyncio.to_thread(create)
