"""What `client.action` and `ActionWorker` do beyond the official package."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

import flo.sync
from cluster.testing import EmbeddedCluster
from flo import (
    ActionContext,
    ActionInfo,
    ActionInvokeOptions,
    ActionListRunsOptions,
    ActionRegisterOptions,
    ActionRunStatus,
    ActionType,
    ActionWorker,
    FloClient,
    NotConnectedError,
    RunStatus,
    ValidationError,
    ValueTooLargeError,
)
from flo._worker import action_loop as _action_loop
from tests.integration.kit import eventually


@pytest.fixture
async def client(flo_cluster: EmbeddedCluster, flo_namespace: str) -> AsyncIterator[FloClient]:
    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        await client.action.register("a")
        yield client


async def served(
    client: FloClient, worker: ActionWorker, options: ActionInvokeOptions | None = None
) -> ActionRunStatus:
    """The end of one run."""
    run = (await client.action.invoke("a", b"", options)).run_id

    async def has_ended() -> bool:
        return (await client.action.status(run)).status > RunStatus.RUNNING

    async with asyncio.TaskGroup() as tasks, worker:
        tasks.create_task(worker.start())
        await eventually("the run has ended", has_ended)
    return await client.action.status(run)


async def cancelled(_ctx: ActionContext) -> None:
    raise asyncio.CancelledError


@pytest.mark.parametrize(
    ("handler", "words", "attempts"),
    [
        (lambda _: asyncio.sleep(0, bytes(2 << 20)), "2097152 bytes: at most 1048576", 1),
        (lambda _: asyncio.sleep(0, {"a": 1j}), "cannot be stored as JSON", 1),
        (lambda _: asyncio.Event().wait(), "longer than 0.5 s", 1),
        (lambda _: b"", "async def", 1),
        (cancelled, "was cancelled", 2),
    ],
)
@pytest.mark.extended(after=1)
async def test_a_faulty_handler_fails_its_run(
    client: FloClient, handler: flo.ActionHandler, words: str, attempts: int
) -> None:
    worker = client.new_action_worker(action_timeout=0.5 if "longer" in words else 60)
    worker.register_action("a", handler, ActionRegisterOptions(max_retries=2))
    ended = await served(client, worker)
    assert (ended.status, ended.attempt) == (RunStatus.FAILED, attempts)
    assert words in (ended.error_message or "")


async def test_auto_touch_notices_that_the_run_has_ended(client: FloClient) -> None:
    worker = client.new_action_worker(worker_id="w", auto_touch=True, labels={"gpu": True})
    noticed: list[bool] = []

    @worker.action("a", ActionRegisterOptions(timeout_ms="3s"))
    async def handle(ctx: ActionContext) -> bytes:
        await client.worker.complete("w", "a", ctx.task_id, b"first")
        await eventually("a touch is refused", lambda: asyncio.sleep(0, ctx.cancelled))
        noticed.append(True)
        return b"late"

    ended = await served(client, worker, ActionInvokeOptions(labels={"gpu": True}))
    assert (ended.output, ended.outcome, noticed) == (b"first", "success", [True])


async def test_a_drained_worker_finishes_and_leaves(
    client: FloClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_action_loop, "HEARTBEAT_S", 0.1)
    worker = client.new_action_worker(worker_id="w")

    async def is_listed() -> bool:
        return [each.task_types for each in (await client.worker.list()).workers] == [("a",)]

    @worker.action("a")
    async def handle(_ctx: ActionContext) -> str:
        await client.worker.deregister("w")
        await eventually("the worker registers again", is_listed)
        await client.worker.drain("w")
        return "done"

    run = (await client.action.invoke("a", b"")).run_id
    await worker.start()
    assert (await client.action.status(run)).output == b"done"
    assert (await client.worker.list()).workers == []


async def test_a_worker_ends_with_its_client(client: FloClient) -> None:
    worker = client.new_action_worker()
    worker.register_action("a", lambda _: client.close())
    await client.action.invoke("a", b"")
    with pytest.raises(NotConnectedError):
        await worker.start()


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"priority": 256}, "0 to 255"),
        ({"delay_ms": "soon"}, "delay_ms"),
        ({"labels": {"a": [1]}}, "label 'a'"),
        ({"labels": dict.fromkeys("abcdefghijklmnopq")}, "0 to 16"),
    ],
)
async def test_bad_options(client: FloClient, options: dict[str, Any], words: str) -> None:
    with pytest.raises(ValidationError, match=words):
        await client.action.invoke("a", b"", ActionInvokeOptions(**options))


def test_the_blocking_client(flo_cluster: EmbeddedCluster, flo_namespace: str) -> None:
    with flo.sync.FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        action, largest = client.action, bytes(1 << 20)
        action.register("a", options=ActionRegisterOptions(timeout_ms="1m", owner="me"))
        assert action.list().actions == [ActionInfo("a", ActionType.USER, 60_000, 3, "me")]
        later = ActionInvokeOptions(idempotency_key="k", delay_ms="1h")
        (delayed,) = {action.invoke("a", b"", later).run_id for _ in range(2)}
        with pytest.raises(ValueTooLargeError, match="1048577"):
            action.invoke("a", largest + b"x")
        run = action.invoke("a", largest).run_id
        task = client.worker.await_task("w", ["a"]).task
        assert task is not None
        client.worker.complete("w", "a", run, task.payload)
        assert action.status(run).output == largest
        pending = action.list_runs("a", ActionListRunsOptions(status=RunStatus.PENDING))
        assert [each.run_id for each in pending.runs] == [delayed]
