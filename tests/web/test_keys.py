"""The routes of keys."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from flo import PutOptions, ScanOptions
from tests.support.waiting import until_sync
from tests.web.support import events, ok, pages, refused, waiting

EVENTS = {"Accept": "text/event-stream"}


def test_a_value_is_stored_read_and_deleted(api, sdk):
    stored = api.put("/v1/kv/a", content=b"\x00\xff", headers={"Content-Type": "text/html"})
    version = ok(stored)["version"]
    found = api.get("/v1/kv/a")
    assert (found.content, found.headers["etag"]) == (b"\x00\xff", f'"{version}"')
    assert found.headers["content-type"] == "application/octet-stream"
    assert stored.headers["etag"] == found.headers["etag"]
    assert sdk.kv.get("a").value == b"\x00\xff"
    until_sync(lambda: api.get("/v1/kv/a?stale=true").content == b"\x00\xff")
    refused(api.get("/v1/kv/a?namespace=other"), 404, "not_found")
    assert [ok(api.delete("/v1/kv/a"))["existed"] for _ in range(2)] == [True, False]
    refused(api.get("/v1/kv/a"), 404, "not_found")


@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("a/b//c/", b"a/b//c/"),
        ("a%2Fb", b"a/b"),
        ("%FF%0D%0A", b"\xff\r\n"),
        ("a+b%20%3F%25", b"a+b ?%"),
        ("%C3%A4", "ä".encode()),
    ],
)
def test_any_name_can_be_written(api, sdk, path, key):
    ok(api.put(f"/v1/kv/{path}", content=b"x"))
    assert sdk.kv.exists(key)
    (listed,) = ok(api.get("/v1/kv"))["keys"]
    assert listed.encode(errors="surrogateescape") == key


def test_time_to_live(api):
    ok(api.put("/v1/kv/a?ttl=1h30m", content=b"x"))
    for found in (api.get("/v1/kv/a?expires=true"), api.head("/v1/kv/a")):
        assert 5_000_000 < int(found.headers["flo-expires-ms"]) <= 5_400_000
    assert ok(api.post("/v1/touch/a?ttl=2d")) == {"ttl_ms": 172_800_000}
    assert int(api.head("/v1/kv/a").headers["flo-expires-ms"]) > 5_400_000
    refused(api.post("/v1/touch/a?ttl=0", headers={"If-Match": '"999999"'}), 412)
    assert ok(api.post("/v1/touch/a?ttl=0")) == {"ttl_ms": None}
    assert "flo-expires-ms" not in api.head("/v1/kv/a").headers
    refused(api.post("/v1/touch/b?ttl=1s"), 404)
    assert "ttl is missing" in refused(api.post("/v1/touch/a"), 400)
    assert "with its unit" in refused(api.put("/v1/kv/a?ttl=30"), 400)


def test_conditional_writes(api):
    for url, headers in (("?if=present", {}), ("", {"If-Match": "*"}), ("", {"If-Match": '"1"'})):
        refused(api.put(f"/v1/kv/a{url}", headers=headers), 412)
    refused(api.delete("/v1/kv/a", headers={"If-Match": "*"}), 412)
    first = api.put("/v1/kv/a", content=b"1", headers={"If-None-Match": "*"}).headers["etag"]
    refused(api.put("/v1/kv/a", headers={"If-None-Match": "*"}), 412)
    refused(api.put("/v1/kv/a?if=absent"), 412)
    second = api.put("/v1/kv/a", content=b"2", headers={"If-Match": first})
    detail = refused(api.put("/v1/kv/a", headers={"If-Match": first}), 412, "cas_mismatch")
    assert f"the version is {ok(second)['version']}" in detail
    refused(api.delete("/v1/kv/a", headers={"If-Match": first}), 412)
    assert ok(api.delete("/v1/kv/a", headers={"If-Match": second.headers["etag"]}))["existed"]


@pytest.mark.parametrize(
    "headers",
    [
        [("If-Match", "7")],
        [("If-Match", '"0"')],
        [("If-Match", 'W/"7"')],
        [("If-Match", '"7"'), ("If-Match", "*")],
        [("If-None-Match", '"7"')],
        [("If-None-Match", "*"), ("If-Match", "*")],
    ],
)
def test_a_condition_that_is_not_understood_writes_nothing(api, sdk, headers):
    refused(api.put("/v1/kv/a", headers=headers), 400)
    refused(api.post("/v1/incr/a", headers=headers), 400)
    assert not sdk.kv.exists("a")


def test_conditional_reads(api):
    tag = api.put("/v1/kv/a", content=b"1").headers["etag"]
    for known in (tag, f'"999999", W/{tag}', "*"):
        same = api.get("/v1/kv/a", headers={"If-None-Match": known})
        assert (same.status_code, same.headers["etag"], same.content) == (304, tag, b"")
    assert api.get("/v1/kv/a?wait=20ms", headers={"If-None-Match": tag}).status_code == 304
    assert api.get("/v1/kv/a?wait=5m", headers={"If-None-Match": '"999999"'}).content == b"1"
    assert api.get("/v1/kv/a", headers={"If-Match": tag}).content == b"1"
    refused(api.get("/v1/kv/a", headers={"If-Match": f"W/{tag}"}), 412)


def test_a_read_waits_for_a_key_its_change_and_its_end(api, sdk):
    def waited(change, headers):
        until_sync(lambda: not waiting(api))
        with ThreadPoolExecutor() as threads:
            answer = threads.submit(api.get, "/v1/kv/a?wait=5m", headers=headers)
            until_sync(lambda: waiting(api))
            change()
            return answer.result()

    first = waited(lambda: sdk.kv.put("a", b"1"), {})
    second = waited(lambda: sdk.kv.put("a", b"2"), {"If-None-Match": first.headers["etag"]})
    assert (first.content, second.content) == (b"1", b"2")
    refused(waited(lambda: sdk.kv.delete("a"), {"If-None-Match": second.headers["etag"]}), 404)
    refused(api.get("/v1/kv/a?wait=1ms"), 404)
    assert "0ms to 5m" in refused(api.get("/v1/kv/a?wait=301s"), 400, "out_of_range")
    refused(api.get("/v1/kv/a?wait=1s&stale=true"), 400)


def test_the_changes_of_a_key_as_events(api, sdk):
    with api.stream("GET", "/v1/kv/a", headers=EVENTS) as response:
        told = events(response.iter_raw())
        first = sdk.kv.put("a", b"one\ntwo").version
        assert next(told) == (str(first), "message", "one\ntwo")
        sdk.kv.delete("a")
        assert next(told)[1:] == ("deleted", "")
        counted = sdk.kv.incr("a").version
        assert next(told) == (str(counted), "counter", "1")
    for known in ({}, {"Last-Event-ID": str(first)}):
        with api.stream("GET", "/v1/kv/a", headers=EVENTS | known) as response:
            assert next(events(response.iter_raw())) == (str(counted), "counter", "1")
    with api.stream(
        "GET", "/v1/kv/a", headers=EVENTS | {"Last-Event-ID": str(counted)}
    ) as response:
        sdk.kv.put("a", b"\xff")
        assert next(events(response.iter_raw()))[1:] == ("base64", "/w==")
    refused(api.get("/v1/kv/a", headers=EVENTS | {"Last-Event-ID": "x"}), 400)


def test_keys_are_listed_in_pages(api, sdk):
    for key in ("user:1", "user:2", "user:3", "other"):
        sdk.kv.put(key, key)
    found = list(pages(api, "/v1/kv", "keys", prefix="user:", limit=2))
    assert found == [["user:1", "user:2"], ["user:3"]]
    (entry,) = ok(api.get("/v1/kv?prefix=o&values=true"))["entries"]
    assert (entry["key"], entry["value"]) == ("other", "other")
    refused(api.get("/v1/kv?cursor=00"), 400)
    refused(api.get(f"/v1/kv?cursor={'6b' * 4200}"), 400)


def test_a_page_with_large_values_is_shorter(api, sdk):
    keys = [f"k{number}" for number in range(7)]
    for key in keys:
        sdk.kv.put(key, b"x" * 300_000)
    found = list(pages(api, "/v1/kv", "entries", values=True))
    assert len(found) > 1
    assert [each["key"] for page in found for each in page] == keys


def test_a_listing_begins_at_a_key(api, sdk):
    for key in ("user:1", "user:2", "user:3", "user:4"):
        sdk.kv.put(key, key)
    found = list(pages(api, "/v1/kv", "keys", prefix="user:", start="user:2", limit=2))
    assert found == [["user:2", "user:3"], ["user:4"]]


def test_a_scan_with_values_gives_what_mget_gives(sdk):
    sdk.kv.put("a", "one")
    sdk.kv.incr("b")
    sdk.kv.put("c", b"")
    page = sdk.kv.scan("", ScanOptions(values=True))
    assert page.entries == sdk.kv.mget(["a", "b", "c"])
    assert [each.counter for each in page.entries] == [None, 1, None]
    assert sdk.kv.scan().entries == []


def test_only_the_client_splits_an_mget_that_is_too_large(api, sdk):
    sdk.kv.put("large", bytes(1 << 20))
    keys = ["large"] * 9 + [f"{number:04000}" for number in range(600)]
    found = sdk.kv.mget(keys)
    assert [each.key for each in found] == keys
    assert [len(each.value) for each in found] == [1 << 20] * 9 + [0] * 600
    refused(api.post("/v1/mget", json={"keys": keys[:9]}), 413)


def test_only_a_new_counter_gets_the_ttl(api, sdk):
    sdk.kv.put("old", 5)
    assert ok(api.post("/v1/incr/old?ttl=1m"))["value"] == 6
    ok(api.post("/v1/incr/a?ttl=1m"))
    ok(api.post("/v1/transactions", json={"operations": [{"incr": {"key": "b", "ttl": "1m"}}]}))
    assert [bool(sdk.kv.ttl(key)) for key in ("old", "a", "b")] == [False, True, True]


def test_mget_counters_and_history(api, sdk):
    version = sdk.kv.put("bytes", b"\xff").version
    assert ok(api.post("/v1/incr/n"))["value"] == 1
    assert ok(api.post("/v1/incr/n?by=-5"))["value"] == -4
    assert api.get("/v1/kv/n").headers["flo-counter"] == "-4"
    refused(api.post("/v1/incr/bytes"), 409, "wrong_type")
    binary, missing, counter = ok(api.post("/v1/mget", json={"keys": ["bytes", "no", "n"]}))[
        "entries"
    ]
    assert binary == {"key": "bytes", "found": True, "value_base64": "/w==", "version": version}
    assert (missing, counter["counter"]) == ({"key": "no", "found": False}, -4)
    assert [each["counter"] for each in ok(api.get("/v1/history/n"))["entries"]] == [-4, 1]
    assert len(ok(api.get("/v1/history/n?limit=1"))["entries"]) == 1


def test_parts_of_documents(api):
    ok(api.put("/v1/json/d", content=b'\xef\xbb\xbf{"price": 1.10,\r\n"tags": []}\r\n'))
    stored = api.put("/v1/json/d?path=$.tags[0]", json="new")
    found = api.get("/v1/json/d?path=$.price")
    assert (found.text, found.headers["etag"]) == ("1.10", stored.headers["etag"])
    assert ok(api.delete("/v1/json/d?path=$.price"))["version"] > ok(stored)["version"]
    assert ok(api.get("/v1/json/d")) == {"tags": ["new"]}
    refused(api.get("/v1/json/d?path=$.price"), 404)
    refused(api.get("/v1/json/d?path=price"), 400)
    refused(api.put("/v1/json/d", content=b"{"), 400)
    assert ok(api.delete("/v1/json/d")) == {"version": None}
    ok(api.put("/v1/kv/d", content=b"plain"))
    refused(api.get("/v1/json/d"), 409, "wrong_type")


def test_a_transaction_changes_all_or_nothing(api, sdk):
    old = sdk.kv.put("{o}old", b"x", PutOptions(ttl_ms="1h")).version

    def commit(version):
        operations = [
            {"put": {"key": "{o}new", "value_base64": "/w==", "ttl": "1h", "if_version": 0}},
            {"incr": {"key": "{o}count", "by": 2}},
            {"delete": {"key": "{o}old", "if_version": version}},
        ]
        return api.post("/v1/transactions", json={"operations": operations})

    refused(commit(old + 1), 412, "cas_mismatch")
    assert sdk.kv.scan().names == ["{o}old"]
    assert ok(commit(old)) == {"operations": 3, "version": sdk.kv.get("{o}new").version}
    assert sdk.kv.scan().names == ["{o}count", "{o}new"]
    assert (sdk.kv.get("{o}new").value, sdk.kv.counter("{o}count")) == (b"\xff", 2)
    assert sdk.kv.ttl("{o}new") > 3_000_000


def test_a_transaction_commits_only_while_its_reads_hold(api, sdk):
    version = sdk.kv.put("{o}read", b"x").version

    def commit(*reads):
        body = {
            "operations": [{"incr": {"key": "{o}count"}}],
            "reads": [{"key": key, "version": version} for key, version in reads],
        }
        return api.post("/v1/transactions", json=body)

    ok(commit(("{o}read", version), ("{o}missing", 0)))
    ok(commit())
    refused(commit(("{o}read", 0)), 412, "cas_mismatch")
    sdk.kv.put("{o}read", b"x")
    refused(commit(("{o}missing", 0), ("{o}read", version)), 412, "cas_mismatch")
    refused(commit(*[(f"k{number}", 0) for number in range(50)]), 400, "wrong_routing_key")
    refused(commit(*[("{o}missing", 0)] * 257), 400)
    assert sdk.kv.counter("{o}count") == 2


def test_a_transaction_stays_in_one_partition(api, sdk):
    operations = [{"put": {"key": f"k{number}", "value": ""}} for number in range(50)]
    refused(api.post("/v1/transactions", json={"operations": operations}), 400, "wrong_routing_key")
    assert sdk.kv.scan().names == []


def test_names_and_values_beyond_the_limits(api):
    refused(api.put("/v1/kv/"), 400)
    refused(api.put("/v1/kv/a%00"), 400)
    refused(api.put(f"/v1/kv/{'k' * 4090}"), 400)
    refused(api.put(f"/v1/kv/a?namespace={'n' * 64}"), 400)
    refused(api.put("/v1/kv/_sys:a"), 403, "reserved_key")
    ok(api.put("/v1/kv/a", content=bytes(1 << 20)))
    api.event_hooks["response"] = []  # The node's server may answer this one itself.
    refused(api.put("/v1/kv/a", content=bytes((1 << 20) + 1)), 413)
