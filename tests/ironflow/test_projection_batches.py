"""Projections with a model of the runner of @ironflow/node, which takes no lease."""

import json
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from cluster.engine.ironflow.projections import batches, running
from flo.functions._store.gateway import Gateway
from tests.ironflow.subscriptions_kit import frames_of

GLOBAL = "__global__"
REST = "/api/v1/projections/total"


class Clock:
    ahead_ms = 0

    def expire(self):
        self.ahead_ms += batches.ACK_MS


@pytest.fixture(autouse=True)
def clock(monkeypatch, http, env):
    """That of the test's environment. Polls do not wait, and all calls are those of Node."""
    clock, now_ms = Clock(), Gateway.now_ms

    def shifted(gateway):
        return now_ms(gateway) + clock.ahead_ms * (gateway.namespace == env.encode())

    monkeypatch.setattr(Gateway, "now_ms", shifted)
    monkeypatch.setattr(batches, "HOLD_S", 0)
    monkeypatch.setattr(running, "LOOK_S", 0.02)
    http.headers["user-agent"] = "node"
    return clock


def call(http, method, **body):
    return http.post(f"/ironflow.v1.ProjectionService/{method}", json={"name": "total", **body})


def emit(http, n, name="order.placed", **data):
    body = {"event": name, "data": {"n": n, **data}}
    return http.post("/ironflow.v1.IronflowService/Trigger", json=body).json()["eventId"]


def state_of(http, key=""):
    return http.get(REST, params={"partition": key}).json().get("state", {}).get("state")


def status_of(http):
    return http.get(f"{REST}/status").json()


def collect(state, event):
    return {"seen": [*state["seen"], event["data"]["n"]]}


class Runner:
    """It tries a stream, and polls after 501. Then the test delivers, delays or loses its saves."""

    def __init__(self, http, handler=collect, initial=None, size=100, **definition):
        self.http, self.handler, self.size = http, handler, size
        self.initial = {"seen": []} if initial is None else initial
        self.is_external = definition.get("mode") == "external"
        call(http, "RegisterProjection", events=["order.*"], **definition).raise_for_status()
        body = json.dumps({"name": "total", "batchSize": size}).encode()
        with http.stream(
            "POST",
            "/ironflow.v1.ProjectionService/StreamProjectionEvents",
            content=len(body).to_bytes(5) + body,
            headers={"content-type": "application/connect+json"},
        ) as answer:
            assert answer.status_code == 501
            assert b"runner.start()" in answer.read()

    def poll(self):
        return (
            call(self.http, "PollProjectionEvents", batchSize=self.size).raise_for_status().json()
        )

    def work(self):
        """The saves or the acknowledgement of one poll; none if the handler raises."""
        polled, saves = self.poll(), {}
        for event in polled["events"]:
            key = GLOBAL if self.is_external else event["metadata"].get("__partition", GLOBAL)
            first = polled.get("currentState", self.initial) if key == GLOBAL else self.initial
            try:
                state = self.handler(saves[key]["state"] if key in saves else first, event)
            except RuntimeError:
                return []
            place = {"lastEventId": event["id"], "lastEventSeq": event["seq"]}
            saves[key] = {"partitionKey": key, "state": state, **place}
        return list(saves.values())

    def send(self, save):
        method = "AckProjectionEvents" if self.is_external else "SaveProjectionState"
        return call(self.http, method, **save).status_code

    def drain(self):
        while saves := self.work():
            assert {self.send(each) for each in saves} == {200}


