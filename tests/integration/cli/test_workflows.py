"""`flo workflow` and `client.workflow`, on one node with its engine."""

import json

import pytest

import flo
from bench.harness.local_cluster import LocalCluster
from flo._validation.workflow_texts import heading_of
from flo.wire.messages.workflow import WorkflowListRuns
from flo.wire.runs import workflow as codecs

GATE = """\
kind: Workflow
name: gate
version: 1.10
start:
  waitForSignal: {type: go}
  transitions: {success: flo.Completed}
output: $.steps._start.output
"""


@pytest.fixture(scope="module")
def live_cluster(tmp_path_factory):
    with LocalCluster(nodes=1, partitions=4, parent_dir=tmp_path_factory.mktemp("live")) as node:
        yield node


@pytest.fixture
def gate(live):
    assert live.json("workflow", "create", "-f", "-", stdin=GATE.encode()) == {
        "name": "gate",
        "version": "1.10",
    }
    return live


def test_a_run_by_its_name(gate):
    assert gate.text("workflow", "run", "gate", "--input", "[1]", "-r", "my run") == "my run\n"
    assert gate.error("workflow", "start", "gate", "-r", "my run")["code"] == "CONDITION_FAILED"
    assert gate.json("run", "show", "my run")["function"] == "@workflow/gate"
    gate.text("workflow", "signal", "my run", "--type", "go", "--payload", '{"a":1}')
    run = gate.json("workflow", "status", "my run", "--wait")
    assert (run["input"], json.loads(run["output"]), run["error"]) == ("[1]", {"a": 1}, None)
    assert "status    completed\n" in gate.text("workflow", "get", "my run")
    assert "has ended" in gate.error("workflow", "signal", "my run", "go", exit_code=3)["message"]
    assert gate.json("workflow", "cancel", "my run", exit_code=1)["status"] == "completed"
    history = gate.json("workflow", "history", "my run", "-l", "1")
    assert ([each["type"] for each in history["events"]], history["more"]) == (
        ["workflow_started"],
        True,
    )
    assert gate.text("workflow", "runs", "-w", "gate").startswith("my run\tgate\tcompleted\t")


def test_waiting_for_a_run_that_is_cancelled(gate):
    run_id = gate.json("workflow", "start", "gate", "-k", "k")["run_id"]
    assert gate.text("workflow", "cancel", run_id, "-r", "no \x1b[2J stock") == "cancelled\n"
    waited = gate("workflow", "start", "gate", "-k", "k", "--wait")
    assert (waited.exit_code, waited.stdout) == (1, "")
    for shown in (
        waited.stderr,
        *[gate.text("workflow", each, run_id) for each in ("get", "history")],
    ):
        assert "stock" in shown
        assert "\x1b" not in shown


def test_sync_and_disable(live, tmp_path):
    file = tmp_path / "gate.yml"
    file.write_text(GATE)
    assert live.text("workflow", "sync", str(tmp_path)) == "created gate, version 1.10\n"
    file.write_text(GATE + "# changed\n")
    same = live("workflow", "sync", str(file))
    assert same.stdout == "unchanged gate, version 1.10\n"
    assert "change its version" in same.stderr
    file.write_text(GATE.replace("1.10", "1.1"))
    assert live.json("workflow", "sync", str(file))["action"] == "updated"
    assert live.text("workflow", "definition", "gate", "-v", "1.10") == GATE
    file.write_text(GATE.replace("flo.Completed", "nowhere"))
    assert "line 6" in live.error("workflow", "sync", str(file), exit_code=3)["message"]
    live.text("workflow", "disable", "gate")
    assert live.text("workflow", "ls").startswith("gate\t1.1\tdisabled\t")
    assert "is disabled" in live.error("workflow", "start", "gate", exit_code=3)["message"]
    live.text("workflow", "enable", "gate")
    assert live.text("workflow", "start", "gate").startswith("r")


@pytest.mark.parametrize(
    ("arguments", "exit_code", "words"),
    [
        (("start", "gate"), 1, "create it first"),
        (("start", "gate", "{"), 2, "INPUT is not JSON"),
        (("start", "g" * 201), 2, "at most 200"),
        (("status", "nobody"), 1, "there is no run 'nobody'"),
        (("history", "nobody"), 1, "there is no run 'nobody'"),
        (("signal", "nobody"), 2, "TYPE"),
        (("list-runs", "gate"), 1, "no such workflow"),
        (("definition", "gate"), 1, "no such workflow"),
        (("disable", "gate"), 1, "no workflow 'gate'"),
        (("create", "-"), 2, "has no name"),
    ],
)
def test_mistakes(live, arguments, exit_code, words):
    assert words in live.error("workflow", *arguments, exit_code=exit_code)["message"]


async def test_the_client(live_cluster, flo_namespace):
    async with flo.FloClient(live_cluster.endpoints) as base:
        workflow = base.with_namespace(flo_namespace).workflow
        await workflow.sync(GATE + "idempotency: required\n")
        with pytest.raises(flo.BadRequestError, match="requires an idempotency key"):
            await workflow.start("gate")
        run_id = await workflow.start("gate", None, flo.WorkflowStartOptions(idempotency_key="k"))
        with pytest.raises(flo.RequestTimeoutError, match="continues"):
            await workflow.wait(run_id, timeout_ms=20)
        assert "completed_at" not in await workflow.status(run_id)
        with pytest.raises(flo.NotFoundError):
            await base.workflow.status(run_id)
        assert await base.workflow.history(run_id) == b""
        request = WorkflowListRuns(flo_namespace.encode())
        (run,) = codecs.LIST_RUNS.decode_result(await workflow.list_runs(), request).runs
        assert run.run.decode() == run_id
        assert (await workflow.list_definitions()).endswith(bytes(3))
        with pytest.raises(flo.ValidationError, match="expected one of pending"):
            await workflow.runs(flo.WorkflowListRunsOptions(status_filter="done"))
        with pytest.raises(flo.ValueTooLargeError, match="child workflow"):
            await workflow.create("gate", bytes(600_000))


@pytest.mark.parametrize(
    "text",
    [
        '{\n\t"start": {"name": "inner"}, "name": "a#b", "version": 1.10}',
        "start:\n  name: inner\n  list: [version, 3]\n'name': \"a#b\" # c\nversion: 1.10\n",
        "x: &n a#b\nname: *n\nversion: >-\n  1.10\n",
    ],
)
def test_only_the_outermost_fields_name_a_definition(text):
    assert heading_of(text.encode()) == ("a#b", "1.10", "")


@pytest.mark.parametrize("text", [b"name: a", b"name: [", b"\xff", b"[" * 100_000, b"- name\n- a"])
def test_a_text_without_a_name_and_version_is_a_value_error(text):
    with pytest.raises(ValueError, match="the definition"):
        heading_of(text)
