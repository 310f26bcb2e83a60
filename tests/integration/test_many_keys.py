"""`put_many`, `items` and `keys`, on both clients."""

import pytest

from flo import FloClient, PutManyError, ValidationError, sync


@pytest.fixture
def kv(flo_cluster, flo_namespace):
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        yield client.kv


async def test_pages_and_batches_are_hidden(flo_cluster, flo_namespace):
    prices = {f"price:{n:04}": n for n in range(1100)}
    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        kv = client.kv
        assert await kv.put_many(prices | {"other": 1}, ttl="1h") == 1101
        assert {each.key: each.into(int) async for each in kv.items("price:")} == prices
        assert [key async for key in kv.keys(start="price:0001")] == list(prices)[1:]
        assert await kv.ttl("other") > 3_000_000


def test_items_may_come_from_the_blocking_client_and_the_last_value_wins(kv):
    kv.put_many([("a:1", 1), (b"a:1", 2), ("a:1", 3)])
    kv.incr("a:2", 5)
    kv.put_many((f"b{each.key}", each.json() + 1) for each in kv.items("a:"))
    assert [(key, kv.get(key).text()) for key in kv.keys("b")] == [("ba:1", "4"), ("ba:2", "6")]


@pytest.mark.parametrize("bad", [1j, bytes(2 << 20)], ids=["by the client", "by the node"])
def test_an_error_tells_the_outcome_of_each_item(kv, bad):
    numbers = iter(range(10**9))
    with pytest.raises(PutManyError, match="'k7'") as caught:
        kv.put_many((f"k{n}", bad if n == 7 else n) for n in numbers)
    error = caught.value
    assert {key: each.outcome for key, each in error.errors.items()} == {"k7": "not_applied"}
    assert set(kv.keys()) == {f"k{n}" for n in range(error.attempted)} - {"k7"}
    assert next(numbers) <= 513


@pytest.mark.parametrize("items", [7, ["ab"], {1: 2}])
def test_what_are_no_pairs_is_refused(kv, items):
    with pytest.raises(ValidationError, match="expected a dict, or"):
        kv.put_many(items)
