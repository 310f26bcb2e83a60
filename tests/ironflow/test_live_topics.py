"""The system topics from which a page of @ironflow/browser keeps itself current."""

import asyncio
import random
from contextlib import ExitStack
from threading import Event

import pytest

from cluster.engine.ironflow.pubsub import projection_topics
from flo import App, FloClient
from flo.functions._sourcing.projections import ProjectionRepository
from tests.ironflow.conftest import TIMEOUT_S
from tests.ironflow.kit import Poller, call, done
from tests.ironflow.stores_kit import with_flo
from tests.ironflow.subscriptions_kit import announced, line_to
from tests.support.shop import working


@pytest.fixture(autouse=True)
def quick_looks(monkeypatch):
    monkeypatch.setattr(projection_topics, "LOOK_S", 0.02)


@pytest.fixture
def line(url, env):
    with line_to(url, env) as opened:
        yield opened


class Counts:
    """A projection that counts events, with a runner whose saves the test times."""

    def __init__(self, http, name="total", key=""):
        self.http, self.name = http, name
        self.ask("RegisterProjection", events=["order.*"], partitionKey=key)

    def ask(self, method, **body):
        path = f"/ironflow.v1.ProjectionService/{method}"
        return self.http.post(path, json={"name": self.name, **body}).raise_for_status().json()

    def count_of(self, key):
        return self.ask("GetProjection", partition=key).get("state", {}).get("n", 0)

    def work(self, size=100):
        events = self.ask("PollProjectionEvents", batchSize=size)["events"]
        for event in events:
            key = event["metadata"]["__partition"]
            place = {"lastEventId": event["id"], "lastEventSeq": event["seq"]}
            state = {"n": self.count_of(key) + 1}
            self.ask("SaveProjectionState", partitionKey=key, state=state, **place)
        return events

    def add(self, who="", name="order.placed"):
        call(self.http, "Trigger", event=name, data={"who": who})
        return self.work()[-1]


def counts(line, count):
    return [(each["partition"], each["state"]["n"]) for each in line.data(count)]


def test_a_subscriber_gets_the_present_state_and_then_each_change(http, line, endpoint, env):
    total = Counts(http)
    total.add()
    line.subscribe("system.projection.total.>")
    assert counts(line, 1) == [("__global__", 1)]
    event = total.add(name="order.paid")
    (told,) = line.events(1)
    assert told["topic"] == "system.projection.total.__global__.updated"
    assert told["data"] == {
        "name": "total",
        "partition": "__global__",
        "state": {"n": 2},
        "last_event_id": event["id"],
        "last_event_name": "order.paid",
        "last_event_seq": int(event["seq"]),
    }
    assert announced(endpoint, env) == [None] * 4
    assert with_flo(endpoint, env, lambda flo: flo.stream.info("@topics")).count == 0


def test_a_subscriber_of_one_key_gets_no_other_also_with_dots_in_both_names(http, line):
    orders = Counts(http, "shop.orders", "$.data.who")
    orders.add("ada@a.example")
    line.subscribe("system.projection.shop.orders.ada@a.example.updated")
    assert counts(line, 1) == [("ada@a.example", 1)]
    orders.add("bob")
    orders.add("ada@a.example")
    assert counts(line, 1) == [("ada@a.example", 2)]


def test_a_subscriber_of_all_keys_may_begin_in_the_past(http, url, env):
    total = Counts(http, key="$.data.who")
    first, *_ = [total.add(who) for who in ("ada", "bob", "cy")]
    starts = [({}, ""), ({"replay": 1}, "cy"), ({"startAfterSequence": first["seq"]}, "bob cy")]
    with ExitStack() as stack:
        lines = [stack.enter_context(line_to(url, env)) for _ in starts]
        for line, (options, keys) in zip(lines, starts, strict=True):
            line.subscribe("system.projection.total.>", **options)
            assert counts(line, len(keys.split())) == [(key, 1) for key in keys.split()]
        total.add("ada")
        assert [counts(line, 1) for line in lines] == [[("ada", 2)]] * 3


