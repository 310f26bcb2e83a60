"""The routes of Redis databases, beside a Redis client."""

import pytest
import redis

from tests.web.support import PATIENCE_S, ok, pages, refused

AT = "/v1/redis/3"


@pytest.fixture
def theirs(api):
    with redis.Redis(api.base_url.host, api.base_url.port, 3, socket_timeout=PATIENCE_S) as client:
        client.flushdb()
        yield client


def test_strings(api, theirs):
    refused(api.put(f"{AT}/strings/a/%FF?if=present"), 412)
    ok(api.put(f"{AT}/strings/a/%FF?ttl=1h&if=absent", content=b"\x00x"))
    assert theirs.get(b"a/\xff") == b"\x00x"
    found = api.get(f"{AT}/strings/a/%FF")
    assert found.content == b"\x00x"
    assert 3_000_000 < int(found.headers["flo-expires-ms"]) <= 3_600_000
    ok(api.post(f"{AT}/touch/a/%FF?ttl=0"))
    assert theirs.ttl(b"a/\xff") == -1
    ok(api.post(f"{AT}/touch/a/%FF?ttl=1d"))
    assert theirs.ttl(b"a/\xff") > 80_000
    assert [ok(api.delete(f"{AT}/keys/a/%FF"))["existed"] for _ in range(2)] == [True, False]
    for response in (api.get(f"{AT}/strings/a"), api.post(f"{AT}/touch/a?ttl=1s")):
        refused(response, 404)
    refused(api.get("/v1/redis/16/keys"), 400)


def test_sorted_sets(api, theirs):
    added = [
        {"member": "a", "score": 1},
        {"member": "b", "score": 2.5},
        {"member_base64": "/w==", "score": "inf"},
    ]
    assert ok(api.post(f"{AT}/zsets/z", json={"add": added}))["added"] == 3
    assert theirs.zrange("z", 0, -1) == [b"a", b"b", b"\xff"]
    assert ok(api.get(f"{AT}/zsets/z")) == {"count": 3, "members": added}
    assert ok(api.get(f"{AT}/zsets/z?min=(1&max=3"))["members"] == added[1:2]
    assert ok(api.get(f"{AT}/zsets/z?reverse=true&offset=2&limit=1"))["members"] == added[:1]
    assert ok(api.post(f"{AT}/zsets/z", json={"remove": [{"member": "a"}]}))["removed"] == 1
    assert theirs.zcard("z") == 2
    for score in (b"1e999", b"true", b'"1"'):
        body = b'{"add": [{"member": "a", "score": %s}]}' % score
        refused(api.post(f"{AT}/zsets/z", content=body), 400)
    refused(api.get(f"{AT}/strings/z"), 409, "wrong_type")
    refused(api.get(f"{AT}/zsets/missing"), 404)
    theirs.set("text", "x")
    refused(api.post(f"{AT}/zsets/text", json={"add": added}), 409, "wrong_type")


def test_hashes(api, theirs):
    fields = [{"field": f"f{at}", "value": ""} for at in range(9)]
    fields.append({"field_base64": "/w==", "value_base64": "/g=="})
    assert ok(api.post(f"{AT}/hashes/h", json={"set": fields}))["added"] == 10
    assert theirs.hget("h", b"\xff") == b"\xfe"
    found = [each for page in pages(api, f"{AT}/hashes/h", "fields", limit=3) for each in page]
    assert sorted(found, key=str) == sorted(fields, key=str)
    assert ok(api.get(f"{AT}/hashes/h?match=?1")) == {
        "count": 10,
        "cursor": None,
        "fields": fields[1:2],
    }
    assert ok(api.post(f"{AT}/hashes/h", json={"remove": [{"field": "f1"}]}))["removed"] == 1
    for pair in ({"field": "a"}, {"value": "a"}, {"field": "", "value": "", "value_base64": ""}):
        refused(api.post(f"{AT}/hashes/h", json={"set": [pair]}), 400)
    refused(api.get(f"{AT}/hashes/h?cursor=ff"), 400)


def test_sets(api, theirs):
    members = [{"member": "a"}, {"member": "b"}, {"member_base64": "/w=="}]
    assert ok(api.post(f"{AT}/sets/s", json={"add": members}))["added"] == 3
    found = [each for page in pages(api, f"{AT}/sets/s", "members", limit=1) for each in page]
    assert sorted(found, key=str) == members
    assert ok(api.post(f"{AT}/sets/s", json={"remove": members[:2]}))["removed"] == 2
    assert theirs.smembers("s") == {b"\xff"}


