"""KV buckets, through the SDK and as JavaScript's client calls them."""

import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor

import pytest
from ironflow import PreconditionFailedError

from cluster.engine.ironflow.kv import sweep as kv_sweep
from cluster.engine.ironflow.kv.store import VALUE_BYTES_MAX
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from flo import FloError, StreamID, StreamTrimOptions
from flo.functions._sourcing.wildcards import WildcardPattern
from flo.functions._store import system_keys as _system
from tests.ironflow.conftest import BoundClient
from tests.ironflow.stores_kit import BUCKETS, exported, refused, value_of, with_flo
from tests.support.waiting import until_sync


def put(client, key, value, **conditions):
    return client.kv_update_buckets_keys("b", key, value, **conditions)["revision"]


def keys(client, pattern=None):
    return client.kv_list_buckets_keys("b", filter=pattern)["keys"]


def history(http, key):
    entries = http.get(f"{BUCKETS}/b/keys/{key}?history=true").json()["entries"]
    return [value_of(each) if each["operation"] == "put" else None for each in entries]


def test_buckets_are_created_listed_and_counted(client):
    settings = {"name": "b", "description": "é", "ttl_seconds": 3600, "history": 3}
    made = client.kv_buckets(settings)
    assert made == {**settings, "values": 0, "bytes": 0, "created_at": made["created_at"]}
    with refused(409, "exists already"):
        client.kv_buckets({"name": "b"})
    others = ["a", "b-1", "b_", "bb", "z"]
    assert {client.kv_buckets({"name": name})["history"] for name in others} == {1}
    put(client, "one", 123)
    put(client, "two", 1)
    client.kv_delete_buckets_keys("b", "two")

    info = client.kv_get_buckets("b")
    assert info == {**made, "values": 1, "bytes": len("one123two1")}
    listed = client.kv_list_buckets()
    assert [each["name"] for each in listed["buckets"]] == sorted([*others, "b"])
    assert (listed["count"], listed["buckets"][1]) == (6, info)


def test_a_key_has_its_bytes_and_revisions_rise_over_the_bucket(client, http):
    client.kv_buckets({"name": "b"})
    revisions = [put(client, key, {"of": key}) for key in ("x", "é y", "x")]
    assert revisions == sorted(set(revisions))
    entry = client.kv_get_buckets_keys("b", "é y")
    assert (entry["key"], entry["revision"], entry["operation"]) == ("é y", revisions[1], "put")
    assert value_of(entry) == {"of": "é y"}

    # JavaScript encodes no key, and sends text as it is.
    for raw in (b"\x00\xff\n", b""):
        assert http.put(f"{BUCKETS}/b/keys/user:1/keys/a", content=raw).status_code == 200
        assert b64decode(client.kv_get_buckets_keys("b", "user:1/keys/a")["value"]) == raw
    with refused(404, "key not found"):
        client.kv_get_buckets_keys("b", "user")
    with refused(404, "bucket not found"):
        client.kv_update_buckets_keys("other", "x", 1)


@pytest.mark.parametrize("settings", [{}, {"history": 2, "max_bytes": 1000}])
def test_a_write_whose_condition_fails_gets_412(client, settings):
    client.kv_buckets({"name": "b", **settings})
    with refused(412, "does not exist"):
        put(client, "k", 0, if_match="*")
    first = put(client, "k", 1, if_none_match="*")
    with refused(412, "exists already"):
        put(client, "k", 2, if_none_match="*")
    second = put(client, "k", 3, if_match=str(first))
    with refused(412, f"has revision {second}"):
        put(client, "k", 4, if_match=str(first))
    assert value_of(client.kv_get_buckets_keys("b", "k")) == 3

    for _ in range(2):
        client.kv_delete_buckets_keys("b", "k")
    with refused(404):
        client.kv_get_buckets_keys("b", "k")
    with refused(412):
        put(client, "k", 5, if_match=str(second))
    assert put(client, "k", 6, if_none_match="*") > second


def test_one_writer_wins_a_revision(client):
    client.kv_buckets({"name": "b"})
    revision = str(put(client, "k", -1))

    def swap(number):
        try:
            return put(client, "k", number, if_match=revision), number
        except PreconditionFailedError:
            return None

    with ThreadPoolExecutor(6) as pool:
        (winner,) = filter(None, pool.map(swap, range(6)))
    entry = client.kv_get_buckets_keys("b", "k")
    assert (entry["revision"], value_of(entry)) == winner


