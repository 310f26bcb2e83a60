"""The listing of events, and the searches in the log that it stands on."""

import random
from bisect import bisect_right

import pytest
from ironflow import IronflowError

from cluster.engine.ironflow.entities.event_lists import LOOKED_AT_MAX
from flo import FloClient
from flo.functions._sourcing import event_search as _event_search
from flo.functions._sourcing.event_search import backwards, find_event
from flo.functions._sourcing.log import START
from flo.functions._store.event_records import encode_event, new_event
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamAppend, StreamId, StreamItem, StreamRecord
from tests.ironflow.entities_kit import streams
from tests.ironflow.kit import call

NOW_MS = 1_800_000_000_000


def numbers(page):
    return [each["data"]["n"] for each in page["events"]]


def test_pages_lead_down_and_up_again(http, client):
    assert (client.events_list()["events"], client.events_list_names()["names"]) == ([], [])
    call(http, "TriggerBatch", events=[{"event": "a", "data": {"n": n}} for n in range(5)])
    first = client.events_list(limit=2)
    second = client.events_list(limit=2, cursor=first["next_cursor"])
    third = client.events_list(limit=2, cursor=second["next_cursor"])
    assert list(map(numbers, (first, second, third))) == [[4, 3], [2, 1], [0]]
    assert (first["has_prev"], third["has_next"], first["approx_total"]) == (False, False, 5)
    assert client.events_list(limit=2, before=third["prev_cursor"]) == second
    assert client.events_list(limit=2, before=second["prev_cursor"]) == first


def test_filters_names_and_one_event(http, client):
    for number, name in enumerate(("user.made", "user.made", "paid")):
        call(http, "Trigger", event=name, data={"n": number})
    fields = {"data": {"n": 3}, "metadata": {"m": 1}, "idempotency_key": "k"}
    appended = streams(http, "AppendEvent", entity_id="Cart-1", event_name="filled", **fields)
    event = client.events_get(appended["eventId"])
    assert event.items() >= (fields | {"entity_id": "Cart-1", "source": "api"}).items()
    assert client.events_list()["events"][0] == event
    for filters, wanted in (
        ({"name": "user.made"}, [1, 0]),
        ({"names": "paid, filled"}, [3, 2]),
        ({"search": "USER"}, [1, 0]),
        ({"search": "cart"}, [3]),
        ({"source": "webhook"}, []),
        ({"source": "api", "until": event["timestamp"]}, [3, 2, 1, 0]),
        ({"since": event["timestamp"], "name": "filled"}, [3]),
        ({"since": "2080-01-01T00:00:00Z"}, []),
        ({"until": "1960-01-01T00:00:00Z"}, []),
    ):
        assert numbers(client.events_list(**filters)) == wanted, filters
    names = [(each["name"], each["count"]) for each in client.events_list_names()["names"]]
    assert names == [("user.made", 2), ("filled", 1), ("paid", 1)]
    for unknown in ("nothing", new_event("a", 0, NOW_MS).id, "e" + "0" * 26):
        with pytest.raises(IronflowError, match="event not found"):
            client.events_get(unknown)
    for query in ("cursor=x", "before=1", "limit=1001", "since=today"):
        refusal = http.get(f"/api/v1/events?{query}")
        assert (refusal.status_code, query.split("=")[0] in refusal.text) == (400, True)


async def test_a_page_ends_with_its_budget_and_skips_what_is_no_event(endpoint, env, http, client):
    call(http, "Trigger", event="rare", data={"n": 1})
    async with FloClient(endpoint, namespace=env) as own:
        gateway = own.entities._gateway
        body = StreamAppend(gateway.namespace, EVENTS, (StreamItem(b"{}"),) * 1000)
        for _ in range(LOOKED_AT_MAX // 1000):
            await gateway.write(body, gateway.home(EVENTS))
    first = client.events_list(name="rare")
    assert (first["events"], first["has_next"]) == ([], True)
    assert numbers(client.events_list(name="rare", cursor=first["next_cursor"])) == [1]
    assert client.events_list_names()["truncated"]


class Listed:
    """A log in memory, with pages of 7 records."""

    def __init__(self, places, payloads=()):
        payloads = dict(payloads)
        self.places = sorted(places)
        self.records = [
            StreamRecord(**dict.fromkeys(StreamRecord._fields) | {"id": at, "payload": payload})
            for at in self.places
            for payload in [payloads.get(at, b"")]
        ]
        self.given = 0

    async def read(self, after, last):
        page = self.records[bisect_right(self.places, after) : bisect_right(self.places, last)][:7]
        self.given += len(page)
        return page


@pytest.mark.parametrize("seed", range(5))
async def test_backwards_gives_and_reads_each_record_once(seed):
    chance = random.Random(seed)
    moments = {NOW_MS - int(10 ** chance.uniform(0, 10)) for _ in range(60)}
    log = Listed(StreamId(ms, n) for ms in moments for n in range(chance.choice((1, 1, 3, 300))))
    low, high = sorted(chance.sample(range(len(log.places)), 2))
    found = [each.id async for each in backwards(log, log.places[low], log.places[high])]
    assert (found, log.given) == (log.places[high:low:-1], high - low)
    assert [each.id async for each in backwards(log, START, log.places[-1])] == log.places[::-1]


@pytest.mark.parametrize("skew_ms", [0, -1, 99, 100, -101, 5000, -3_600_000, 80_000_000])
async def test_an_event_is_found_although_clocks_differ(skew_ms, monkeypatch):
    event, at = new_event("a", 0, NOW_MS), StreamId(NOW_MS + skew_ms, 20)
    others = [StreamId(NOW_MS + ms, n) for ms in (-500, 0, 700) for n in range(20)]
    log = Listed([at, *others], {at: encode_event(event)})
    assert (await find_event(log, event.id)).id == at
    monkeypatch.setattr(_event_search, "LOOKED_AT_MAX", 14)
    log.given = 0
    assert (await find_event(log, new_event("a", 0, NOW_MS).id), log.given) == (None, 14)