def test_lists(api, theirs):
    values = [{"value": "a"}, {"value_base64": "/w=="}]
    for end in ("append", "prepend"):
        assert ok(api.post(f"{AT}/lists/l", json={end: values}))["added"] == 2
    assert ok(api.get(f"{AT}/lists/l?offset=1&limit=2")) == {
        "count": 4,
        "elements": [{"index": 1, **values[1]}, {"index": 2, **values[0]}],
    }
    assert ok(api.post(f"{AT}/lists/l", json={"remove": values[0]}))["removed"] == 1
    assert theirs.lrange("l", 0, -1) == [b"\xff", b"a", b"\xff"]


def test_streams(api, theirs):
    fields = [{"field": "a", "value_base64": "/w=="}, {"field": "a", "value": "again"}]
    ids = [ok(api.post(f"{AT}/streams/x", json={"fields": fields}))["id"] for _ in range(3)]
    entries = [{"id": each, "fields": fields} for each in ids]
    assert list(pages(api, f"{AT}/streams/x", "entries", limit=2)) == [entries[:2], entries[2:]]
    backwards = pages(api, f"{AT}/streams/x", "entries", limit=1, reverse="true")
    assert [page[0] for page in backwards] == entries[::-1]
    refused(api.get(f"{AT}/streams/x?cursor=ff"), 400)
    theirs.xtrim("x", 0, approximate=False)
    assert ok(api.get(f"{AT}/streams/x")) == {"count": 0, "cursor": None, "entries": []}


def test_deleted_entries_are_in_no_answer(api, theirs):
    at, space = "/v1/streams/{.}x", {"namespace": "redis3"}

    def ids_in(response, field="records"):
        return [each["id"] for each in ok(response)[field]]

    ids = [theirs.xadd("x", {"n": number}).decode() for number in range(6)]
    ok(api.post(f"{at}/groups/g/read", params=space | {"consumer": "a", "count": 3}))
    theirs.xdel("x", *ids[1::2])
    assert ids_in(api.get(f"{AT}/streams/x"), "entries") == ids[::2]
    assert ids_in(api.get(f"{at}/records", params=space)) == ids[::2]
    stream = ok(api.get(at, params=space))
    assert (stream["count"], stream["last_id"], stream["groups"][0]["lag"]) == (3, ids[4], 1)
    assert ids_in(api.get(f"{at}/groups/g/pending", params=space), "pending") == ids[:3:2]
    claim = {"consumer": "a", "ids": [ids[1]]}
    assert ids_in(api.post(f"{at}/groups/g/claim", params=space, json=claim)) == []
    ok(api.post(f"{at}/groups/g/nack", params=space, json={"ids": ids[:3], "consumer": "a"}))
    assert ids_in(api.post(f"{at}/groups/g/read", params=space | {"consumer": "b"})) == ids[::2]


def test_each_type_has_its_size_and_its_route(api, theirs):
    theirs.hset("hashes", "a", 1)
    theirs.rpush("lists", 1, 2)
    theirs.sadd("sets", 1, 2, 3)
    theirs.xadd("streams", {"a": 1})
    theirs.set("text", "x")
    for route, kind, size in (
        ("hashes", "hash", 1),
        ("lists", "list", 2),
        ("sets", "set", 3),
        ("streams", "stream", 1),
    ):
        described = {"key": route, "type": kind, "ttl_ms": None, "size": size}
        assert ok(api.get(f"{AT}/keys?type={kind}"))["keys"] == [described]
        refused(api.get(f"{AT}/{route}/missing"), 404)
        refused(api.get(f"{AT}/{route}/text"), 409, "wrong_type")


def test_keys_with_their_types(api, theirs):
    theirs.mset({"user:1": "Ada", "user:2": "Alan", "other": ""})
    theirs.zadd("user:top", {"a": 1, "b": 2})
    found = [
        each for page in pages(api, f"{AT}/keys", "keys", match="u*", limit=2) for each in page
    ]
    assert [(each["key"], each["size"]) for each in found] == [
        ("user:1", 3),
        ("user:2", 4),
        ("user:top", 2),
    ]
    top = {"key": "user:top", "type": "zset", "ttl_ms": None, "size": 2}
    assert ok(api.get(f"{AT}/keys?type=zset"))["keys"] == [top]
    assert ok(api.get(f"{AT}/keys/user:top")) == top
    refused(api.get(f"{AT}/keys/missing"), 404)
    assert ok(api.get("/v1/redis")) == {"databases": [{"database": 3, "keys": 4}]}
