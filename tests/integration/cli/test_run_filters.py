"""`flo run ls`, `retry` and `cancel` with a filter."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

import flo
from bench.harness.cluster_view import leaders_of
from flo import App, RunFailedError
from flo.cli.common import output
from flo.cli.runs import run_bulk
from flo.functions._search import bulk
from flo.sync import FloClient
from flo.wire.messages import run as wire
from flo.wire.routing import partition_of_slot, slot_of
from flo.wire.run_terms import BLOCKED, NextRunAction

HOSTILE = "a\x1b[2J\nb"
SHOWN = r"a\x1b[2J\nb"


@pytest.fixture
def client(live, live_cluster):
    with FloClient(live_cluster.endpoints, namespace=live.namespace) as client:
        client.action.register("a")
        yield client


def test_a_failure_is_found_and_its_text_stays_text(live, client, monkeypatch):
    app = App(edition=2)

    @app.function(attempts=1)
    async def broken() -> None:
        raise ValueError(HOSTILE)

    run, worker = client.start(broken, key=HOSTILE), client.new_worker(app)
    client.start("a", key="other")
    with ThreadPoolExecutor() as threads:
        threads.submit(worker.start)
        try:
            with pytest.raises(RunFailedError):
                run.result(60)
        finally:
            worker.stop()
    row = live.text("run", "ls", "--key", HOSTILE).rstrip("\n").split("\t")
    assert (row[0], row[6:]) == (run.id, ["-", SHOWN, f"ValueError: {SHOWN}"])
    (listed,) = live.json("run", "ls", "--function", "broken", "--since", "1h ago")["runs"]
    assert (listed["key"], listed["error"]) == (HOSTILE, f"ValueError: {HOSTILE}")
    assert "in broken" in live.json("run", "show", run.id)["traceback"]
    monkeypatch.setattr(output, "is_terminal", lambda name: name == "stdout")
    table, shown = live.text("run", "ls"), live.text("run", "show", run.id)
    assert table.splitlines()[0].split()[-3:] == ["STEPS", "KEY", "ERROR"]
    assert "\n  Traceback (most recent call last):\n" in shown
    assert "\x1b[2J" not in table + shown


def test_only_ended_runs_are_deleted(live, client, monkeypatch):
    monkeypatch.setattr(bulk, "PAGE_RUNS", 1)
    runs = [client.start("a", key=str(number)) for number in range(3)]
    assert all(run.cancel() for run in runs[1:])
    assert live("run", "delete").exit_code == 2
    for verb in ("delete", "cancel", "retry"):
        refused = live("--key", "1", "run", verb, "--function", "a")
        assert (refused.exit_code, "is the API key" in refused.stderr) == (2, True)
    assert live.text("run", "delete", "--function", "a", "--dry-run") == "would delete 2 runs\n"
    assert live.json("run", "delete", "--function", "a")["changed"] == 2
    assert [each.key for each in client.runs.list("a")] == ["0"]


async def block(endpoints, namespace, count):
    """Blocks ready runs of `a` for an hour, as a worker does that cannot replay them."""
    async with flo.FloClient(endpoints, namespace=namespace) as client:
        gateway = client.runs._gateway
        slot = gateway.home(b"a")
        take = wire.RunTaskPoll(gateway.namespace, slot, (wire.ServedFunction(b"a"),), b"w", count)
        for task in (await gateway.write(take, slot)).tasks:
            head = gateway.namespace, task.run, task.task, 1, b"w", NextRunAction.RELEASE.value
            await gateway.write(wire.RunTaskReport(*head, b"why", BLOCKED, amount=3_600_000), slot)


def test_blocked_runs_are_selected_among_the_delayed(live, live_cluster, client, monkeypatch):
    def keys(*options):
        return "".join(sorted(each["key"] for each in live.json("run", "ls", *options)["runs"]))

    for number in range(7):
        client.start("a", key=str(number), delay=0 if number % 2 else "1h")
    asyncio.run(block(live_cluster.endpoints, live.namespace, 3))
    client.start("a", key="7")
    blocked = ("--state", "blocked")
    assert keys(*blocked) == "135"
    assert keys(*blocked, "--limit", "1") == "5"
    assert keys(*blocked, "--state", "ready") == "1357"
    assert keys(*blocked, "--state", "delayed") == keys("--state", "delayed") == "0123456"
    assert (keys(*blocked, "--key", "1"), keys(*blocked, "--key", "2")) == ("1", "")
    url = f"http://{live_cluster.endpoints.split(',')[0]}/v1/runs"
    query = {"namespace": live.namespace, "state": "blocked"}
    page = httpx.get(url, params=query, trust_env=False, timeout=60)
    assert sorted(each["key"] for each in page.json()["runs"]) == ["1", "3", "5"]
    assert [live("run", verb, *blocked).exit_code for verb in ("retry", "delete")] == [2, 2]
    monkeypatch.setattr(bulk, "PAGE_RUNS", 1)
    assert live.text("run", "cancel", *blocked) == "cancelled 3 runs\n"
    assert keys("--state", "cancelled") == "135"


def test_functions_are_listed_and_deleted(live, client):
    app = App("shop", edition=2)

    @app.function(every="0 0 29 2 *", throttle=(4, 1), throttle_retries=True)
    async def report() -> None: ...

    client.new_worker(app).announce()
    client.start(report)
    rows = [line.split("\t") for line in live.text("function", "ls").splitlines()]
    assert rows == [
        ["a", "-", "active", *"00000-"],
        ["report", "shop", "active", *"10000", "throttle_ms=250 throttle_retries"],
    ]
    assert live.json("function", "list", "--limit", "1")["more"]
    assert live.json("function", "delete", "report") == {"function": "report", "deleted": True}
    (listed,) = live.json("function", "ls", "r")["functions"]
    assert (listed["function"], listed["deleted"], listed["counts"]["ready"]) == ("report", True, 1)
    assert listed["limits"] == {"throttle_ms": 250, "throttle_retries": True}
    assert client.schedules.list() == []
    assert live("function", "delete", "missing").exit_code == 1


def test_runs_are_cancelled_and_retried_with_progress(live, client, monkeypatch):
    for number in range(4):
        client.start("a", key=str(number), labels={"gpu": number > 0})
    assert live.text("run", "ls", "--until", "1h ago") == ""
    assert live.text("run", "cancel", "--function", "a", "--dry-run") == "would cancel 4 runs\n"
    monkeypatch.setattr(run_bulk, "PROGRESS_S", 0)
    monkeypatch.setattr(bulk, "PAGE_RUNS", 1)
    ran = live("run", "cancel", "--label", "gpu=true", "--reason", "no")
    assert (ran.exit_code, ran.stdout) == (0, "cancelled 3 runs\n")
    assert ran.stderr.startswith("flo: cancelled 2 runs so far\n")
    done = live.json("run", "retry", "--state", "cancelled", "--key", "2")
    assert done == {"matched": 1, "changed": 1, "skipped": 0, "dry_run": False}
    assert {each.key for each in client.runs.list(states=["ready"])} == {"0", "2"}


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (["cancel"], "pass RUN, or select runs"),
        (["cancel", "--label", "{}"], "pass RUN, or select runs"),
        (["cancel", "--key", "flo_" + "a" * 52], "pass RUN, or select runs"),
        (["cancel", "--function", ""], "0 bytes"),
        (["cancel", "--key", "", "--function", "a"], "key is empty"),
        (["cancel", "--key", "1", "--key", "2"], "pass the option once"),
        (["cancel", "a", "--state", "ready"], "with --function"),
        (["cancel", "a", "--dry-run"], "takes no filter or --dry-run"),
        (["cancel", "--since", "soon"], "is not a valid time"),
        (["retry", "--function", "a", "--from-step", "0"], "pass RUN instead"),
        (["retry", "--state", "completed"], "pass states among"),
        (["ls", "a", "--function", "b"], "either FUNCTION or --function"),
    ],
)
def test_a_wrong_selection_changes_nothing(live, client, arguments, advice):
    run = client.start("a")
    ran = live("run", *arguments)
    assert (ran.exit_code, ran.stdout) == (2, "")
    assert advice in ran.stderr
    assert run.status().state == "ready"


def test_a_retry_goes_on_through_the_loss_of_a_node(live, live_cluster, client, monkeypatch):
    with ThreadPoolExecutor(10) as threads:
        runs = list(threads.map(client.start, ["a"] * 30))
    assert client.runs.cancel("a").changed == 30
    leader, order, killed = leader_of(live_cluster, live.namespace), bulk.BulkOperation._order, []

    async def order_and_kill(self, *arguments):
        await order(self, *arguments)
        if not killed:
            killed.append(live_cluster.kill(leader))

    monkeypatch.setattr(bulk, "PAGE_RUNS", 10)
    monkeypatch.setattr(bulk.BulkOperation, "_order", order_and_kill)
    try:
        ran = live("--format", "json", "run", "retry", "--state", "cancelled")
        assert json.loads(ran.stdout) == {
            "matched": 30,
            "changed": 30,
            "skipped": 0,
            "dry_run": False,
        }
        for run in runs:
            assert [each.kind for each in run.details().notes] == ["cancelled", "retried"]
    finally:
        live_cluster.start(leader)


def leader_of(cluster, namespace):
    slot = slot_of(namespace.encode(), b"a", cluster.partitions)
    return asyncio.run(leaders_of(cluster))[partition_of_slot(slot, cluster.partitions)]
