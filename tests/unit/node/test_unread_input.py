"""Level 21: an accepted message is read, handed on or reported, and never fails its run."""

from random import Random

import pytest

from cluster import levels
from cluster.primitives.runs import refusals
from flo.wire.messages.run import RunHistoryEntry, RunSendSignal
from flo.wire.messages.run_messages import RunSendOrStart
from flo.wire.messages.run_sagas import COMPENSATES
from flo.wire.run_terms import (
    EVENT_CURSORS,
    MESSAGES_MAX,
    READS_LARGE,
    RUN_BYTES_MAX,
    NextRunAction,
    RunControlAction,
    RunState,
    StepKind,
)
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.node import small_cluster
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, Runs, done, notes_of, receive


def send(runs, start, data=b"1", key=b""):
    return runs.ask(RunSendOrStart(*start, b"m", data, key, True))


def read_one(runs, task):
    runs.report(task, NextRunAction.GO_ON, steps=(receive(b"m"),))
    return runs.get(task.run).steps[-1].output


@pytest.mark.nightly(after=2)
@pytest.mark.parametrize("seed", range(6))
def test_each_message_is_read_once_and_in_order_however_rounds_end(runs, seed):
    chance, start, sent, read = Random(seed), runs.starting(), [], []
    runs.rule(concurrency=seed % 2)

    def send_some(*counts):
        for _ in range(chance.choice(counts)):
            sent.append(b"%d" % len(sent))
            send(runs, start, sent[-1], sent[-1])
            assert send(runs, start, b"again", chance.choice(sent)).existed

    for _ in range(40):
        send_some(0, 1)
        for task in runs.take():
            reads = bool(runs.get(start.run).summary.messages) and chance.random() < 0.8
            read += [read_one(runs, task)] if reads else []
            send_some(0, 0, 1)
            end = chance.choice(["COMPLETE", "COMPLETE", "CONTINUE", "FAIL", "CANCEL"])
            runs.report(task, NextRunAction[end], 1 + reads)
            run = runs.get(start.run)
            assert run.summary.messages == len(sent) - len(read)
            if run.summary.messages and run.summary.state >= RunState.COMPLETED:
                assert run.notes[-1].kind == b"unread"
                assert not (reads and end == "COMPLETE")
            runs.audit()
    send_some(1)
    while tasks := runs.take():
        read.append(read_one(runs, tasks[0]))
        runs.report(tasks[0], NextRunAction.COMPLETE, 2)
    assert read == sent


def test_a_function_that_never_reads_runs_once_for_each_message(runs):
    runs.define()
    start = runs.starting()
    assert [send(runs, start).existed for _ in range(3)] == [False, True, True]
    for _ in range(3):
        task = runs.take()[0]
        runs.report(task, NextRunAction.COMPLETE, output=b"7")
        assert runs.report(task, NextRunAction.COMPLETE).state == runs.state(start.run)
    assert not runs.take()
    assert [note.detail for note in runs.get(start.run).notes] == [
        b"for a message, after it had ended as completed: 7",
        b"messages left at the run's end: 3, such as 'm'",
    ]
    assert not send(runs, start._replace(input=b"new")).existed
    assert runs.take()[0].input == b"new"


