"""Answers a call of the engine: checks it, and serves the task that it names as a worker would."""

import asyncio
import json
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from flo._rpc.retry_loop import insist
from flo._util.asgi import Message, Receive, Send
from flo._util.default_executor import more_threads
from flo._worker.loop import LEAVE_S
from flo.exceptions import FloError, NotFoundError
from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.functions._store import push as pushing
from flo.functions._store.arguments import id_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.leases import RunLeaseRenewer, give_back, touch
from flo.functions._store.values import cut, text_of
from flo.functions.app import App, Function
from flo.functions.worker import CONCURRENCY_MAX
from flo.wire.messages.run import Lease, RunDetails, RunGet, RunSummary, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import NAME_BYTES_MAX

_PATIENCE_S = 30.0
"""How long a call waits for a cluster that is unavailable, before its task begins."""

_logger = logging.getLogger("flo.worker")


class _RefusalError(Exception):
    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


def _over() -> _RefusalError:
    return _RefusalError(409, "TASK_OVER", "this task was already executed, or is being executed")


class PushRoute:
    def __init__(
        self, gateway: Gateway, app: App, key: str | None, connect: Callable[[], Awaitable[None]]
    ) -> None:
        self._gateway = gateway
        self._app = app
        self._key = key
        self._connect = connect
        # The engine limits the calls, and only a task that it holds gets a concurrency slot.
        self._host = WorkerRuntime(gateway, b"endpoint", CONCURRENCY_MAX)
        self.blocks = self._host.blocks
        self._serving: set[Lease] = set()

    def set_state(self, state: object) -> None:
        """The value of the app's lifespan."""
        self._host.state = state

    def close(self) -> None:
        self._host.close()

    async def answer(self, scope: Message, receive: Receive, send: Send) -> None:
        headers = [(b"content-type", b"application/json"), (b"allow", b"POST")]
        try:
            notice = await self._admit(scope, receive)
            await self._serve(notice)
            status, body = 200, json.dumps({"task": notice.task}).encode()
        except _RefusalError as refusal:
            error = {"code": refusal.code, "message": str(refusal)}
            status, body = refusal.status, json.dumps({"error": error}).encode()
        headers.append((b"content-length", b"%d" % len(body)))
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    async def _admit(self, scope: Message, receive: Receive) -> pushing.TaskNotification:
        if scope["method"] != "POST":
            raise _RefusalError(
                405,
                "METHOD_NOT_ALLOWED",
                "this URL accepts only POST requests, with tasks from Flo's engine",
            )
        body = await _body(receive)
        if self._key is not None:
            given = dict(scope["headers"]).get(pushing.SIGNATURE_HEADER.encode(), b"")
            if flaw := pushing.flaw_of_signature(text_of(given), self._key, body, time.time()):
                raise _RefusalError(401, "SIGNATURE_INVALID", flaw)
        if (notice := pushing.notice_of(body)) is None:
            raise _RefusalError(
                400, "VALIDATION_ERROR", "the request body is not a valid task from Flo's engine"
            )
        if notice.namespace != (own := text_of(self._gateway.namespace)):
            message = (
                f"this endpoint serves the namespace {own!r}: use a separate URL for each namespace"
            )
            raise _RefusalError(404, "FUNCTION_NOT_FOUND", message)
        return notice

    async def _serve(self, notice: pushing.TaskNotification) -> None:
        lease = Lease(id_of(notice.run), notice.task)
        if lease in self._serving:
            raise _over()
        self._serving.add(lease)
        try:
            function, task = await self._task(notice, lease)
            await self._run(FunctionRunAttempt(self._host, function, task), lease)
        except FloError as error:
            message = f"the endpoint cannot use the cluster: {error}"
            raise _RefusalError(503, "UNAVAILABLE", message) from None
        finally:
            self._serving.discard(lease)

    async def _task(
        self, notice: pushing.TaskNotification, lease: Lease
    ) -> tuple[Function[Any, Any], Task]:
        await self._connect()
        until = time.monotonic() + _PATIENCE_S
        read = partial(self._read, lease)
        found = await insist(read, gives_up=lambda: time.monotonic() > until)
        # More steps mean that a copy of this call has reached another process.
        if found is None or found.summary is None or found.summary.step_count != notice.step_count:
            raise _over()
        run = found.summary
        function = self._function_of(run)
        return function, Task(
            *lease,
            run.function,
            found.input,
            run.version,
            run.attempt,
            run.failures,
            function._settings.lease_ms,
            run.created_ms,
            found.parent,
            cut(notice.parent_function, NAME_BYTES_MAX),
            found.memo,
            notice.order,
            run.step_count,
            found.steps,
            run.key,
            found.headers,
            found.scheduled_ms,
            notice.size_class,
        )

    async def _read(self, lease: Lease) -> RunDetails | None:
        """None if the task is over: a call that is sent again must not run the code again."""
        gateway = self._gateway
        with suppress(NotFoundError):
            if not await touch(gateway, slot_of_id(lease.run), pushing.WORKER, [lease]):
                body = RunGet(gateway.namespace, lease.run, 0, whole=True)
                found: RunDetails = await gateway.ask(body, slot_of_id(lease.run))
                return found
        return None

    def _function_of(self, run: RunSummary) -> Function[Any, Any]:
        name = text_of(run.function)
        function = self._app.functions.get(name)
        if function is None:
            lack = f"the app has no function {name!r}"
        elif run.version > function.version:
            lack = f"the run needs version {run.version} of {name!r}, not {function.version}"
        else:
            return function
        raise _RefusalError(404, "FUNCTION_NOT_FOUND", f"{lack}: deploy the code that has it")

    async def _run(self, attempt: FunctionRunAttempt, lease: Lease) -> None:
        """Keeps the lease too, so that the task outlasts the engine that has posted it."""
        working = asyncio.create_task(_work(attempt), name="flo endpoint")
        working.add_done_callback(lambda _: attempt.slot.leave())
        renewer = RunLeaseRenewer(
            self._gateway, slot_of_id(lease.run), pushing.WORKER, _logger, on_loss=attempt.note_stop
        )
        renewer.hold(attempt.task, attempt, working)
        keeping = asyncio.create_task(renewer.run(), name="flo endpoint lease")
        try:
            await asyncio.wait([working])
        finally:
            keeping.cancel()
            if working.cancel():  # The web server has cancelled the call.
                attempt.note_stop(working, is_lost=False)
                with suppress(TimeoutError):
                    async with asyncio.timeout(LEAVE_S):
                        await asyncio.wait([working])
                        if attempt.stopped is None:
                            await give_back(self._gateway, pushing.WORKER, [lease])
        if not working.cancelled():
            working.result()


async def _work(attempt: FunctionRunAttempt) -> None:
    if not attempt.slot.is_taken:
        await attempt.slot.take()
    with more_threads(1):
        await attempt.run()


async def _body(receive: Receive) -> bytes:
    body = bytearray()
    while True:
        message = await receive()
        body += message.get("body", b"")
        if len(body) > pushing.NOTICE_BYTES_MAX:
            text = f"a request from Flo's engine may have at most {pushing.NOTICE_BYTES_MAX} bytes"
            raise _RefusalError(413, "TOO_LARGE", text)
        if not message.get("more_body"):
            return bytes(body)