def test_a_delete_keeps_the_history_and_a_purge_does_not(client, http):
    client.kv_buckets({"name": "b", "history": 3})
    put(client, "k1", "neighbour")
    for number in range(4):
        put(client, "k", number)
    assert history(http, "k") == [1, 2, 3]
    client.kv_delete_buckets_keys("b", "k")
    assert (history(http, "k"), keys(client)) == ([2, 3, None], ["k1"])

    client.kv_delete_buckets_keys("b", "k", purge=True)
    assert (history(http, "k"), history(http, "k1")) == ([], ["neighbour"])
    assert client.kv_get_buckets("b")["bytes"] == len('k1"neighbour"')


def test_keys_are_listed_by_both_kinds_of_wildcards(client):
    client.kv_buckets({"name": "b"})
    names = ["other.a", "user", "user-1", "user-2.x", "user.a", "user.a.b"]
    for name in reversed(names):
        put(client, name, 1)
    assert keys(client) == names
    assert keys(client, "user.*") == ["user.a"]
    assert keys(client, "user-*") == ["user-1", "user-2.x"]


@pytest.mark.parametrize(
    ("pattern", "fitting"),
    [
        (">", "a a.b a.b.c ab a-b.c x.b"),
        ("*", "a ab"),
        ("a", "a"),
        ("a.>", "a.b a.b.c"),
        ("*.b", "a.b x.b"),
        ("a.*.c", "a.b.c"),
        ("a*", "a a.b a.b.c ab a-b.c"),
        ("a-*.>", "a-b.c"),
    ],
)
def test_patterns(pattern, fitting):
    found = list(filter(WildcardPattern(pattern).fits, ["a", "a.b", "a.b.c", "ab", "a-b.c", "x.b"]))
    assert found == fitting.split()
    assert all(name.startswith(WildcardPattern(pattern).prefix) for name in found)


def test_a_key_expires_after_its_last_write_and_frees_its_bytes(client, http):
    client.kv_buckets({"name": "b", "ttl_seconds": 1, "max_bytes": 10})
    put(client, "k", 123456789)
    time.sleep(0.3)
    written = time.monotonic()
    put(client, "k", 123456789)
    until_sync(lambda: http.get(f"{BUCKETS}/b/keys/k").status_code == 404)
    assert time.monotonic() - written > 0.9
    assert (keys(client), client.kv_get_buckets("b")["bytes"]) == ([], 0)
    until_sync(lambda: http.put(f"{BUCKETS}/b/keys/n", content=b"123456789").status_code == 200)


def test_a_bucket_enforces_its_size_limits(client):
    client.kv_buckets({"name": "b", "max_value_size": 4, "max_bytes": 10})
    with refused(413, "5 bytes: at most 4"):
        put(client, "a", 12345)
    put(client, "a", 1234)
    put(client, "b", 1234)
    with refused(413, "10 of at most 10 bytes"):
        put(client, "c", 1)
    put(client, "a", 12)
    put(client, "c", 1)
    client.kv_delete_buckets_keys("b", "b")
    put(client, "d", 1234)
    assert (keys(client), client.kv_get_buckets("b")["bytes"]) == (["a", "c", "d"], 10)


def test_the_largest_key_and_value_fit(client, http):
    bucket = client.kv_buckets({"name": "b" * 128, "history": 64, "max_bytes": 1 << 30})["name"]
    path, value = f"{BUCKETS}/{bucket}/keys/{'é' * 256}", b"x" * VALUE_BYTES_MAX
    assert http.put(path, content=value).status_code == 200
    assert b64decode(http.get(path).json()["value"]) == value
    assert http.put(path, content=value + b"x").status_code == 413
    assert http.put(path + "x", content=b"1").status_code == 400


def rows_of_lives(endpoint, env):
    return [each for each in exported(endpoint, env) if each.get("name", "").startswith("in/")]


def test_a_deleted_bucket_is_gone_at_once_and_a_later_sweep_ends_a_broken_one(
    client, endpoint, env, monkeypatch
):
    monkeypatch.setattr(SharedReadsAndLocks, "is_due", lambda *_: False)
    client.kv_buckets({"name": "b"})
    last = [put(client, f"old{number}", number) for number in range(6)][-1]
    commit, pieces = _system.commit, []

    async def stopping(gateway, slot, expected, writes, *posts):
        if gateway.namespace == env.encode() and any(b"in/" in each.key for each in writes):
            pieces.append(len(writes))
            if len(pieces) > 1:
                raise FloError("the engine has stopped")
        return await commit(gateway, slot, expected, writes, *posts)

    monkeypatch.setattr(kv_sweep, "ROWS_MAX", 5)
    with monkeypatch.context() as patch:
        patch.setattr(_system, "commit", stopping)
        client.kv_delete_buckets("b")
        until_sync(lambda: len(pieces) > 1)
    assert set(pieces) == {5}
    assert len(rows_of_lives(endpoint, env)) == 7
    assert client.kv_list_buckets()["buckets"] == []
    with refused(404, "bucket not found"):
        client.kv_get_buckets_keys("b", "old5")

    assert client.kv_buckets({"name": "b"})["values"] == 0
    assert put(client, "old5", "new", if_none_match="*") > last
    with monkeypatch.context() as patch:
        patch.setattr(SharedReadsAndLocks, "is_due", lambda *_: True)  # As in a new engine.
        assert keys(client) == ["old5"]
    until_sync(lambda: len(rows_of_lives(endpoint, env)) == 2)
    assert value_of(client.kv_get_buckets_keys("b", "old5")) == "new"