def test_below_the_level_nothing_is_started_or_noted(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", levels.UNREAD_INPUT - 1)
    (runs := Runs()).define()
    assert send(runs, runs.starting()).reason is Reason.UNKNOWN_OP
    runs.send((task := runs.held()).run, b"m", b"1")
    runs.report(task, NextRunAction.CONTINUE, notes=(RunHistoryEntry(EVENT_CURSORS, b"[]"),))
    runs.report(runs.take()[0], NextRunAction.COMPLETE)
    assert [note[:2] for note in runs.get(task.run).notes] == [(b"continued", b"")]


@interpreted_only("it patches the server")
def test_unread_messages_leave_room_for_steps(runs, monkeypatch):
    monkeypatch.setattr(refusals, "bytes_max_of", lambda _: RUN_BYTES_MAX + 100)
    runs.define()
    run = runs.start()
    runs.report(runs.take(labels=(READS_LARGE,))[0], steps=(receive(b"m"),))
    assert runs.send(run, b"other", bytes(100)).reason is Reason.OUT_OF_RANGE
    assert runs.send(run, b"m", bytes(100)).state == RunState.READY


def test_a_restart_returns_the_message_that_a_deadline_has_kept_from_the_code(runs):
    runs.define(run_ms=5000)
    runs.ask(start := runs.starting())
    runs.report(runs.take()[0], steps=(receive(b"m"), receive(b"other")))
    runs.advance(1)
    send(runs, start, b"first")
    runs.advance(5)
    assert not send(runs, start, b"second").existed
    assert read_one(runs, runs.take()[0]) == b"first"
    runs.audit()


@pytest.mark.parametrize("task_is", ["over", "held", "lost", "followed", "continued"])
def test_a_stop_returns_only_messages_that_no_task_can_have_seen(runs, task_is):
    runs.define(lease_ms=1000, attempts=3)
    send(runs, start := runs.starting())
    what = {"held": "GO_ON", "lost": "GO_ON", "continued": "CONTINUE"}.get(task_is, "WAIT")
    runs.report(runs.take()[0], NextRunAction[what], steps=(receive(b"m"), receive(b"m")))
    if task_is == "lost":
        runs.advance(1)
        runs.advance(1)
        assert runs.state(start.run) == RunState.READY
    elif task_is == "followed":
        runs.report(runs.take()[0])
    runs.order(start.run, RunControlAction.CANCEL)
    assert runs.get(start.run).summary.messages == (task_is == "over")
    runs.audit()


@pytest.mark.parametrize("is_automatic", [False, True])
def test_a_restart_has_the_version_of_its_caller(runs, is_automatic):
    runs.define()
    send(runs, start := runs.starting(version=1))
    read_one(runs, task := runs.take()[0])
    if is_automatic:
        send(runs, start._replace(version=2))
    runs.report(task, NextRunAction.COMPLETE, 2)
    if not is_automatic:
        send(runs, start._replace(version=2))
    assert not runs.take(version=1)
    assert runs.take(version=2)[0].version == 2
    runs.audit()


@interpreted_only("it patches the server")
@pytest.mark.parametrize("labels", [(), (READS_LARGE,)])
def test_a_refused_message_restarts_nothing(runs, monkeypatch, labels):
    monkeypatch.setattr(refusals, "bytes_max_of", lambda run: RUN_BYTES_MAX * run.size_class + 100)
    runs.define()
    send(runs, start := runs.starting(data=b"in"), bytes(50))
    runs.report(runs.take(labels=labels)[0], NextRunAction.COMPLETE, output=b"7")
    before = runs.get(start.run)
    assert send(runs, start, bytes(49)).reason is Reason.CONDITION_FAILED
    assert runs.get(start.run) == before
    assert not send(runs, start, bytes(48)).existed


@pytest.mark.parametrize("has_continued", [False, True])
def test_restarts_note_once_that_they_skip_events(runs, has_continued):
    runs.define()
    send(runs, start := runs.starting())
    steps = () if has_continued else (done(b"e")._replace(kind=StepKind.EVENT),)
    for _ in range(2):
        if has_continued:
            cursors = RunHistoryEntry(EVENT_CURSORS, b"[]")
            runs.report(runs.take()[0], NextRunAction.CONTINUE, notes=(cursors,))
        send(runs, start)
        runs.report(runs.take()[0], NextRunAction.COMPLETE, steps=steps)
        assert [note.kind for note in runs.get(start.run).notes] == [b"continued", b"skipped"]


def test_a_restart_does_not_erase_an_unfinished_rollback(runs):
    runs.define()
    send(runs, start := runs.starting())
    runs.report(runs.take()[0], steps=(receive(b"other"),), memo=COMPENSATES)
    runs.order(start.run, RunControlAction.FORCE_CANCEL)
    assert send(runs, start).reason is Reason.CONDITION_FAILED
    assert runs.get(start.run).summary.messages == 1


def test_posts_beyond_the_limit_are_noted_once(runs):
    runs.define()
    sender, run = runs.held(), runs.start()
    for number, count in enumerate((MESSAGES_MAX, 3), 1):
        posts = (RunSendSignal(NS, run, b"m", b"1"),) * count
        runs.report(sender, NextRunAction.GO_ON, number, posts=posts)
    runs.report(runs.take()[0], NextRunAction.CONTINUE)
    found = runs.get(run)
    assert (found.summary.state, found.summary.messages) == (RunState.READY, MESSAGES_MAX)
    assert [note.kind for note in found.notes] == [b"continued", b"skipped"]


async def test_event_cursors_outlast_other_notes_and_an_export(runs):
    runs.define()
    cursors = RunHistoryEntry(EVENT_CURSORS, b"c" * 2000)
    runs.report(runs.held(), NextRunAction.CONTINUE, notes=(cursors,))
    task = runs.take()[0]
    for number in range(1, 12):
        runs.report(task, NextRunAction.GO_ON, number, notes=(RunHistoryEntry(b"n", b""),) * 100)
    for each in (runs, await copy_of(runs)):
        assert notes_of(each, task.run)[0].detail == cursors.detail
