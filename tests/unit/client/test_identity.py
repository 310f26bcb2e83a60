"""A client keeps to one cluster when nodes of another one take over addresses."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from cluster.gate.refusals import NO_KEY
from flo import (
    ConnectionFailedError,
    FloClient,
    InvalidMagicError,
    RetryPolicy,
    UnauthorizedError,
    ValidationError,
)
from flo._rpc import identity as _identity
from flo._rpc.observer import ConnectFailed, Disconnected
from flo.wire.messages import core as wire
from flo.wire.messages.node import ClusterIdentity, ClusterIdentityRequest
from flo.wire.status import Ran, Reason, Refusal
from tests.support.waiting import until
from tests.unit.client.fake_node import FakeCluster, Garble, Hold, Park
from tests.unit.client.witness import Witness

EARLIER_RELEASE = Refusal(Reason.UNKNOWN_OP, Ran.NO, "unknown operation")
NOT_YET = ClusterIdentity("")
KEYS = [f"key-{number}" for number in range(24)]


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """A test that waits for one of these times runs into its timeout."""
    monkeypatch.setattr(_identity, "VOTE_S", 1000)
    monkeypatch.setattr(_identity, "POLL_S", 1000)
    monkeypatch.setattr(_identity, "PROVISIONAL_S", 0)


@pytest.fixture
async def clusters():
    """Starts a cluster of `count` nodes, whose first ones take the addresses of `replaced`."""
    async with AsyncExitStack() as stack:

        async def start(count, replaced=(), **options):
            cluster = await stack.enter_async_context(FakeCluster(count, **options))
            for node, former in zip(cluster.nodes, replaced, strict=False):
                await node.stop()
                await former.stop()
                await node.start(int(former.address.rpartition(":")[2]))
            return cluster

        yield start


def tells(node, action):
    node.script = lambda asked: action if isinstance(asked.body, ClusterIdentityRequest) else None


def hosts(*nodes):
    return ",".join(node.address for node in nodes)


async def write(client):
    for key in KEYS:
        await client.kv.put(key, b"x")


def has_all(cluster):
    return set(cluster.store.values) == {key.encode() for key in KEYS}


def is_untouched(cluster):
    return not cluster.store.executed and not cluster.store.results


async def write_until_refused(client, witness, node, words):
    def was_refused():
        return any(
            each.endpoint == node.address and words in each.cause
            for each in witness.of(ConnectFailed)
        )

    while not was_refused():
        await write(client)
    await write(client)


@pytest.mark.parametrize("place", [0, 1, 2])
async def test_a_new_client_follows_the_majority(clusters, caplog, place):
    ours = await clusters(3)
    other = await clusters(1, [ours.nodes[place]], partition_count=7)
    witness = Witness()
    async with FloClient(ours.endpoints, observer=witness, timeout_ms=10**7) as client:
        assert (client.health().cluster_identity, client.health().partitions) == (ours.identity, 4)
        await write_until_refused(client, witness, other.nodes[0], other.identity)
        with pytest.raises(ConnectionFailedError, match="belongs to another cluster"):
            await client.ping(other.endpoints)
    assert has_all(ours)
    assert is_untouched(other)
    (warning,) = caplog.messages
    assert warning == (
        f"the node at {other.endpoints} is not used because it belongs to another cluster:"
        " its identity"
        f" is {other.identity}, not {ours.identity}"
    )


async def test_a_tie_is_an_error_unless_a_cluster_is_named(clusters):
    ours, other = await clusters(2), await clusters(1)
    await ours.nodes[1].stop()
    given = f"{other.endpoints},{ours.endpoints}"
    with pytest.raises(ConnectionFailedError, match="different clusters") as caught:
        await FloClient(given).connect()
    assert f"{other.endpoints} has {other.identity}" in str(caught.value)
    async with FloClient(given, cluster_identity=f" {ours.identity.upper()}\n") as client:
        await write(client)
    assert has_all(ours)
    assert is_untouched(other)


async def test_the_first_node_is_asked_for_identity_and_table_in_one_round_trip(clusters):
    cluster = await clusters(1)
    (node,) = cluster.nodes
    node.script = lambda _: Hold()
    client = FloClient(cluster.endpoints)
    connecting = asyncio.create_task(client.connect())
    await node.until(lambda _: len(node.requests) == 2)
    node.release()
    await connecting
    await client.close()
    assert [type(each.body) for each in node.requests[:2]] == [
        wire.PartitionTableRequest,
        ClusterIdentityRequest,
    ]


@pytest.mark.parametrize("place", [0, 2])
async def test_a_majority_does_not_wait_for_a_frozen_node(clusters, place):
    cluster = await clusters(3)
    cluster.nodes[place].script = lambda _: Hold()
    async with FloClient(cluster.endpoints, timeout_ms=10**7) as client:
        assert client.health().cluster_identity == cluster.identity
        connected = {each.endpoint for each in client.health().nodes if each.connected}
        assert cluster.nodes[place].address not in connected


async def test_late_answers_overturn_a_choice_without_a_majority(clusters, monkeypatch, caplog):
    monkeypatch.setattr(_identity, "VOTE_S", 0.01)
    monkeypatch.setattr(_identity, "PROVISIONAL_S", 1000)
    ours, other = await clusters(2), await clusters(1)
    for node in ours.nodes:
        tells(node, Hold())
    async with FloClient(f"{other.endpoints},{ours.endpoints}") as client:
        assert client.health().cluster_identity == other.identity
        for node in ours.nodes:
            node.release()
        await until(lambda: client.health().cluster_identity == ours.identity)
        await write(client)
    assert has_all(ours)
    assert is_untouched(other)
    assert f"switches from {other.identity} to {ours.identity}" in caplog.text


@pytest.mark.parametrize("given", [1, 3], ids=["its only endpoint", "one of three"])
async def test_a_running_client_uses_no_node_of_another_cluster(clusters, given):
    ours, witness = await clusters(3), Witness()
    async with FloClient(hosts(*ours.nodes[:given]), observer=witness) as client:
        other = await clusters(1, ours.nodes[:1])
        await write_until_refused(client, witness, other.nodes[0], "another cluster")
    assert has_all(ours)
    assert is_untouched(other)


async def test_it_asks_the_addresses_that_it_has_learned_before_it_leaves_its_cluster(clusters):
    ours, witness = await clusters(2), Witness()
    ours.lead(ours.nodes[0].address)
    async with FloClient(ours.nodes[0].address, observer=witness) as client:
        assert not ours.nodes[1].connections
        other = await clusters(1, ours.nodes[:1])
        await write_until_refused(client, witness, other.nodes[0], "another cluster")
    assert is_untouched(other)


async def test_one_node_of_three_is_not_followed_when_the_cluster_is_down(clusters):
    ours = await clusters(3)
    async with FloClient(ours.endpoints) as client:
        other = await clusters(1, ours.nodes[:1])
        for node in ours.nodes[1:]:
            await node.stop()
        await until(lambda: not client.is_connected)
        with pytest.raises(ConnectionFailedError, match="belongs to another cluster"):
            await client.kv.put("key", b"x", timeout_ms=300)
    assert is_untouched(other)


async def test_a_second_connection_is_checked_too(clusters, caplog):
    """The first one has fallen silent, and its address leads to another machine."""
    ours, other = await clusters(1), await clusters(1)
    (node,) = ours.nodes
    async with FloClient(ours.endpoints) as client:
        node.lose_connections()
        tells(node, ClusterIdentity(other.identity))
        getting = asyncio.create_task(client.kv.get("key"))
        await until(lambda: "is not used" in caplog.text)
        getting.cancel()
        assert not node.of_type(wire.KvGet)


@pytest.mark.parametrize("count", [1, 3])
async def test_a_cluster_that_replaces_the_former_one_is_followed(clusters, caplog, count):
    former = await clusters(count)
    async with FloClient(former.endpoints) as client:
        await write(client)
        new = await clusters(count, former.nodes)
        # Another client has the same ids of sessions there, and has used their next numbers.
        async with FloClient(new.endpoints) as neighbour:
            await write(neighbour)
            await write(neighbour)
        new.store.values.clear()
        await write(client)
        assert client.health().cluster_identity == new.identity
    assert has_all(new)
    assert f"switches from {former.identity} to {new.identity}" in caplog.text


async def test_a_new_cluster_without_an_identity_is_followed_too(clusters, monkeypatch):
    monkeypatch.setattr(_identity, "POLL_S", 0.1)
    former = await clusters(1)
    async with FloClient(former.endpoints) as client:
        new = await clusters(1, former.nodes)
        new.identity = ""
        await write(client)
        assert client.health().cluster_identity is None
    assert has_all(new)


async def test_a_named_cluster_is_never_left(clusters):
    former = await clusters(1)
    async with FloClient(former.endpoints, cluster_identity=former.identity) as client:
        new = await clusters(1, former.nodes)
        await until(lambda: not client.is_connected)
        with pytest.raises(ConnectionFailedError, match=f"is {new.identity}, not") as caught:
            await client.kv.put("key", b"x", timeout_ms=300)
        assert caught.value.outcome == "not_applied"
    assert is_untouched(new)


async def test_a_node_that_does_not_know_its_cluster_yet_gets_only_calls_that_name_it(clusters):
    cluster, witness = await clusters(3), Witness()
    new = cluster.nodes[0]
    new.status = {"node_id": 1}
    async with FloClient(cluster.endpoints, observer=witness) as client:
        tells(new, NOT_YET)
        new.drop_connections()
        await write_until_refused(client, witness, new, "does not know")
        new.requests.clear()
        await write(client)
        assert not new.of_type(wire.KvPut)
        assert await client.cluster_status(new.address) == new.status
        assert len(new.connections) == 1
        new.script = None
        while not new.of_type(wire.KvPut):
            await write(client)
        assert len(new.connections) == 1


async def test_closing_ends_the_connection_to_such_a_node(clusters):
    cluster = await clusters(2)
    tells(cluster.nodes[1], NOT_YET)
    async with FloClient(cluster.nodes[0].address) as client:
        await client.ping(cluster.nodes[1].address)
    await cluster.nodes[1].until(lambda node: not node.connections)


async def test_the_identity_of_a_new_cluster_is_learned_without_a_new_connection(clusters):
    cluster, witness = await clusters(3), Witness()
    identity, cluster.identity = cluster.identity, ""
    async with FloClient(cluster.endpoints, observer=witness) as client:
        await write(client)
        assert client.health().cluster_identity is None
        cluster.identity = identity
        await until(lambda: client.health().cluster_identity == identity)
        await write(client)
        assert not witness.of(Disconnected)


@pytest.mark.parametrize("earlier", [1, 2, 3])
async def test_nodes_of_earlier_releases_are_used(clusters, earlier):
    cluster = await clusters(3)
    for node in cluster.nodes[:earlier]:
        tells(node, EARLIER_RELEASE)
    async with FloClient(cluster.endpoints) as client:
        while not all(node.of_type(wire.KvPut) for node in cluster.nodes):
            await write(client)
        assert [node.connections_total for node in cluster.nodes] == [1, 1, 1]
        for node in cluster.nodes:
            node.script = None
            node.drop_connections()
        while client.health().cluster_identity != cluster.identity:
            await write(client)


async def test_one_foreign_node_does_not_name_a_cluster_of_an_earlier_release(clusters):
    ours, other = await clusters(2), await clusters(1)
    for node in ours.nodes:
        tells(node, EARLIER_RELEASE)
    async with FloClient(f"{other.endpoints},{ours.endpoints}") as client:
        assert client.health().cluster_identity is None


async def test_a_named_cluster_needs_a_node_that_tells_its_identity(clusters):
    cluster = await clusters(1)
    (node,) = cluster.nodes
    tells(node, EARLIER_RELEASE)
    client = FloClient(cluster.endpoints, cluster_identity=cluster.identity)
    with pytest.raises(ConnectionFailedError, match="release does not report a cluster identity"):
        await client.connect()
    await node.until(lambda _: not node.connections)
    node.requests.clear()
    tells(node, NOT_YET)
    connecting = asyncio.create_task(client.connect())
    await node.until(lambda _: len(node.requests) > 1)
    node.script = None
    await connecting
    await client.close()


async def test_a_node_that_never_answers_the_question_is_given_up(clusters):
    cluster = await clusters(1)
    tells(cluster.nodes[0], Park())
    with pytest.raises(ConnectionFailedError):
        await FloClient(
            cluster.endpoints, cluster_identity=cluster.identity, timeout_ms=50
        ).connect()
    await cluster.nodes[0].until(lambda node: not node.connections)


async def test_a_client_without_a_key_is_told_that_it_needs_one(clusters):
    cluster = await clusters(3)
    async with FloClient(cluster.endpoints) as client:
        for node in cluster.nodes:
            node.script = lambda _: NO_KEY
            node.drop_connections()
        with pytest.raises(UnauthorizedError, match="needs an API key"):
            await client.kv.get("key")
    with pytest.raises(UnauthorizedError, match="needs an API key"):
        await FloClient(cluster.endpoints).connect()


async def test_a_plain_client_at_a_tls_port_gets_the_error_of_the_protocol(clusters):
    cluster = await clusters(1)
    cluster.nodes[0].script = lambda _: Garble(b"\x15\x03\x03\x00\x02\x02\x46")
    with pytest.raises(InvalidMagicError, match="speaks TLS"):
        await FloClient(cluster.endpoints, retry=RetryPolicy(max_attempts=1)).connect()


@pytest.mark.parametrize("identity", ["", "prod", "a" * 31, "g" * 32, b"a" * 32, 7])
def test_what_is_no_identity_is_refused_at_once(identity):
    with pytest.raises(ValidationError, match="32 hexadecimal digits"):
        FloClient("localhost:9000", cluster_identity=identity)
