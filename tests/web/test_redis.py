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