@pytest.mark.parametrize("pattern", ["total.>", ">", "*.*.updated"])
def test_a_page_may_open_before_its_projection_exists(http, line, pattern):
    line.subscribe("system.projection." + pattern)
    Counts(http).add()
    assert counts(line, 1) == [("__global__", 1)]


def test_a_pattern_may_fit_only_so_many_projections(http, line, monkeypatch):
    monkeypatch.setattr(projection_topics, "FOLLOWED_MAX", 1)
    Counts(http, "a"), Counts(http, "a.b")
    assert "subscribe to them by name" in line.ask("system.projection.>")["message"]
    line.subscribe("system.projection.a.>")


async def test_the_projection_of_an_app_is_followed_too(endpoint, env, http, line):
    app = App(edition=2)

    @app.projection(on=["order.*"], initial=lambda: {"n": 0})
    def total(state, _event):
        return {"n": state["n"] + 1}

    line.subscribe("system.projection.total.>")
    call(http, "Trigger", event="order.placed")
    async with FloClient(endpoint, namespace=env) as flo, working(flo, app):
        assert await asyncio.to_thread(counts, line, 1) == [("__global__", 1)]


@pytest.mark.parametrize("key", ["", "$.data.who"])
@pytest.mark.parametrize("seed", range(2))
def test_what_a_page_shows_ends_as_the_states_do(http, line, monkeypatch, seed, key):
    """With batches, rebuilds and cancelled ones, and pages that are cut after two states."""
    monkeypatch.setattr(projection_topics, "PAGE_BYTES", 1)
    monkeypatch.setattr(projection_topics, "_READS_MAX", 2)
    total, chance = Counts(http, key=key), random.Random(seed)
    line.subscribe("system.projection.total.>")
    for _ in range(12):
        for _ in range(chance.randrange(4)):
            name = chance.choice(["order.placed", "order.paid", "other"])
            call(http, "Trigger", event=name, data={"who": chance.choice("abcde")})
        if chance.random() < 0.2:
            total.ask("RebuildProjection")
            total.work(chance.randint(1, 2))
            if chance.random() < 0.5:
                http.post("/api/v1/projections/total/cancel")
        total.work(chance.randint(1, 5))
    total.work()
    last, shown = total.add("last"), {}
    while last["id"] != (told := line.data(1)[0])["last_event_id"]:
        shown[told["partition"]] = told["state"]["n"]
    shown[told["partition"]] = told["state"]["n"]
    keys = [*"abcde", "last"] if key else ["__global__"]
    assert shown == {each: count for each in keys if (count := total.count_of(each))}


@pytest.mark.parametrize("bobs_event", [1, 2], ids=["own position", "position of the batch"])
def test_no_state_of_a_batch_is_missed_if_a_later_one_is_saved_first(
    http, line, monkeypatch, bobs_event
):
    monkeypatch.setattr(projection_topics, "_NEXT_SAVE_MS", 20_000)
    total, has_read, state = Counts(http, key="$.data.who"), Event(), ProjectionRepository.state

    async def noted(core, stored, key):
        found = await state(core, stored, key)
        if key == "bob":
            has_read.set()
        return found

    line.subscribe("system.projection.total.>")
    for who in ("ada", "bob", "ada"):
        call(http, "Trigger", event="order.placed", data={"who": who})
    events = total.ask("PollProjectionEvents", batchSize=3)["events"]
    monkeypatch.setattr(ProjectionRepository, "state", noted)
    for key, count, event in (("ada", 2, events[2]), ("bob", 1, events[bobs_event])):
        place = {"lastEventId": event["id"], "lastEventSeq": event["seq"]}
        total.ask("SaveProjectionState", partitionKey=key, state={"n": count}, **place)
        assert has_read.wait(TIMEOUT_S)
    assert counts(line, 2) == [("bob", 1), ("ada", 2)]


def test_a_state_that_is_never_saved_holds_up_no_other(http, line, monkeypatch):
    monkeypatch.setattr(projection_topics, "_NEXT_SAVE_MS", 20)
    total = Counts(http, key="$.data.who")
    line.subscribe("system.projection.total.>")
    for who in ("bob", "ada"):
        call(http, "Trigger", event="order.placed", data={"who": who})
    _, event = total.ask("PollProjectionEvents", batchSize=2)["events"]
    place = {"lastEventId": event["id"], "lastEventSeq": event["seq"]}
    total.ask("SaveProjectionState", partitionKey="ada", state={"n": 1}, **place)
    assert counts(line, 1) == [("ada", 1)]