def test_nothing_stays_of_a_deleted_bucket_once_its_feed_has_aged(client, endpoint, env):
    client.kv_buckets({"name": "b"})
    put(client, "k", 1)
    client.kv_delete_buckets("b")
    everything = StreamTrimOptions(before=StreamID(1 << 60, 0))
    with_flo(endpoint, env, lambda flo: flo.stream.trim("@bucket/b", everything))
    client.kv_delete_buckets("b")
    until_sync(lambda: all(each.get("expires_at_ms") for each in exported(endpoint, env)))


def test_command_dedup(client):
    dedup = client.command_dedup("commands")
    assert dedup.try_claim("order/1", {"status": "claimed"}) is None
    assert dedup.try_claim("order/1", {"status": "second"}) == {"status": "claimed"}
    dedup.release("order/1")
    assert client.command_dedup("commands").try_claim("order/1", {}) is None
    dedup.finalize("order/1", {"status": "done"})
    assert dedup.try_claim("order/1", {}) == {"status": "done"}
    client.kv_delete_buckets("commands")
    assert dedup.try_claim("order/1", {}) is None


def test_environments_have_their_own_buckets(client, url, env):
    other = BoundClient(url, env + "-other")
    client.kv_buckets({"name": "b"})
    put(client, "k", 1)
    assert other.kv_list_buckets()["buckets"] == []
    other.kv_buckets({"name": "b"})
    assert keys(other) == []
    other.kv_delete_buckets("b")
    assert keys(client) == ["k"]


def test_bad_input_is_named(client, http):
    client.kv_buckets({"name": "b"})
    key = f"{BUCKETS}/b/keys/k"
    for text, answer in [
        ("bucket name", http.post(BUCKETS, json={})),
        ("bucket name", http.post(BUCKETS, json={"name": "a.dlq"})),
        ("JSON object", http.post(BUCKETS, json=[])),
        ("invalid history 65", http.post(BUCKETS, json={"name": "c", "history": 65})),
        ("invalid ttl_seconds -5", http.post(BUCKETS, json={"name": "c", "ttl_seconds": -5})),
        ("whole number", http.post(BUCKETS, json={"name": "c", "max_bytes": "1"})),
        ("description", http.post(BUCKETS, json={"name": "c", "description": "x" * 5000})),
        ("printable", http.put(key + "%00")),
        ("expected a revision", http.put(key, headers={"If-Match": "latest"})),
        ("must be *", http.put(key, headers={"If-None-Match": "7"})),
        ("true or false", http.delete(key + "?purge=maybe")),
        ("only be last", http.get(f"{BUCKETS}/b/keys?filter=>.a")),
    ]:
        assert (answer.status_code, text in answer.json()["message"]) == (400, True), answer.text


def test_an_environment_at_its_limit_refuses_new_data(client, http, endpoint, env):
    client.kv_buckets({"name": "b"})
    put(client, "k", 1)
    client.kv_buckets({"name": "unused"})
    with_flo(endpoint, env, lambda flo: flo.namespaces.set_limit(env, max_bytes=1))
    until_sync(lambda: http.put(f"{BUCKETS}/b/keys/k", json=2).status_code == 429)
    entity = {"entity_id": "e", "entity_type": "cart", "event_name": "filled", "data": {}}
    for method, body in (
        ("IronflowService/Emit", {"event": "e", "data": {}}),
        ("EntityStreamService/AppendEvent", entity),
        ("PubSubService/Publish", {"topic": "t", "data": {}}),
    ):
        answer = http.post(f"/ironflow.v1.{method}", json=body).json()
        assert (answer["code"], "max_bytes=1" in answer["message"]) == ("resource_exhausted", True)
    client.kv_delete_buckets_keys("b", "k")
    assert http.delete(f"{BUCKETS}/b").is_success
    assert http.delete(f"{BUCKETS}/unused").is_success
