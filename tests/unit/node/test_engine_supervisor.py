"""When a node starts, gives up and replaces its engine."""

import json
import os
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cluster.config.access import TlsConfig
from cluster.config.node import NodeConfig
from cluster.engine import main
from cluster.engine.host import child
from cluster.engine.host.assignments import PartitionAssignment
from cluster.engine.host.supervisor import EngineState, Supervisor
from cluster.gate.gate import AccessGate
from flo import ConnectionFailedError
from flo.wire.messages import engine
from flo.wire.messages.deliveries import report
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.run import Lease, RunTouch
from flo.wire.run_terms import CrashedRunFilter, RunState
from flo.wire.status import Reason


class Life:
    def __init__(self, began):
        self.began, self.assignments, self.beats, self.end = began, [], True, None
        self.assign = self.assignments.append

    def was_heard(self):
        return self.beats

    def ending(self):
        return self.end

    def kill(self):
        self.end = "was killed by SIGKILL"


class Watch:
    def __init__(self):
        self.now, self.assignment, self.lives, self.told = 100.0, PartitionAssignment((1,)), [], []
        self.supervisor = Supervisor(lambda: self.assignment, self.launch, self, self.told.append)

    def monotonic(self):
        return self.now

    def launch(self):
        self.lives.append(Life(self.now))
        return self.lives[-1]

    def run(self, seconds, step=1 / 16):
        for _ in range(round(seconds / step)):
            self.now += step
            self.supervisor.tick()
        return self.supervisor.state


def test_it_starts_when_needed_and_hears_each_duty_once():
    watch = Watch()
    watch.assignment = None
    assert (watch.run(5), watch.lives) == (EngineState(), [])
    for watch.assignment in (PartitionAssignment((1,)), PartitionAssignment((1, 2), (2,))):
        watch.run(1)
    assert [each.assignments for each in watch.lives] == [
        [PartitionAssignment((1,)), PartitionAssignment((1, 2), (2,))]
    ]
    assert watch.told == [EngineState("starting"), EngineState("up")]


def test_pauses_grow_until_an_engine_has_worked_for_a_minute():
    watch, pauses = Watch(), []
    watch.run(1)
    for _ in range(9):
        ended, watch.lives[-1].end = watch.now, "ended with exit code 1"
        watch.run(11)
        pauses.append(watch.lives[-1].began - ended)
    assert pauses == pytest.approx([0, 0.5, 1, 2, 4, 8, 10, 10, 10], abs=0.13)
    assert watch.run(50) == EngineState("up", 9, 9, "ended with exit code 1")
    assert watch.run(10) == EngineState("up", 9)
    assert watch.lives[-1].assignments == [watch.assignment]


def test_a_silent_engine_is_down_and_later_killed_but_not_for_a_stall_of_its_node():
    watch = Watch()
    watch.run(1)
    watch.lives[0].beats = False
    assert watch.run(600, step=600).state == "up"
    assert watch.run(3).state == "down"
    watch.lives[0].beats = True
    assert watch.run(1) == EngineState("up")
    watch.lives[0].beats = False
    assert watch.run(29) == EngineState("down")
    assert watch.run(2) == EngineState("up", 1, 1, "was killed after not responding for 30 s")


def test_a_child_gets_the_files_and_the_path_of_its_node_and_no_secret():
    config = NodeConfig("data", secret=b"s" * 32, tls=TlsConfig("a.pem", "a.key", "ca.pem"))
    command = child._command(SimpleNamespace(config=config, worker="w", folder="data/engine"))
    settings = json.loads(command[4])
    assert (settings["tls"], command[5:]) == (["a.pem", "a.key", "ca.pem"], sys.path)
    told = {"tls", "worker", "parent", "as_json", "origins", "hosts", "folder", "member"}
    assert settings.keys() == {*told, "log_level", "memory_bytes"}


async def test_a_child_waits_for_a_node_that_stands_still_but_not_for_one_that_refuses(monkeypatch):
    seconds = iter([0, 5, 5, 10, 10, 10.1])
    monkeypatch.setattr(main, "time", SimpleNamespace(monotonic=lambda: next(seconds)))
    client = SimpleNamespace(connect=AsyncMock(side_effect=ConnectionFailedError("no answer")))
    with pytest.raises(ConnectionFailedError):
        await main._connected(client, os.getppid())
    assert client.connect.await_count == 3


async def test_a_child_that_cannot_be_started_has_ended(monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "gone"))
    access = SimpleNamespace(gate=AccessGate(), holds=[])
    site = SimpleNamespace(config=NodeConfig("data"), access=access, worker="w", folder=tmp_path)
    life = child.SubprocessEngine(site)
    life.assign(PartitionAssignment((1,)))
    await life.stop()
    assert life.ending().startswith("could not be started: [Errno 2]")


def test_what_a_take_brought_for_an_engine_that_is_gone_goes_back(runs):
    runs.rule(b"w", engine=True)
    run, job = runs.start(b"w"), runs.held()
    take = engine.EngineTaskPoll(ENGINE, 1, b"w")
    assert runs.ask(report(take, runs.ask(take), DeliveryOutcome.UNSEEN)).reasons == (0,)
    assert (runs.state(run), runs.get(run).summary.attempt) == (RunState.READY, 0)
    touch = RunTouch(ENGINE, 1, b"w", (Lease(job.run, job.task),))
    assert runs.ask(touch).reasons == (Reason.NOT_FOUND,)


def test_a_run_of_the_engine_is_a_suspect_after_one_lost_lease(runs):
    runs.rule(b"w", engine=True)
    runs.start(b"w")
    take = engine.EngineTaskPoll(ENGINE, 1, b"w", suspects=int(CrashedRunFilter.NONE))
    assert runs.ask(take).tasks
    for _ in range(2):
        runs.advance(30)
    assert not runs.ask(take).tasks
    assert runs.ask(take._replace(suspects=int(CrashedRunFilter.ONLY))).tasks
