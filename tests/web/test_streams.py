"""The routes of streams and their groups."""

import json
from base64 import b64decode
from itertools import islice

from flo import StreamCreateOptions, StreamGroupCreateOptions
from tests.support.waiting import until_sync
from tests.web.support import events, ok, pages, refused

AT = "/v1/streams/s"
GROUP = f"{AT}/groups/g"
LINES = {"Content-Type": "application/x-ndjson; charset=utf-8"}


def appended(sdk, *payloads):
    return [str(each) for each in sdk.stream.append_batch("s", payloads)]


def ids_of(response, field="records"):
    return [each["id"] for each in ok(response)[field]]


def test_records_are_appended_and_read(api, sdk):
    headers = [(b"Flo-Header-Type", "größe".encode()), (b"Other", b"x")]
    first = ok(api.post(f"{AT}/records", content=b"a\nb", headers=headers))["id"]
    second, third = appended(sdk, b"\xff", b"c")
    page = ok(api.get(f"{AT}/records?limit=1"))
    assert page["records"] == [
        {"id": first, "payload": "a\nb", "headers": {"type": "größe"}, "partition": 0}
    ]
    assert ids_of(api.get(f"{AT}/records?from={page['next']}")) == [second, third]
    assert ids_of(api.get(f"{AT}/records?to={second}")) == [first, second]
    assert ok(api.get(f"{AT}/records?tail=true&wait=1ms")) == {"records": [], "next": None}
    refused(api.get(f"{AT}/records?tail=true&from=0"), 400)
    refused(api.post(f"{AT}/records", headers=[(b"Flo-Header-Type", b"\xff")]), 400)


def test_each_line_is_a_record(api, sdk):
    body = b'\xef\xbb\xbf{"n": 1}\r\n\r\n {"n": 2}\n{"n": 3}'
    ids = ok(api.post(f"{AT}/records", content=body, headers=LINES))["ids"]
    for wrong in (b"\r\n", b"1\n" * 1001):
        refused(api.post(f"{AT}/records", content=wrong, headers=LINES), 400)
    long_header = LINES | {"Flo-Header-A": "a" * 20_000}
    refused(api.post(f"{AT}/records", content=b"1\n" * 1000, headers=long_header), 413)
    found = [(str(each.id), each.payload) for each in sdk.stream.read("s").records]
    assert found == list(zip(ids, [b'{"n": 1}', b' {"n": 2}', b'{"n": 3}'], strict=True))


def test_the_key_chooses_the_partition(api, sdk):
    sdk.stream.create("s", StreamCreateOptions(partitions=4))
    assert ok(api.get(AT))["partitions"] == 4
    for key in [*"abcdefgh"] * 2:
        ok(api.post(f"{AT}/records?key={key}", content=key))
    places = {(each.payload, each.partition) for each in sdk.stream.read("s").records}
    assert len(places) == 8
    assert len({partition for _, partition in places}) > 1
    last = ok(api.post(f"{AT}/records?partition=3"))["id"]
    assert ids_of(api.get(f"{AT}/records?partition=3&from={last}")) == [last]
    assert ids_of(api.get(f"{AT}/records?partition=2&from={last}")) == []


def test_a_stream_is_described_trimmed_and_deleted(api, sdk):
    first, last = appended(sdk, b"one", b"two")
    sdk.stream.append("s2", b"")
    sdk.stream.group_join("s", "g", "a")
    found = ok(api.get(AT))
    assert (found["count"], found["first_id"], found["last_id"]) == (2, first, last)
    assert [(each["group"], each["lag"]) for each in found["groups"]] == [("g", 2)]
    assert ok(api.get(f"{AT}/groups"))["groups"] == found["groups"]
    listed = [each["stream"] for (each,) in pages(api, "/v1/streams", "streams", limit=1)]
    assert listed == ["s", "s2"]
    assert ok(api.post(f"{AT}/trim?keep=1")) == {"removed": 1}
    refused(api.delete(AT), 409)
    assert ok(api.delete(f"{AT}?force=true")) == {"existed": True}
    refused(api.get(AT), 404)


def test_no_record_breaks_out_of_its_event(api, sdk):
    payloads = [b"a\n\nid: 9\n", b"a\rid: 9\r\r", b"\r\n", b"", b" :x", b"\xff", "\u2028".encode()]
    with api.stream("GET", f"{AT}/follow") as response:
        assert response.headers["content-type"] == "text/event-stream"
        ids = appended(sdk, *payloads)
        told = list(islice(events(response.iter_raw()), len(ids)))
    assert [number for number, _, _ in told] == ids
    data = [b64decode(text) if kind == "base64" else text.encode() for _, kind, text in told]
    assert data == payloads


