"""Stores what the code of one task publishes, in batches."""

import asyncio
import logging
from collections import deque
from contextlib import suppress
from contextvars import Context
from functools import partial
from itertools import islice
from threading import Lock
from typing import Any

from flo._rpc.retry_loop import insist
from flo._rpc.tracing import untraced
from flo.exceptions import FloError, ValueTooLargeError
from flo.functions._runtime.user_code.scope import TaskScope
from flo.functions._store.output import encode_chunk
from flo.functions._store.step_ids import idempotency_key
from flo.functions._store.values import codec_of
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.messages.run_output import BATCH_BYTES_MAX, OUTPUT_BYTES_MAX, RunOutputAppend
from flo.wire.run_terms import ITEMS_MAX

INTERVAL_S = 0.02
VALUE_BYTES_MAX = 256 << 10

_logger = logging.getLogger("flo.worker")
_lock = Lock()
"""Guards sources and queues. One for each attempt would cost those that publish nothing."""


class OutputSource:
    """One attempt of a step or job. Each makes one, so the defaults are those of the class."""

    _writer: "OutputWriter | None" = None
    _name = _problem = ""
    _is_closed = False

    def __init__(self, step_id: bytes, step: str | None = None) -> None:
        self._step_id, self._step = step_id, step

    def publish(self, scope: TaskScope, value: object) -> None:
        """From any thread."""
        data, problem = b"", ""
        with suppress(ValueTooLargeError):
            data = codec_of(Any).encode(value, "the published value")
        with _lock:
            if scope.progress is not None and not self._is_closed:
                journal, loop = scope.progress.journal, scope.progress.loop
                journal.output = journal.output or OutputWriter(loop, scope, journal._task.task)
                self._writer = journal.output  # Before the check below: `close` reads it unlocked.
            if self._writer is None or self._is_closed:
                problem = "it was published after the end of its attempt"
            else:
                if not self._name:
                    self._name = idempotency_key(b"", scope.created_ms, {}, self._step_id)[:16]
                    self._add(b"start")
                if not 0 < len(data) <= VALUE_BYTES_MAX:
                    problem = "a value exceeds 256 KiB: publish it in parts"
                elif self._writer.nbytes >= OUTPUT_BYTES_MAX:
                    problem = "16 MiB are waiting to be stored: publish less, or check the cluster"
                else:
                    self._add(b"data", data)
                if problem not in ("", self._problem):
                    self._add(b"truncated", b'"%b"' % problem.encode())
            former, self._problem = self._problem, problem
        if problem and problem != former:
            _logger.warning("run %s: output is dropped: %s", format_id(scope.run), problem)

    def close(self, *, is_done: bool) -> None:
        self._is_closed = True
        if self._writer is not None:
            with _lock:
                self._add(b"done" if is_done else b"failed")
                self._writer = None

    def _add(self, kind: bytes, data: bytes = b"null") -> None:
        if self._writer is not None and self._name:
            self._writer.add(encode_chunk(kind, self._name, self._step, data))


class OutputWriter:
    """Made by the first `publish` of a task."""

    def __init__(self, loop: asyncio.AbstractEventLoop, scope: TaskScope, task: int) -> None:
        self._loop, self._gateway, self._run, self._task = loop, scope.host.gateway, scope.run, task
        self._unsent: deque[bytes] = deque()
        self.nbytes = self._stored = 0
        self._is_due = self._is_closed = False
        self._flushing = asyncio.Lock()
        self._writing: asyncio.Task[None] | None = None

    def add(self, chunk: bytes) -> None:
        """From any thread that holds the lock."""
        if self._is_closed:
            return
        self._unsent.append(chunk)
        self.nbytes += len(chunk)
        if not self._is_due:
            self._is_due = True
            with suppress(RuntimeError):  # Timed-out code may outlive the loop.
                self._loop.call_soon_threadsafe(self._begin, context=Context())

    async def flush(self) -> None:
        """Stores what has been added so far. A refusal ends the output, but not the task."""
        wanted = self._stored + len(self._unsent)
        async with self._flushing:
            try:
                while self._stored < wanted and not self._is_closed:
                    await self._send()
            except FloError as error:
                self._is_closed = True
                _logger.warning("run %s: output is dropped: %s", format_id(self._run), error)

    def close(self) -> None:
        self._is_closed = True
        if self._writing is not None:
            self._writing.cancel()

    def _begin(self) -> None:
        self._writing = self._loop.create_task(self._write(), name="flo output")

    async def _write(self) -> None:
        untraced.set(True)
        while not self._is_closed:
            await self.flush()
            await asyncio.sleep(INTERVAL_S)
            with _lock:
                if not self._unsent:
                    self._is_due = False
                    return

    async def _send(self) -> None:
        with _lock:
            batch = tuple(islice(self._unsent, ITEMS_MAX))
        while sum(map(len, batch)) > BATCH_BYTES_MAX:
            batch = batch[: len(batch) // 2]
        gateway = self._gateway
        body = RunOutputAppend(gateway.namespace, self._run, self._task, self._stored + 1, batch)
        await insist(partial(gateway.write, body, slot_of_id(self._run)))
        with _lock:
            self.nbytes -= sum(len(self._unsent.popleft()) for _ in batch)
        self._stored += len(batch)
