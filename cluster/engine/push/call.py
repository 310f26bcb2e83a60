"""One task of a function with an endpoint: posts it, keeps its lease, and reports a failure."""

import asyncio
import json
import logging
import time
from contextlib import suppress
from functools import partial

from cluster.engine.push.http_client import CallError, EndpointClient, shown
from flo._rpc.retry_loop import insist
from flo.exceptions import FloError
from flo.functions._store import push as pushing
from flo.functions._store.endpoints import FLO, HttpEndpointConfig
from flo.functions._store.gateway import Gateway
from flo.functions._store.leases import RunLeaseRenewer, give_back, lease_of
from flo.functions._store.secrets import reveal
from flo.functions._store.values import cut, describe, text_of
from flo.wire.messages.run import RunHistoryEntry, RunTaskReport, Task
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.phrases import ENDPOINT
from flo.wire.run_terms import POSTPONED, TEXT_BYTES_MAX, NextRunAction

FLO_TIMEOUT_MS = 900_000
_OUTAGE_PAUSE_MS = 1000
_FLO_GRACE_MS = 5000
"""An endpoint of an `App` ends a task at its timeout itself, with the better error."""

_logger = logging.getLogger("flo.engine")


class EndpointCall:
    def __init__(
        self,
        poster: EndpointClient,
        gateway: Gateway,
        endpoint: HttpEndpointConfig,
        task: Task,
        worker: bytes,
    ) -> None:
        self._poster = poster
        self._gateway = gateway
        self._endpoint = endpoint
        self._task = task
        self._worker = worker
        self._is_posted = False
        self.is_reporting = False

    def __str__(self) -> str:
        task, namespace = self._task, text_of(self._gateway.namespace)
        return f"run {format_id(task.run)} of {text_of(task.function)!r} in {namespace!r}"

    async def run(self) -> None:
        running = asyncio.current_task()
        assert running is not None
        # An endpoint of an `App` ends the task before it answers, so a lost lease is usual.
        slot = slot_of_id(self._task.run)
        renewer = RunLeaseRenewer(
            self._gateway, slot, self._worker, _logger, loss_level=logging.DEBUG
        )
        renewer.hold(self._task, self, running)
        keeping = asyncio.create_task(renewer.run(), name="flo pusher lease")
        try:
            await (self._post_notice() if self._endpoint.dialect == FLO else self._post_job())
        except CallError as error:
            await self._fail(self._text_of(error), error.retry_after_ms)
        except Exception as error:
            if not isinstance(error, FloError):
                _logger.error("cannot push %s to its HTTP endpoint", self, exc_info=error)
            if isinstance(error, FloError) and error.retryable:  # The endpoint is not to blame.
                await self._fail(str(error), _OUTAGE_PAUSE_MS, postpones=True)
            else:
                await self._fail(text_of(describe(error)))
        finally:
            keeping.cancel()

    async def abandon(self) -> None:
        """After a stop has cancelled `run`. An endpoint of an `App` continues without the
        engine."""
        if not (self._is_posted and self._endpoint.dialect == FLO):
            await give_back(self._gateway, pushing.WORKER, [lease_of(self._task)])

    async def _key(self) -> str | None:
        """Read for each call, so that a new key counts at once."""
        found = await insist(partial(reveal, self._gateway, [pushing.SIGNING_KEY]))
        return found.get(pushing.SIGNING_KEY)

    async def _post_notice(self) -> None:
        task, endpoint = self._task, self._endpoint
        body = pushing.TaskNotification(
            text_of(self._gateway.namespace),
            format_id(task.run),
            task.task,
            task.order,
            task.step_count,
            text_of(task.parent_function),
            task.size_class,
        ).encode()
        headers = {}
        if key := await self._key():
            headers[pushing.SIGNATURE_HEADER] = pushing.signature(key, body, int(time.time()))
        timeout_ms = endpoint.timeout_ms + _FLO_GRACE_MS if endpoint.timeout_ms else FLO_TIMEOUT_MS
        self._is_posted = True
        answer = await self._poster.post(endpoint.url, body, headers, timeout_ms)
        with suppress(ValueError, RecursionError, TypeError, KeyError):
            if json.loads(answer)["task"] == task.task:
                return
        raise CallError("responded, but is not an endpoint of a Flo App: check the path of the URL")

    async def _post_job(self) -> None:
        from cluster.engine.push import ironflow  # The pusher has loaded it for this dialect.

        gateway, endpoint = self._gateway, self._endpoint
        if (job := await ironflow.job_of(gateway, self._task, self._worker)) is None:
            return
        body, timeout_ms = ironflow.request_of(job), endpoint.timeout_ms or ironflow.TIMEOUT_MS
        headers = ironflow.signed(await self._key(), body, int(time.time()))
        try:
            answer = await self._poster.post(endpoint.url, body, headers, timeout_ms)
            self.is_reporting = True
            await ironflow.report(gateway, self._worker, job, ironflow.outcome_of(answer))
        except CallError as error:
            self.is_reporting = True
            text = self._text_of(error)
            _logger.warning("%s: %s", self, text)
            # As a worker's failure, so that the function's rules of retry apply.
            await ironflow.report(
                gateway, self._worker, job, ironflow.failure(text, error.retry_after_ms)
            )

    def _text_of(self, error: CallError) -> str:
        return f"{ENDPOINT} {shown(self._endpoint.url)} {error}"

    async def _fail(
        self, text: str, pause_ms: int | None = None, *, postpones: bool = False
    ) -> None:
        """Without the task's number, as reports of it may have been sent. If the task is over, the
        run has another holder or none, and this is refused."""
        self.is_reporting = True
        run, error = self._task.run, cut(text, TEXT_BYTES_MAX)
        body = RunTaskReport(
            self._gateway.namespace, run, 0, 1, self._worker, NextRunAction.AGAIN.value, error
        )
        body = body._replace(amount=pause_ms)
        if postpones:
            note = RunHistoryEntry(POSTPONED, error)
            body = body._replace(next=NextRunAction.RELEASE.value, notes=(note,))
        with suppress(FloError):
            await insist(partial(self._gateway.write, body, slot_of_id(run)))
            _logger.warning("%s: %s", self, text)