def test_following_goes_on_after_the_last_event(api, sdk):
    (old,) = appended(sdk, b"old")
    with api.stream("GET", f"{AT}/follow?tail=true") as response:
        assert f"id: {old}" in islice(response.iter_lines(), 4)
    missed = appended(sdk, b"1", b"2")
    with api.stream("GET", f"{AT}/follow?tail=true", headers={"Last-Event-ID": old}) as response:
        missed += appended(sdk, b"3")
        assert [each[0] for each in islice(events(response.iter_raw()), 3)] == missed
    with api.stream("GET", f"{AT}/follow?from={missed[1]}&format=json") as response:
        assert json.loads(next(events(response.iter_raw()))[2])["payload"] == "2"
    assert api.head(f"{AT}/follow").status_code == 200
    refused(api.get(f"{AT}/follow", headers={"Last-Event-ID": "-1"}), 400)


def test_a_group_reads_returns_and_acknowledges(api, sdk):
    ids = appended(sdk, b"1", b"2", b"3", b"4")
    refused(api.get(GROUP), 404)
    assert "consumer is missing" in refused(api.post(f"{GROUP}/read"), 400)
    assert ids_of(api.post(f"{GROUP}/read?consumer=a&count=3&wait=1m")) == ids[:3]
    found = ok(api.get(GROUP))
    assert (found["lag"], found["pending"], found["cursor"]) == (1, 3, ids[2])
    assert found["consumers"] == [{"consumer": "a", "pending": 3, "active": True}]
    oldest = found["pending_records"][0]
    assert (oldest["id"], oldest["consumer"], oldest["leased"]) == (ids[0], "a", True)
    assert oldest["due_ms"] - oldest["delivered_ms"] == found["ack_timeout_ms"]
    first, second = pages(api, f"{GROUP}/pending", "pending", limit=2)
    assert first + second == found["pending_records"]
    ok(api.post(f"{GROUP}/touch", json={"ids": ids[:1], "consumer": "a", "extend": "1d"}))
    assert ok(api.get(GROUP))["pending_records"][0]["due_ms"] > oldest["due_ms"]
    ok(api.post(f"{GROUP}/ack", json={"ids": ids[:2]}))
    ok(api.post(f"{GROUP}/nack", json={"ids": ids[2:3], "consumer": "a"}))
    assert ids_of(api.post(f"{GROUP}/read?consumer=b")) == ids[2:]
    assert ok(api.delete(GROUP)) == {"existed": True}
    refused(api.post(f"{GROUP}/ack", json={"ids": ids}), 404)


def test_a_claim_takes_only_what_it_names(api, sdk):
    ids = appended(sdk, b"1", b"2", b"3", b"4")
    sdk.stream.group_read("s", "g", "a")
    ok(api.post(f"{GROUP}/ack", json={"ids": ids[:1]}))

    def claim(**body):
        return ids_of(api.post(f"{GROUP}/claim", json=body))

    assert until_sync(lambda: claim(consumer="b", ids=[ids[0], ids[2], "0"])) == [ids[2]]
    assert claim(consumer="c", ids=ids, idle="1d") == claim(consumer="c", idle="1d") == []
    assert claim(consumer="c", count=1) == [ids[1]]
    assert [each.consumer for each in sdk.stream.group_pending("s", "g")] == ["c", "b", "a"]
    refused(api.post(f"{GROUP}/claim", json={"consumer": "c", "ids": ids, "count": 1}), 400)


def test_dead_letters_of_a_group(api, sdk):
    sdk.stream.group_create("s", "g", StreamGroupCreateOptions(max_deliver=1))
    ids = appended(sdk, b"1", b"2", b"3")

    def bury():
        taken = ids_of(api.post(f"{GROUP}/read?consumer=a"))
        ok(api.post(f"{GROUP}/nack", json={"ids": taken, "consumer": "a"}))
        assert ids_of(api.post(f"{GROUP}/read?consumer=a")) == []
        return taken

    bury()
    page = ok(api.get(f"{GROUP}/dead?limit=2"))
    assert ids_of(api.get(f"{GROUP}/dead?from={page['next']}")) == ids[2:]
    assert ids_of(api.get(f"{GROUP}/pending"), "pending") == []
    ok(api.post(f"{GROUP}/requeue", json={"ids": ids[:1]}))
    assert bury() == ids[:1]
    assert ok(api.post(f"{GROUP}/requeue", json={"all": True})) == {"asked": 3}
    assert bury() == ids
    assert ok(api.delete(f"{GROUP}/dead")) == {"removed": 3}


def test_a_deduplication_key_skips_a_repeat(api, sdk):
    first, again = [ok(api.post(f"{AT}/records?dedup=k", content=each)) for each in (b"a", b"b")]
    assert first == {"id": first["id"], "ids": [first["id"]], "repeated": False}
    assert again == {**first, "repeated": True}
    for wrong in (b"1\n2", b"\n"):
        refused(api.post(f"{AT}/records?dedup=j", content=wrong, headers=LINES), 400)
    assert [each.payload for each in sdk.stream.read("s").records] == [b"a"]