def test_subscribers_share_the_reads_of_a_state(http, url, env, monkeypatch):
    total, reads, find = Counts(http), [], projection_topics._record
    monkeypatch.setattr(
        projection_topics, "_record", lambda *given: reads.append(1) or find(*given)
    )
    with ExitStack() as stack:
        lines = [stack.enter_context(line_to(url, env)) for _ in range(10)]
        for line in lines:
            line.subscribe("system.projection.total.>")
        total.add()
        assert [counts(line, 1) for line in lines] == [[("__global__", 1)]] * 10
    assert len(reads) <= 3


def test_a_config_is_followed_from_its_present_value_to_its_deletion(http, line):
    http.post("/api/v1/config/ui.theme", json={"dark": False}).raise_for_status()
    line.subscribe("system.config.ui.theme.*", ackMode="manual")
    assert line.data(1) == [http.get("/api/v1/config/ui.theme").json()]
    http.post("/api/v1/config/ui.themes", json={}).raise_for_status()
    http.patch("/api/v1/config/ui.theme", json={"dark": True}).raise_for_status()
    http.delete("/api/v1/config/ui.theme").raise_for_status()
    assert [(each["topic"], each["data"]["data"]) for each in line.events(2)] == [
        ("system.config.ui.theme.updated", {"dark": True}),
        ("system.config.ui.theme.deleted", None),
    ]


@pytest.mark.parametrize("pattern", ["system.config.a.updated", "system.projection.a.>"])
def test_readers_of_a_log_accept_these_topics_with_a_warning(line, endpoint, env, pattern, caplog):
    line.subscribe(pattern, consumerGroup="g")

    async def subscribe(flo):
        flo.subscribe(pattern)

    caplog.clear()
    with_flo(endpoint, env, subscribe)
    assert f"nothing will arrive for {pattern!r}" in caplog.text


def started(http):
    call(http, "RegisterFunction", id="f", triggers=[{"event": "go"}], retry={"maxAttempts": 1})
    return call(http, "Trigger", event="go")["runIds"][0], Poller(http, "f")


def ends(line, run):
    """The topics up to the run's end, and the data of that."""
    topics = []
    while not topics or topics[-1] not in ("completed", "failed"):
        (event,) = line.events(1)
        topics.append(event["topic"].removeprefix(f"system.run.{run}."))
    return topics, event["data"]


def test_the_subscriber_of_one_run_gets_a_large_output(http, line, url, env):
    (run, worker), output = started(http), {"text": "x" * 20_000}
    line.subscribe(f"system.run.{run}.>", replay=1000)
    job = worker.job()
    worker.put(job, status="completed", output=output, steps=[done(job, "a")]).raise_for_status()
    topics, data = ends(line, run)
    assert (topics[-2:], data["output"]) == (["step.a.completed", "completed"], output)
    with line_to(url, env) as late:
        late.subscribe(f"system.run.{run}.>", replay=1000)
        assert ends(late, run) == (topics, data)
        call(http, "DeleteRun", id=run)
        assert late.events(1)[0]["topic"].endswith(".deleted")


def test_a_replay_has_the_end_of_a_run_that_has_published_nothing(http, line):
    run, worker = started(http)
    worker.put(worker.job(), status="failed", error={"message": "first"}).raise_for_status()
    line.subscribe(f"system.run.{run}.>", replay=1000)
    topics, data = ends(line, run)
    assert (topics, data["error"]) == (["failed"], {"message": "first"})
    call(http, "ResumeRun", runId=run)
    worker.put(worker.job(), status="failed", error={"message": "again"}).raise_for_status()
    assert ends(line, run)[1]["error"] == {"message": "again"}


@pytest.mark.parametrize("pattern", ["system.run.*", "system.run.>.>"])
def test_the_patterns_of_the_sdks_examples_fit_runs(http, line, pattern):
    line.subscribe(pattern)
    run, _ = started(http)
    assert line.events(1)[0]["topic"] == f"system.run.{run}.created"
