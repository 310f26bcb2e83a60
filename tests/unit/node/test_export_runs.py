"""The client's export and import of runs, between two small clusters."""

import copy
import random
from contextlib import suppress

import pytest

from flo import FloError, Reason, ServerError, UnavailableError, ValidationError
from flo._export import exporter
from flo._export import outbox as _export_posts
from flo._export.documents import to_rows
from flo.wire import KvIncr, Refusal
from flo.wire.errors import ProtocolError
from flo.wire.messages import run as wire
from flo.wire.messages.export import IMPORT_FINISH, ExportRead, ExportRowKind, ImportRows
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepStatus
from tests.releases.every_run import write_runs
from tests.unit.node.export_kit import Client, exported, restore
from tests.unit.node.run_kit import NS, Runs, call, done, receive


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(_export_posts, "_POLL_S", 0)


@pytest.fixture
def other():
    other = Runs()
    yield other
    other.audit()


async def every_run(runs):
    await write_runs(Client(runs))
    return [each for each in await exported(runs, namespace="runs") if "function" in each]


def small_pages(body):
    return body._replace(max_bytes=1)


async def test_pages_scopes_and_interruptions_give_the_same_objects(runs):
    await every_run(runs)
    for number in range(8):
        runs.start(slot=number % 4)
    whole = await exported(runs)
    assert await exported(runs, small_pages) == whole
    for at, last in enumerate(whole):
        assert await exported(runs, after=last) == whole[at + 1 :]
    of_f = [each for each in whole if each.get("function", "").startswith("f")]
    assert await exported(runs, prefix="f") == of_f
    assert len(await exported(runs, namespace="shop", prefix="f")) == 9


async def test_runs_keep_their_place_in_line_and_old_tasks_are_stale(runs, other):
    task = runs.held()
    ids = [b"\x00\x01" + random.Random(number).randbytes(14) for number in range(200)]
    for run in ids:
        runs.ask(wire.RunStart(NS, run, b"f", b""))
    assert (await restore(other, await exported(runs))).written == 202
    assert [each["run"] for each in (await exported(other))[2:]] == list(map(format_id, ids))
    taken = other.take(limit=256)
    assert [each.run for each in taken] == [task.run, *ids]
    assert (taken[0].attempt, taken[0].failures) == (2, 0)
    assert isinstance(other.report(task, NextRunAction.COMPLETE), Refusal)


@pytest.mark.parametrize("child_is", ["running", "ended", "missing", "left"])
async def test_no_caller_waits_for_ever(runs, other, child_is):
    parent, child = runs.held(), runs.starting(slot=2)
    runs.report(parent, steps=(call(child.run),), posts=(child,))
    objects = [each for each in await exported(runs) if not each.get("parent")]
    if child_is == "ended":
        runs.report(runs.take(slot=2)[0], NextRunAction.COMPLETE, output=b"42")
    if child_is != "missing":
        objects += [each for each in await exported(runs) if each.get("parent")]
    await restore(other, objects)
    if child_is == "left":
        other.order(parent.run, RunControlAction.CANCEL)
        assert other.state(child.run) == RunState.CANCELLED
        return
    if child_is == "running":
        assert other.state(parent.run) == RunState.WAITING
        other.report(other.take(slot=2)[0], NextRunAction.COMPLETE, output=b"42")
    (step,) = other.take()[0].steps
    end = (StepStatus.DROPPED, b"") if child_is == "missing" else (StepStatus.DONE, b"42")
    assert (step.status, step.output) == end


async def test_an_export_has_the_effects_of_undelivered_posts_or_fails(runs, monkeypatch):
    with monkeypatch.context() as stuck:
        stuck.setattr(_export_posts, "STALLED_S", 0)
        stuck.setattr(runs.cluster.nodes[2], "send", lambda *_: True)
        stuck.setattr(runs.cluster.nodes[2], "send_packed", lambda *_: True)
        posts = tuple(KvIncr(NS, b"%d" % number) for number in range(20))
        runs.cluster.run(wire.KvCommitWithOutbox(NS, 1, posts=posts), node=2)
        stuck.setattr(runs, "ask", lambda body: runs.cluster.run(body, node=1 + body.partition % 2))
        with pytest.raises(UnavailableError, match="partition 1 has not delivered"):
            await exported(runs)
    values = [each["value_base64"] for each in await exported(runs) if each["type"] == "key"]
    assert values == ["AQAAAAAAAAA="] * 20


