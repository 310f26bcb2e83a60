"""The routes of queues."""

import socket

from tests.support.waiting import until_sync
from tests.web.support import ok, pages, refused, waiting

AT = "/v1/queues/a%2Fb"


def counts(api):
    found = ok(api.get(AT))
    return tuple(found[name] for name in ("ready", "delayed", "leased", "dead"))


def take(api, query=""):
    return ok(api.post(f"{AT}/dequeue{query}"))["messages"]


def test_messages_are_enqueued_taken_and_acknowledged(api, sdk):
    assert ok(api.post(f"{AT}/messages?priority=5", content=b"later")) == {"seq": 1}
    assert ok(api.post(f"{AT}/messages", content=b"\xff")) == {"seq": 2}
    ok(api.post(f"{AT}/messages?delay=1h"))
    assert sdk.queue.info("a/b").ready == 2
    assert [each["seq"] for each in ok(api.get(f"{AT}/messages"))["messages"]] == [2, 1]
    first, second = take(api, "?count=10&visibility=1h")
    assert (first["payload_base64"], first["delivery_count"]) == ("/w==", 1)
    assert (second["payload"], second["priority"]) == ("later", 5)
    assert counts(api) == (0, 1, 2, 0)
    assert ok(api.post(f"{AT}/ack", json={"seqs": [1, 2]})) == {"asked": 2}
    assert counts(api) == (0, 1, 0, 0)
    assert take(api, "?wait=1ms") == []


def test_a_repeated_message_is_skipped(api):
    answers = [ok(api.post(f"{AT}/messages?dedup=%FF")) for _ in range(2)]
    assert answers == [{"seq": 1, "repeated": False}, {"seq": 1, "repeated": True}]


def test_leases_are_changed_and_given_up(api, sdk):
    sdk.queue.enqueue("a/b", b"x")
    take(api, "?visibility=1h")
    ok(api.post(f"{AT}/touch", json={"seqs": [1], "visibility": "1ms"}))
    assert take(api, "?wait=1m&visibility=1h")[0]["delivery_count"] == 2
    ok(api.post(f"{AT}/nack", json={"seqs": [1]}))
    assert len(take(api, "?wait=1m&visibility=1h")) == 1
    refused(api.post(f"{AT}/nack", json={"seqs": [1], "delay": "1h", "dead": True}), 400)
    ok(api.post(f"{AT}/nack", json={"seqs": [1], "delay": "1h"}))
    assert counts(api) == (0, 1, 0, 0)


def test_dead_letters(api, sdk):
    sdk.queue.enqueue_batch("a/b", [b"1", b"2", b"3"])

    def bury():
        seqs = [each["seq"] for each in take(api, "?count=3&visibility=1h")]
        ok(api.post(f"{AT}/nack", json={"seqs": seqs, "dead": True}))

    bury()
    assert [each["payload"] for each in ok(api.get(f"{AT}/dead?limit=2"))["messages"]] == ["1", "2"]
    for body in ({}, {"all": False}, {"all": True, "seqs": [1]}):
        refused(api.post(f"{AT}/requeue", json=body), 400)
    ok(api.post(f"{AT}/requeue", json={"seqs": [2]}))
    assert counts(api) == (1, 0, 0, 2)
    assert ok(api.post(f"{AT}/requeue", json={"all": True})) == {"asked": 2}
    bury()
    assert ok(api.delete(f"{AT}/dead")) == {"removed": 3}


def test_pages_of_dead_letters_outlast_requeues(api, sdk):
    seqs = sdk.queue.enqueue_batch("a/b", [b"x" * 200_000] * 7 + [b"small"] * 3)
    while take(api, "?count=10&visibility=1h"):
        pass
    for seq in reversed(seqs):
        ok(api.post(f"{AT}/nack", json={"seqs": [seq], "dead": True}))
    first = ok(api.get(f"{AT}/dead?limit=2"))
    ok(api.post(f"{AT}/requeue", json={"seqs": [9, 8]}))
    second = ok(api.get(f"{AT}/dead?cursor={first['cursor']}"))
    third = ok(api.get(f"{AT}/dead?limit=2&cursor={second['cursor']}"))
    pages = [[each["seq"] for each in page["messages"]] for page in (first, second, third)]
    assert (pages, third["cursor"]) == ([[10, 9], [7, 6, 5, 4, 3], [2, 1]], None)
    refused(api.get(f"{AT}/dead?cursor=abcd"), 400)


def test_what_the_console_shows_of_queues(api, sdk):
    for name in ("a/b", "a/bc", "z"):
        sdk.queue.enqueue_batch(name, [b"1", b"2"])
    sdk.queue.ack("a/b", [sdk.queue.dequeue("a/b").messages[0].seq])
    found = ok(api.get(AT))
    assert (found["last_seq"], found["ready"], found["max_attempts"]) == (2, 1, 5)
    assert found["oldest_ms"] == sdk.queue.peek("a/b").messages[0].enqueued_at_ms
    first, second = pages(api, "/v1/queues", "queues", prefix="a", limit=1, details=True)
    assert (first, second[0]["queue"]) == ([found], "a/bc")
    refused(api.get("/v1/queues/a"), 404)


def test_purge_and_delete(api, sdk):
    sdk.queue.enqueue("a/b", b"x")
    assert ok(api.post(f"{AT}/purge")) == {"removed": 1}
    assert ok(api.get(AT))["oldest_ms"] is None
    sdk.queue.enqueue("a/b", b"x")
    refused(api.delete(AT), 409)
    assert ok(api.delete(f"{AT}?force=true")) == {"existed": True}
    refused(api.get(AT), 404)


def test_a_client_that_hangs_up_takes_nothing(api, sdk, flo_namespace):
    until_sync(lambda: not waiting(api))
    with socket.create_connection((api.base_url.host, api.base_url.port)) as connection:
        target = f"{AT}/dequeue?wait=5m&visibility=1h&namespace={flo_namespace}"
        connection.sendall(f"POST {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        until_sync(lambda: waiting(api))
    until_sync(lambda: not waiting(api))
    sdk.queue.enqueue("a/b", b"x")
    assert [each["payload"] for each in take(api, "?wait=50s")] == ["x"]
