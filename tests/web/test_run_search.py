"""The routes that find runs and events, and that retry or cancel runs by a filter."""

import pytest

from tests.web.support import ok, pages, refused


@pytest.fixture(autouse=True)
def _actions(sdk):
    for name in ("a", "b"):
        sdk.action.register(name)


def ids(api, **params):
    return [each["id"] for page in pages(api, "/v1/runs", "runs", **params) for each in page]


def whole_pass(api, verb, **params):
    done = [ok(api.post(f"/v1/runs/{verb}", params=params))]
    while done[-1]["cursor"]:
        params["cursor"] = done[-1]["cursor"]
        done.append(ok(api.post(f"/v1/runs/{verb}", params=params)))
    assert all(each["matched"] <= params.get("limit", 500) for each in done)
    return tuple(sum(each[name] for each in done) for name in ("matched", "changed", "skipped"))


def test_runs_are_found_by_key_label_and_time(api, sdk):
    first, second = (sdk.start(name, key="order 7") for name in "ab")
    labelled = [sdk.start("a", labels={"gpu": at % 2 == 0, "zone": "x"}) for at in range(40)]
    assert ids(api, key="order 7", function="a") == [first.id]
    assert set(ids(api, key="order 7", limit=1)) == {first.id, second.id}
    assert ids(api, key="order 8") == ids(api, key="order 7", states="failed") == []
    found = ids(api, labels='{"gpu": true}', limit=3)
    assert sorted(found) == sorted(each.id for each in labelled[::2])
    times = {each.id: each.created_ms for each in sdk.runs.list()}
    since, until = times[labelled[5].id], times[labelled[25].id]
    found = ids(api, since=since, until=until, limit=3)
    assert sorted(found) == sorted(run for run, at in times.items() if since <= at < until)
    assert "swap them" in refused(
        api.get("/v1/runs", params={"since": until + 1, "until": until}), 400
    )
    refused(api.get(f"/v1/runs?since={since // 1000}"), 400)


def test_runs_are_tagged_found_and_cancelled_by_tags(api, sdk):
    both = ok(api.post("/v1/functions/a/runs", params={"tags": "eu,tenant=a"}))["id"]
    others = [sdk.start("b", tags=["eu"]).id for _ in range(3)]
    assert ok(api.get(f"/v1/runs/{both}"))["tags"] == ["eu", "tenant=a"]
    assert ids(api, tags="tenant=a,eu") == [both]
    assert sorted(ids(api, tags="eu", limit=1)) == sorted([both, *others])
    assert whole_pass(api, "cancel", tags="tenant=a") == (1, 1, 0)
    refused(api.post("/v1/runs/cancel?tags="), 400)


def test_named_schedules_are_listed_in_pages_and_paused(api, sdk):
    names = [("a", "x"), ("a", "y"), ("b", "x")]
    for function, name in names:
        sdk.schedules.set(function, name, every="0 0 29 2 *")

    def listed(**params):
        found = pages(api, "/v1/schedules", "schedules", **params)
        return [(each["function"], each["name"]) for page in found for each in page]

    assert listed() == listed(limit=1) == names
    assert (listed(contains="X"), listed(named="false")) == (names[::2], [])
    assert ok(api.post("/v1/schedules/a/pause?name=y"))["changed"]
    assert [each.paused for each in sdk.schedules.list()] == [False, True, False]
    refused(api.post("/v1/schedules/a/pause"), 404)


def test_runs_are_cancelled_and_retried_in_pages(api, sdk):
    for name in "aaaaabb":
        sdk.start(name)
    assert whole_pass(api, "cancel", states="ready", dry_run=True, limit=2) == (7, 0, 0)
    assert whole_pass(api, "cancel", function="a", reason="no", limit=2) == (5, 5, 0)
    assert {sdk.runs.get(run).status().error for run in ids(api, state="cancelled")} == {"no"}
    assert whole_pass(api, "retry", function="a") == (0, 0, 0)
    assert whole_pass(api, "retry", state="cancelled", limit=3) == (5, 5, 0)
    assert len(ids(api, states="ready")) == 7


def test_a_repeated_page_retries_no_run_twice(api, sdk):
    oldest, _ = sdk.start("a"), sdk.start("a")
    sdk.runs.cancel("a")
    params = {"states": "cancelled", "limit": 1}
    params["cursor"] = ok(api.post("/v1/runs/retry", params=params))["cursor"]
    assert whole_pass(api, "retry", **params) == (1, 1, 0)
    oldest.cancel()
    assert whole_pass(api, "retry", **params) == (1, 0, 1)


@pytest.mark.parametrize("verb", ["retry", "cancel"])
def test_a_bulk_request_needs_a_filter(api, sdk, verb):
    run, path = sdk.start("a"), f"/v1/runs/{verb}"
    for query in "", "?labels={}", "?dry_run=false":
        assert "no filter" in refused(api.post(path + query), 400)
    for query in "function=", "key=", "states=", "states=completed", "function=a&cursor=00":
        refused(api.post(f"{path}?{query}"), 400)
    refused(api.post(f"{path}?function=a", json={"key": "7"}), 400)
    refused(api.post(f"{path}?function=missing"), 404)
    assert run.status().state == "ready"


def test_events_are_listed_newest_first(api, sdk):
    assert ok(api.get("/v1/events")) == {"events": [], "cursor": None}
    emitted = [sdk.emit(f"order.{at % 2}", {"at": at}, key=str(at)).id for at in range(7)]
    listed = [each for page in pages(api, "/v1/events", "events", limit=2) for each in page]
    assert [each["id"] for each in listed] == emitted[::-1]
    assert (listed[0]["name"], listed[0]["key"], listed[0]["data"]) == ("order.0", "6", '{"at":6}')
    odd = ok(api.get("/v1/events?name=*.1"))["events"]
    assert [each["id"] for each in odd] == emitted[5::-2]
    refused(api.get("/v1/events?cursor=00"), 400)