class Trial:
    """Runners of one projection under random faults."""

    def __init__(self, http, clock, seed, **definition):
        self.http, self.clock, self.random = http, clock, random.Random(seed)
        self.keys = ["a", "b", GLOBAL] if "partitionKey" in definition else [GLOBAL]
        self.runners = [Runner(http, self.handle, size=size, **definition) for size in (2, 100)]
        self.events, self.handled, self.failures = [], set(), 0.15
        self.first = self.former = 0
        self.saves = []
        """On their way, each with the clock and the number of rebuilds at its start."""
        self.rebuilds = 0

    def handle(self, state, event):
        if self.random.random() < self.failures:
            raise RuntimeError
        self.handled.add(event["data"]["n"])
        return collect(state, event)

    def emit(self):
        key, n = self.random.choice(self.keys), len(self.events)
        event_id = emit(self.http, n, **{} if key == GLOBAL else {"who": key})
        self.events.append((event_id, key))

    def emit_other(self):
        emit(self.http, -1, name="user.created")

    def work(self):
        saves = self.random.choice(self.runners).work()
        self.saves += [(each, self.clock.ahead_ms, self.rebuilds) for each in saves]

    def deliver(self):
        if self.saves:
            save, sent_ms, rebuilds = self.saves.pop(self.random.randrange(len(self.saves)))
            # The stated limit: no save is both overdue and from before a rebuild.
            if sent_ms == self.clock.ahead_ms or rebuilds == self.rebuilds:
                assert self.runners[0].send(save) in (200, 409)

    def lose_save(self):
        self.saves = self.saves[1:]

    def lose_poll(self):
        self.runners[1].poll()

    def pause(self):
        self.http.post(f"{REST}/pause").raise_for_status()

    def resume(self):
        self.http.post(f"{REST}/resume").raise_for_status()

    def rebuild(self):
        if self.events:
            if call(self.http, "GetRebuildJob").json().get("job", {}).get("status") != "running":
                self.former = self.first
            self.first, self.rebuilds = self.random.randrange(len(self.events)), self.rebuilds + 1
            first = self.events[self.first][0]
            call(self.http, "RebuildProjection", fromEventId=first).raise_for_status()

    def cancel(self):
        if self.http.post(f"{REST}/cancel").is_success:
            self.first, self.rebuilds = self.former, self.rebuilds + 1

    def applied(self):
        """Checks that the states are the fold of a prefix, and returns its events."""
        seen = {key: (state_of(self.http, key) or {"seen": []})["seen"] for key in self.keys}
        prefix = range(self.first, self.first + sum(map(len, seen.values())))
        assert seen == {key: [n for n in prefix if self.events[n][1] == key] for key in self.keys}
        return prefix

    def run(self, steps, check):
        weights = {
            self.emit: 6,
            self.work: 9,
            self.deliver: 6,
            self.clock.expire: 3,
            self.resume: 3,
        }
        rare = [self.emit_other, self.lose_save, self.lose_poll, self.pause]
        if not self.runners[0].is_external:
            rare += [self.rebuild, self.rebuild, self.cancel]
        weights |= {each: rare.count(each) for each in rare}
        for step in self.random.choices(list(weights), list(weights.values()), k=steps):
            step()
            if step in (self.deliver, self.cancel):
                check()
        self.failures = 0
        self.resume()
        self.clock.expire()
        self.runners[1].drain()
        status = status_of(self.http)
        assert (status["status"], status["lag"]) == ("active", 0)


@pytest.mark.parametrize("seed", range(4))
def test_the_states_are_always_the_fold_of_a_prefix_and_in_the_end_of_all(http, clock, seed):
    trial = Trial(http, clock, seed, **{"partitionKey": "$.data.who"} if seed % 2 else {})
    trial.run(150, trial.applied)
    assert trial.applied() == range(trial.first, len(trial.events))


def test_an_external_projection_passes_over_no_event(http, clock):
    trial = Trial(http, clock, 0, mode="external")
    trial.run(150, lambda: None)
    assert trial.handled == set(range(len(trial.events)))


@pytest.mark.parametrize("mode", ["managed", "external"])
def test_a_batch_that_is_out_during_a_pause_counts_once(http, clock, mode):
    runner = Runner(http, mode=mode)
    emit(http, 1)
    (save,) = runner.work()
    http.post(f"{REST}/pause").raise_for_status()
    emit(http, 2)
    assert (runner.send(save), runner.work()) == (200, [])
    http.post(f"{REST}/resume").raise_for_status()
    clock.expire()
    assert [each["data"]["n"] for each in runner.poll()["events"]] == [2]


@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_save_from_before_a_rebuild_is_not_stored(http, clock, is_repeated):
    runner = Runner(http)
    emit(http, 1)
    runner.drain()
    second = emit(http, 2)
    (save,) = runner.work()
    if is_repeated:
        clock.expire()
        assert (runner.work(), runner.send(save)) == ([save], 200)
    call(http, "RebuildProjection", fromEventId=second).raise_for_status()
    assert (runner.work(), runner.send(save)) == ([], 409)
    if is_repeated:
        clock.expire()
    runner.drain()
    assert state_of(http) == {"seen": [2]}


