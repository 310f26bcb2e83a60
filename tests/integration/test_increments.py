"""`incr` of decimal text, and with a time to live, by each way to write."""

import pytest

from flo import BadRequestError, sync


@pytest.fixture
def kv(flo_cluster, flo_namespace):
    with sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        yield client.kv


def direct(kv, key, **keywords):
    kv.incr(key, 5, **keywords)


def interactive(kv, key, **keywords):
    with kv.transaction(key) as txn:
        txn.incr(key, 5, **keywords)
        own = txn.get(key)
    assert own.value == kv.get(key).value


def serializable(kv, key, **keywords):
    own = kv.transact(key, lambda txn: txn.incr(key, 5, **keywords) or txn.get(key))
    assert (own.value, own.counter) == (kv.get(key).value, kv.get(key).counter)


def posted(kv, key, **keywords):
    kv.transact(key, lambda txn: txn.outbox.kv.incr(key, 5, **keywords))


@pytest.mark.parametrize("add", [direct, interactive, serializable, posted])
def test_integers_count_and_only_a_new_counter_gets_the_ttl(kv, add):
    for start in (0, -7, 12345678, 2**63 - 6):
        kv.put("n", start)
        add(kv, "n", ttl="1m")
        assert kv.counter("n") == kv.get("n").json() == start + 5
    assert not kv.ttl("n")
    add(kv, "new", ttl="1m")
    add(kv, "new", ttl="1h")
    assert kv.counter("new") == 10
    assert 0 < kv.ttl("new") <= 60_000


@pytest.mark.parametrize("add", [direct, interactive, serializable])
def test_other_text_and_overflows_are_refused(kv, add):
    for value in ("", "007", "1.0", "1_0", " 1", "-0", "abcdefgh", "9" * 5000, str(2**63 - 5)):
        kv.put("n", value)
        with pytest.raises(BadRequestError):
            add(kv, "n")
        assert kv.get("n").text() == value