@pytest.mark.parametrize("reason", [Reason.MALFORMED, Reason.UNKNOWN_OP])
async def test_the_refusal_of_one_old_node_does_not_hide_runs(runs, reason):
    def refuse(body, partitions=range(4)):
        if body.after and body.partition in partitions:
            raise ServerError("too old", reason=reason)
        return body

    assert await exported(runs, refuse) == []
    with pytest.raises(ServerError, match="too old"):
        await exported(runs, lambda body: refuse(body, [0]))


def large_run(runs):
    task = runs.held()
    for number in range(1, 4):
        runs.report(task, NextRunAction.GO_ON, number, steps=(done(b"large", bytes(1 << 20)),))
    runs.report(task, number=4, steps=(receive(b"go"), receive(b"never")))
    return task.run


@pytest.mark.parametrize("is_removed", [False, True])
async def test_a_large_run_may_change_between_its_pages(runs, other, is_removed):
    run, changed = large_run(runs), []

    def change(body):
        if body.after[:1] == (ExportRowKind.RUN,) and not changed:
            changed.append(runs.send(run, b"go", b"now"))
            runs.report(runs.take()[0], steps=(done(b"later"),))
            if is_removed:
                runs.order(run, RunControlAction.CANCEL)
                runs.advance(100_000)
        return body

    await restore(other, await exported(runs, change))
    if is_removed:
        assert not other.audit()
    else:
        assert other.take()[0].step_count == 5
        assert other.ask(wire.RunGet(NS, run, 3)).steps[0].output == b"now"


def next_round(runs, run, data):
    """Continues a `large_run` as new, with other large steps."""
    runs.send(run, b"go", b"")
    runs.report(runs.take()[0], NextRunAction.CONTINUE, output=data)
    (task,) = runs.take()
    for number in range(1, 4):
        runs.report(task, NextRunAction.GO_ON, number, steps=(done(data, bytes(1 << 20)),))
    runs.report(task, number=4, steps=(receive(b"go"),))


async def test_a_large_run_that_continues_between_its_pages_is_read_again(runs):
    run, changed = large_run(runs), []

    def change(body):
        if body.after[:1] == (ExportRowKind.RUN,) and not changed:
            changed.append(next_round(runs, run, b"second"))
        return body

    _, found = await exported(runs, change)
    assert [found["input"], *[step["id"] for step in found["steps"][:3]]] == ["second"] * 4
    assert found == (await exported(runs))[1]


async def test_an_export_names_a_run_that_continues_during_every_reading(runs, monkeypatch):
    monkeypatch.setattr(exporter, "_READINGS_MAX", 2)
    run = large_run(runs)

    def change(body):
        if body.after[:1] == (ExportRowKind.RUN,):
            next_round(runs, run, b"again")
        return body

    with pytest.raises(UnavailableError, match=f"flo run pause {format_id(run)}"):
        await exported(runs, change)


async def test_an_interrupted_import_shows_no_half_run_and_repeats_none(runs, other):
    runs.define(keep_ms=1)
    first = runs.held().run
    large = large_run(runs)
    objects = await exported(runs)

    def interrupt(body):
        if any(number == 3 for number, _ in body.rows):
            raise FloError("interrupted")
        return body

    with pytest.raises(FloError, match="interrupted"):
        await restore(other, objects, interrupt)
    assert [run.id for run in other.audit()] == [first]
    other.report(other.take()[0], NextRunAction.COMPLETE)
    other.advance(1)
    result = await restore(other, objects)
    assert (result.written, result.there) == (1, 2)
    assert [run.id for run in other.audit()] == [large]


