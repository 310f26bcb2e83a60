"""Runs go on during an export. After an import their work may be repeated, but is not missing."""

import tempfile

import pytest

from flo import FloError
from flo._export import outbox, readings
from flo._export.exporter import export_objects
from flo.wire import KvIncr
from flo.wire.messages import engine
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.workflow_terms import function_name, program_key
from flo.wire.routing import partition_of
from flo.wire.run_terms import NextRunAction, RunState
from tests.unit.node.export_kit import Client, exported, restore
from tests.unit.node.run_kit import NS, Runs, call, done, receive

PAID = (KvIncr(NS, b"paid"),)


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(outbox, "_POLL_S", 0)


async def exported_during(runs, change):
    """Calls `change` when all keys have been read."""
    runs.ask(KvIncr(NS, b"first"))
    objects = export_objects(Client(runs), None, "", None)
    first = await anext(objects)
    change()
    return [first, *[each async for each in objects]]


async def copy_during(runs, change):
    other = Runs()
    assert not (await restore(other, await exported_during(runs, change))).problems
    other.audit()
    return other


@pytest.mark.parametrize("then", [NextRunAction.GO_ON, NextRunAction.COMPLETE])
@pytest.mark.parametrize("is_new", [False, True])
async def test_a_step_whose_write_is_missing_runs_again(runs, then, is_new):
    held = [] if is_new else [runs.held()]

    def pay():
        runs.define(b"new")
        held.append(runs.held(b"new"))
        runs.report(held[0], then, steps=(done(b"pay"),), posts=PAID)

    other = await copy_during(runs, pay)
    assert "paid" not in [each.get("key") for each in await exported(other)]
    (task,) = other.take(b"new" if is_new else b"f")
    assert (task.run, task.input, task.steps) == (held[0].run, b"in", ())


async def test_a_step_that_ends_as_the_runs_are_read_comes_with_its_write(runs):
    held = [runs.held()]

    def pay(body):
        if held and len(body.after) > 1:
            runs.report(held.pop(), NextRunAction.GO_ON, steps=(done(b"pay"),), posts=PAID)
        return body

    key, _, run = await exported(runs, pay)
    assert (key.get("key"), len(run["steps"])) == ("paid", 1)


@pytest.mark.parametrize("key", [b"", b"key"])
async def test_a_child_that_will_be_called_again_with_another_id_is_left_out(runs, key):
    """With a key it gets the same id, by which others may have sent it messages."""
    runs.define(b"child")
    parent, child = runs.held(), runs.starting(b"child", idempotency_key=key)
    other = await copy_during(
        runs, lambda: runs.report(parent, steps=(call(child.run),), posts=(child,))
    )
    assert [task.steps for task in other.take()] == [()]
    assert [task.run for task in other.take(b"child")] == ([child.run] if key else [])


async def test_a_run_of_a_workflow_that_is_deployed_meanwhile_has_its_program(runs):
    name = function_name(b"w")
    slot = partition_of(NS, name, 4)

    def deploy(serial):
        keys = system_key(name, b"head"), program_key(b"w", serial)
        writes = tuple(engine.SystemKeyChange(key, b"%d" % serial) for key in keys)
        runs.ask(engine.SystemKeysCommit(NS, slot, writes=writes))
        runs.rule(name, version=serial)
        runs.start(name, slot)

    deploy(1)
    objects = await exported_during(runs, lambda: deploy(2))

    def found(kind, field):
        return [it[field] for it in objects if it["type"] == kind and field in it]

    assert found("run", "version") == [1, 2]
    assert found("system", "value") == ["2", "1", "2"]
    assert found("function", "version") == [2]


async def test_a_run_that_is_removed_meanwhile_runs_again(runs):
    runs.define(keep_ms=1)
    task = runs.held()

    def end():
        runs.report(task, NextRunAction.COMPLETE, steps=(done(b"pay"),), posts=PAID)
        runs.advance(1)
        assert not runs.audit()

    assert (await copy_during(runs, end)).state(task.run) == RunState.READY


async def test_messages_that_arrive_meanwhile_are_received_again(runs):
    task = runs.held()
    runs.send(task.run, b"go", b"same"), runs.send(task.run, b"later", b"old")
    runs.report(task, steps=(receive(b"go"), receive(b"go")), amount=2)

    def send():
        runs.send(task.run, b"go", b"same"), runs.send(task.run, b"later", b"new")
        runs.report(runs.take()[0], NextRunAction.GO_ON, steps=(done(b"pay"),), posts=PAID)

    other = await copy_during(runs, send)
    (again,) = other.take()
    other.report(again, NextRunAction.GO_ON, steps=(receive(b"later"),) * 3)
    outputs = [step.output for step in other.ask(wire.RunGet(NS, task.run, 0)).steps]
    assert outputs == [b"same", b"same", b"old", b"new", b""]


async def test_the_system_keys_of_a_home_are_of_one_reading(runs):
    def put(value, *keys):
        for home, name in keys:
            change = engine.SystemKeyChange(system_key(home, name), value)
            runs.ask(engine.SystemKeysCommit(NS, partition_of(NS, home, 4), writes=(change,)))

    put(b"early", (b"old", b"b"))
    late = [(b"new", b"a"), (b"old", b"a"), (b"old", b"b"), (b"old", b"c")]
    objects = await exported_during(runs, lambda: put(b"late", *late))
    found = [(it["home"], it["name"], it["value"]) for it in objects if it["type"] == "system"]
    assert found == [("new", "a", "late"), ("old", "b", "early")]


async def test_many_runs_go_through_a_temporary_file(runs, monkeypatch, tmp_path):
    runs.start()
    whole = await exported(runs)
    monkeypatch.setattr(readings, "_MEMORY_BYTES", 1)
    assert await exported(runs) == whole
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with pytest.raises(FloError, match="set TMPDIR"):
        await exported(runs)