@pytest.mark.parametrize("mode", ["managed", "external"])
def test_a_failing_event_holds_the_projection_and_is_named(http, clock, mode):
    handled, failing = [], {2}

    def handle(state, event):
        if event["data"]["n"] in failing:
            raise RuntimeError
        handled.append(event["data"]["n"])
        return state

    runner = Runner(http, handle, mode=mode)
    ids = [emit(http, n) for n in (1, 2, 3)]
    for _ in range(4):
        runner.drain()
        assert runner.poll()["events"] == []  # Nor does a second worker get any.
        clock.expire()
    status = status_of(http)
    assert (status["status"], status["lag"], handled) == ("error", 2, [1, 1])
    assert ids[1] in status["error_message"]
    failing.clear()
    runner.drain()
    assert (status_of(http)["status"], handled) == ("active", [1, 1, 2, 3])


def test_a_state_that_is_too_large_is_named_in_the_status(http):
    runner = Runner(http, lambda *_: {"text": "x" * (512 << 10)})
    emit(http, 1)
    assert runner.send(*runner.work()) == 400
    assert "Split it" in status_of(http)["error_message"]


@pytest.mark.parametrize(("initial", "step"), [([], [1]), ("", "x"), (-1, 1)])
def test_a_state_that_is_no_object_outlasts_its_worker(http, initial, step):
    for n in range(2):
        runner = Runner(http, lambda state, _: state + step, initial)
        emit(http, n)
        runner.drain()
    assert state_of(http) == initial + step + step


def test_a_handler_gets_the_key_of_its_event_and_its_sequence_as_a_number(http):
    runner = Runner(http, partitionKey="$.data.who")
    emit(http, 1, who="ada")
    (event,) = runner.poll()["events"]
    assert (event["metadata"], type(event["seq"])) == ({"__partition_key": "ada"}, int)


def test_a_poll_waits_for_an_event_and_for_a_resume(http, monkeypatch):
    monkeypatch.setattr(batches, "HOLD_S", 45)
    runner = Runner(http)
    http.post(f"{REST}/pause").raise_for_status()
    with ThreadPoolExecutor(1) as pool:
        polled = pool.submit(runner.work)
        emit(http, 0, name="user.created")
        http.post(f"{REST}/resume").raise_for_status()
        emit(http, 1)
        assert [each["state"] for each in polled.result()] == [{"seen": [1]}]


@pytest.mark.parametrize("more", [{}, {"position": "0"}], ids=["0.47", "0.55"])
def test_a_runner_with_a_lease_streams_and_is_told_its_position_if_it_sends_one(http, more):
    call(http, "RegisterProjection", events=["order.*"]).raise_for_status()
    first, second = emit(http, 1), emit(http, 2)
    asked = {"name": "total", "lease": call(http, "AcquireProjectionLease").json()["lease"], **more}

    def opened(sequence):
        frames = frames_of(http, "ProjectionService/StreamProjectionEvents", asked)
        if more:
            assert next(frames) == {"kind": "PROJECTION_EVENT_KIND_OPEN", "seq": sequence}
        return closing(frames)

    with opened("0") as frames:
        event = next(frames)
    assert event["id"] == first
    saved = {"state": {"n": 1}, "lastEventId": first, "lastEventSeq": event["seq"]}
    call(http, "SaveProjectionState", **saved, lease=asked["lease"]).raise_for_status()
    polled = call(http, "PollProjectionEvents", **asked).json()
    assert [each["id"] for each in polled["events"]] == [second]
    assert polled.get("position") == (int(event["seq"]) if more else None)
    call(http, "ReleaseProjectionLease", lease=asked["lease"]).raise_for_status()
    asked["lease"] = call(http, "AcquireProjectionLease").json()["lease"]
    with opened(event["seq"]) as frames:
        assert next(frames)["id"] == second


def test_an_event_of_an_entity_names_it(http):
    runner = Runner(http)
    event = {"entityId": "o1", "entityType": "order", "eventName": "order.placed", "data": {}}
    http.post("/ironflow.v1.EntityStreamService/AppendEvent", json=event).raise_for_status()
    (event,) = runner.poll()["events"]
    assert (event["entityId"], event["entityType"], event["entityVersion"]) == ("o1", "order", 1)