async def test_what_exists_stays_and_times_go_on(runs, other):
    objects = await every_run(runs)
    other.advance(100_000)
    result = await restore(other, objects)
    assert (result.expired, result.count) == (3, len(objects))
    other.advance(1)
    assert {run.state for run in other.audit()} == {RunState.READY, RunState.TIMED_OUT}
    objects[0]["attempts"] = 9
    assert (await restore(runs, objects)).problems == (
        "function 'again' in namespace 'runs' exists already",
    )
    result = await restore(runs, objects, overwrite=True)
    assert (result.written, result.there) == (1, len(objects) - 1)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"run": "7"}, "'run' must be the id of a run"),
        ({"state": "delayed"}, "needs 'until_ms'"),
        ({"state": "failed"}, "'ended_ms'"),
        ({"steps": [{"kind": "call", "status": "open"}]}, "needs the field 'child'"),
        ({"steps": [{"kind": "sleep", "status": "open"}] * 1001}, "1001 of them open"),
        ({"steps": [{"kind": "nap"}]}, r"steps\[0\]: 'kind' must be one of"),
        ({"notes": {}}, "a list of objects"),
        ({"colour": 1}, "unknown field 'colour'"),
    ],
)
async def test_a_mistake_is_named(runs, change, words):
    runs.start()
    with pytest.raises(ValidationError, match=words):
        await restore(runs, [(await exported(runs))[1] | change])


def use_all(runs):
    """Takes every run through orders and its times, which must find all that they rely on."""
    for order in (RunControlAction.RESUME, RunControlAction.RETRY, RunControlAction.CANCEL):
        for run in runs.audit():
            runs.ask(wire.RunControl(run.namespace, run.id, order, 0))
        runs.advance(4000)
    runs.advance(100_000)
    assert not any(runs.partition(number).stop_reason for number in range(4))


async def test_no_edited_document_harms_a_replica(runs, other):
    objects, chance = await every_run(runs), random.Random(1)
    await restore(other, [each for each in objects if each["type"] == "function"])
    found = [each for each in objects if each["type"] == "run"]
    (waiting,) = [each for each in found if "steps" in each]
    odd = [None, 0, 1, 10_000, 2**46, 2**64, -1, 1.5, True, "", "approval", "\ud800", [], [1], {}]
    written = 0
    for number in range(1000):
        run = copy.deepcopy(chance.choice([waiting, chance.choice(found)]))
        run["run"] = run["run"][:-4] + f"{number:04}"
        target = chance.choice([run, run, *run.get("steps", []), *run.get("messages", [])])
        like = chance.choice(found if target is run else waiting["steps"])
        name = chance.choice(list(like))
        target[name] = chance.choice([like[name], chance.choice(odd)])
        try:
            written += (await restore(other, [run])).written
        except ValidationError:
            continue
    assert 200 < written < 900
    await exported(other)
    use_all(other)


async def test_no_row_or_place_harms_a_replica(runs, other):
    objects, chance = await every_run(runs), random.Random(2)
    await restore(other, [each for each in objects if each["type"] == "function"])
    found = [to_rows(each) for each in objects if each["type"] == "run"]
    odd = [None, True, "text", {}, (), b"", b"\x00", bytes(16), *range(18), 2**46, 2**64 - 1]
    for number in range(1000):
        parts = [list(part) for part in chance.choice([found[-1], chance.choice(found)])]
        partition = parts[0][4][1] % 4
        for part in parts:
            part[4] = part[4][:14] + number.to_bytes(2)
        part = chance.choice(parts)
        part[chance.randrange(len(part))] = chance.choice(odd)
        if number % 5 == 0:
            chance.shuffle(parts)
        other.ask(ImportRows(partition, 1, 0, tuple(enumerate(parts))))
        place = (int(ExportRowKind.RUN), *part[1:5], chance.choice([b"\x0f\xff", *odd]))
        with suppress(ProtocolError):
            other.ask(ExportRead(partition, 1, after=place))
    for partition in range(4):
        while other.ask(ImportRows(partition, 1, IMPORT_FINISH, ())).more:
            pass
    assert len(other.audit()) > 100
    use_all(other)
