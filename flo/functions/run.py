"""The handle of a run."""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable
from dataclasses import replace
from datetime import datetime
from functools import partial
from time import monotonic
from typing import Generic, TypeVar

from flo._validation.checks import within, within_if_given
from flo._validation.names import encode_key, encode_text
from flo.argument_types import Duration
from flo.exceptions import (
    NotFoundError,
    RequestTimeoutError,
    RunFailedError,
    ServerError,
    ValidationError,
)
from flo.functions._history.calls import (
    accept,
    edit,
    history_of,
    number_of,
    record_of_arguments,
    record_of_mismatch,
)
from flo.functions._history.changes import RunChanges, read_whole, wait_for_changes
from flo.functions._history.conversions import details_of, status_of, whole_status_of
from flo.functions._history.core import History
from flo.functions._history.edits import head_of
from flo.functions._history.entries import entry_of, marks_of
from flo.functions._history.excerpts import latest_steps
from flo.functions._history.past import past_of
from flo.functions._runtime.durable.branches import current
from flo.functions._search.filters import unix_ms
from flo.functions._store.arguments import name_of, span_ms
from flo.functions._store.event_records import is_of_event
from flo.functions._store.gateway import BLOCK_MS, Gateway
from flo.functions._store.output import OutputReader, decode_chunk
from flo.functions._store.value_limits import within_small_limit
from flo.functions._store.values import UNKNOWN, Codec, text_of
from flo.functions._store.workers import lack_of_labels
from flo.functions.app import Out
from flo.functions.job_types import OutputChunk
from flo.functions.run_types import STATES, RunDetails, RunEntry, RunInfo
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import format_id, slot_of_id, time_of_id
from flo.wire.messages.run_messages import RunSendOnce
from flo.wire.run_terms import LARGE_STEPS_MAX, TEXT_BYTES_MAX, RunControlAction, RunState
from flo.wire.status import Reason

_YOUNG_MS = 60_000
_ARRIVAL_PAUSES_S = (0.005, 0.02, 0.075, 0.2, 0.3, 0.4, 0.5, 0.5)
"""Between the looks for a run whose start may still be on its way."""
_EVENT_PAUSES_S = (*_ARRIVAL_PAUSES_S, *[0.5] * 120)
"""The start of an event's run also needs an engine, which may have to start first."""

_T = TypeVar("_T")
_UNKNOWN_ORDER = (Reason.UNKNOWN_OP, Reason.OUT_OF_RANGE, Reason.MALFORMED)
_NO_ROLL_BACK = "continuing a rollback needs a cluster at level 21: finish the upgrade"
_NO_MESSAGE_KEYS = (
    "a message with a key needs a cluster at level 20: finish the upgrade to 0.18.0, or send it "
    "without a key"
)


class Run(Generic[Out]):
    """A handle to a run of a function, from `client.start` or `client.runs.get`.

    Its methods raise NotFoundError if the run does not exist, or is no longer retained.

    Example:
        run = await client.start(greet, "Ada")
        print(await run.result())  # Hello, Ada
    """

    def __init__(
        self,
        gateway: Gateway,
        run: bytes,
        result: Codec[Out],
        *,
        existed: bool | None = None,
        is_strict: bool = False,
    ) -> None:
        self._gateway = gateway
        self._run = run
        self._slot = slot_of_id(run)
        self._result = result
        self._existed = existed
        self._is_strict = is_strict
        self._reads_excerpt = False
        """Of a large run it reads only the latest steps."""

    def __repr__(self) -> str:
        return f"<Run {self.id}>"

    @property
    def id(self) -> str:
        """The run's id, which any client of the namespace can pass to `client.runs.get`."""
        return format_id(self._run)

    @property
    def existed(self) -> bool:
        """Whether `client.start` returned an existing run with the same idempotency key."""
        return bool(self._existed)

    async def result(self, timeout: Duration | None = None) -> Out:
        """Waits for the run to end, even through outages, and returns its result.

        Args:
            timeout: Maximum wait: seconds, or text such as "1m". Default: no limit.

        Raises:
            RunFailedError: The run failed, was cancelled or missed its deadline.
            RequestTimeoutError: `timeout` elapsed. The run continues.
            ValidationError: Called in a durable function outside a step. Use `ctx.call` there.

        Example:
            run = await client.start(greet, "Ada")
            print(await run.result(timeout="1m"))  # Hello, Ada
        """
        if (branch := current.get()) is not None and not branch.tree.is_closed:
            raise ValidationError(
                "a durable function must not wait for a run's result outside a step, because it "
                "would block a worker that the other run may need: use `await ctx.call(function, "
                "value)`"
            )
        until = math.inf if timeout is None else monotonic() + span_ms("timeout", timeout) / 1000

        def ask() -> Awaitable[wire.RunAwaitResult]:
            wait_ms = math.ceil(max(0, min(BLOCK_MS, (until - monotonic()) * 1000)))
            body = wire.RunAwait(self._gateway.namespace, self._run, wait_ms)
            return self._gateway.ask(body, self._slot, wait_ms)

        persisting = partial(self._gateway.persist, ask, until)
        while (end := await self._found(persisting, until)).state is None:
            if monotonic() >= until:
                raise RequestTimeoutError(
                    f"run {self.id} has not ended within the timeout of {timeout}, and continues:"
                    f" `flo run show {self.id}` says what it waits for"
                )
        if end.state != RunState.COMPLETED:
            raise RunFailedError(self.id, STATES[end.state], text_of(end.output))
        return self._result.decode(end.output, "the result of the run")

    async def status(self) -> RunInfo:
        """Reads the state of the run, and after a failure its error and traceback.

        If the run waits because no worker has its labels, `unserved` says so.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            print((await run.status()).state)  # delayed
        """
        body = wire.RunGet(self._gateway.namespace, self._run)
        found = await self._found(partial(self._gateway.ask, body, self._slot))
        run = found.summary
        has_failed = run.failures or run.error or run.state > RunState.COMPLETED
        if run.state == RunState.COMPLETED or not has_failed:
            status = status_of(run)
        else:
            whole = partial(self._gateway.ask, body._replace(whole=True), self._slot)
            status = whole_status_of(await self._found(whole))
        if status.state != "ready" or not found.labels:
            return status
        lack = await lack_of_labels(self._gateway, run.function, found.labels)
        return replace(status, unserved=lack)

    async def details(self, at: int | datetime | None = None) -> RunDetails:
        """Reads the run with its input, result, steps and latest notes.

        Args:
            at: Read the run as of this past time: a datetime or Unix milliseconds. Default: now.

        Raises:
            NotFoundError: The run did not exist at that time.

        Example:
            run = await client.start(greet, "Ada")
            print((await run.details()).input)  # b'"Ada"'
        """
        if at is None:
            found = await self._read_whole()
            return details_of(found.run, found.steps)
        at_ms = unix_ms("at", at)
        return past_of(await self._history(), at_ms).details()

    async def history(self) -> list[RunEntry]:
        """Lists what has happened to the run, oldest first: steps, failures, pauses and edits.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            await run.pause()
            print([entry.type for entry in await run.history()])  # ['run.created', 'run.paused']
        """
        history = await self._history()
        return [entry_of(history, mark) for mark in marks_of(history)]

    async def output(self, after: str | None = None) -> AsyncGenerator[OutputChunk, None]:
        """Yields what the run publishes, through outages and `continue_as_new`, until it has ended.

        Args:
            after: Resume after the chunk with this id. Default: from the beginning.

        Example:
            run = await client.start(greet, "Ada")
            async for chunk in run.output():
                print(chunk.type, chunk.data)
        """
        reader = OutputReader(self._gateway, self._run, after)
        read = partial(self._gateway.persist, partial(reader.read, BLOCK_MS))
        while not reader.end:
            for chunk_id, stored in await self._found(read):
                yield decode_chunk(chunk_id, stored)

    async def follow(self) -> AsyncGenerator[RunDetails, None]:
        """Yields the run's details now and after changes, until the run has ended.

        Each has all steps, but only the new and changed ones are fetched.

        Example:
            run = await client.start(greet, "Ada")
            async for details in run.follow():
                print(details.status.state)
        """
        found = await self._read_whole()
        details, position = details_of(found.run, found.steps), found.position
        yield details
        while not details.status.ended:
            wait = partial(wait_for_changes, self._gateway, self._run, position, BLOCK_MS)
            if (news := await self._gateway.persist(wait)) is not None:
                run = news.run if news.is_whole else news.run._replace(input=details.input)
                details = details_of(run, news.steps, news.first, details.steps[: news.first])
                position = news.position
                yield details

    async def send(self, name: str, value: object = None, *, key: str | None = None) -> bool:
        """Sends a message to the run, which buffers it until `ctx.receive` reads it.

        Args:
            name: The message name that the run passes to `ctx.receive`.
            value: The message's data.
            key: An idempotency key. A later message with the same name and key is dropped,
                whatever its value, also after the run has ended. A run remembers its latest 1,000
                keys, until it is retried.

        Returns:
            False if the message was dropped for its key, otherwise True.

        Raises:
            ConflictError: The run has ended.
            ServerError: There is a key, and the cluster is below level 20.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            await run.send("approval", True, key="order-7")
            print(await run.send("approval", True, key="order-7"))  # False
        """
        body = message_of(self._gateway, self._run, name, value)
        if self._is_strict:
            UNKNOWN.verify(value, body.data, f"the message {name!r}")
        if key is None:
            await self._found(partial(self._gateway.write, body, self._slot))
            return True
        once = RunSendOnce(*body, encode_key(body.namespace, key))
        try:
            return bool((await self._found(partial(self._gateway.write, once, self._slot))).changed)
        except ServerError as error:
            if error.reason is Reason.UNKNOWN_OP:
                error.args = (_NO_MESSAGE_KEYS, *error.args[1:])
            raise

    async def cancel(self, reason: str = "", *, force: bool = False) -> bool:
        """Cancels the run, and the child runs for which no other run waits.

        With `compensate_on_cancel` its compensations run first. A further cancel stops them only
        if one has failed, or has been executing for over a minute.

        Args:
            reason: Text to store with the cancellation.
            force: End the run at once, and leave its rollback unfinished.

        Returns:
            False if the run had already ended or its rollback goes on, otherwise True.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            print(await run.cancel("not needed"))  # True
        """
        data = encode_text(reason, "reason")[:TEXT_BYTES_MAX]
        if not force:
            return await self._order(RunControlAction.CANCEL, data=data)
        try:
            return await self._order(RunControlAction.FORCE_CANCEL, data=data)
        except ServerError as error:
            if error.reason not in _UNKNOWN_ORDER:
                raise
        # Below level 21 a second cancel ends any rollback.
        return await self.cancel(reason) | await self.cancel(reason)

    async def roll_back(self) -> bool:
        """Continues an unfinished rollback: executes the compensations that have not completed.

        It returns at once. The run then ends again, with its former state and error.

        Returns:
            False if the run has no unfinished rollback.

        Raises:
            ServerError: The cluster is below level 21.

        Example:
            for status in await client.runs.list(states=["failed", "cancelled"]):
                if status.rollback == "unfinished":
                    await client.runs.get(status.id).roll_back()
        """
        try:
            return await self._order(RunControlAction.ROLL_BACK)
        except ServerError as error:
            if error.reason in _UNKNOWN_ORDER:
                error.args = (_NO_ROLL_BACK, *error.args[1:])
            raise

    async def retry(self, from_step: int | None = None) -> bool:
        """Restarts an ended run, reusing the results of its successful steps.

        A failed step is also kept if a successful one followed it: pass its number to repeat it.
        After a rollback by compensations, no step is kept. With `compensate_on_cancel` an
        unfinished rollback is continued first, and the run restarts only if that finishes.

        Args:
            from_step: Repeat the step with this number, and all later ones.

        Returns:
            Whether the run was restarted.

        Raises:
            ConflictError: The run has not ended, or has completed and `from_step` is None.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            await run.cancel()
            await run.retry()
        """
        return await self._order(
            RunControlAction.RETRY, within_if_given("from_step", from_step, 0, LARGE_STEPS_MAX)
        )

    async def pause(self) -> bool:
        """Pauses the run, so that no worker picks it up. Its timers and waits continue.

        Returns:
            False if the run was already paused.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            print(await run.pause())  # True
        """
        return await self._order(RunControlAction.PAUSE)

    async def resume(self) -> bool:
        """Resumes a paused run, or retries a blocked run now.

        If the run is blocked because a step's result could not be stored, that step executes again.

        Returns:
            False if the run was neither paused nor blocked.

        Example:
            run = await client.start(greet, "Ada", delay="1h")
            print(await run.resume())  # False
        """
        return await self._order(RunControlAction.RESUME)

    async def patch(self, step: int | str, value: object, reason: str = "") -> None:
        """Marks a step as successful with the given result. An open wait ends with that result.

        The function receives the value at its next replay: after `resume`, `retry` or its current
        wait. The history keeps the previous result.

        Args:
            step: The step's number or name.
            value: The step's new result.
            reason: Text for the history, truncated to 1,000 bytes.

        Raises:
            ConflictError: A worker is executing the run. Pause it first.

        Example:
            for failed in await client.runs.list(states=["failed"]):
                run = client.runs.get(failed.id)
                for step in (await run.details()).steps:
                    if (step.name, step.status) == ("charge_card", "failed"):
                        await run.patch(step.number, "receipt-7", reason="paid by phone")
                        await run.retry()
        """
        await self._patch(step, value, reason)

    async def accept(self, step: int, reason: str = "") -> None:
        """Unblocks a run by accepting a stored step that no longer matches the code.

        If the code calls that step with different arguments, it receives the stored result. If it
        no longer calls the step, the run continues without it and without the later stored steps.

        The blocked run has a step `accept step N`. Patching that to `true`, as in the console, does
        the same.

        Args:
            step: The step's number, as named in `RunInfo.blocked`.
            reason: Text for the history.

        Raises:
            ValidationError: No worker has found a mismatch at this step.

        Example:
            for status in await client.runs.list(states=["delayed"]):
                run = client.runs.get(status.id)
                if "accept step 0" in [step.name for step in (await run.details()).steps]:
                    await run.accept(0, reason="only the format of the address has changed")
        """
        await self._accept(step, reason)

    async def accept_arguments(self, reason: str = "", *, dry_run: bool = False) -> bool:
        """Unblocks a run by accepting changed arguments for all the steps that it has stored.

        The code receives the stored results, and no step is repeated. Other code or a missing step
        still blocks the run, and later steps are compared as usual.

        Args:
            reason: Text for the history.
            dry_run: Return the answer without changing the run.

        Returns:
            False if changed arguments do not block the run.

        Example:
            for status in await client.runs.list(states=["blocked"]):
                await client.runs.get(status.id).accept_arguments("a typo in the prompt")
        """
        return await self._accept_arguments(reason, dry_run=dry_run)

    async def _accept(self, step: int, reason: str, by: str = "") -> None:
        within("step", step, 0, LARGE_STEPS_MAX)
        head = head_of("patched", text_of(encode_text(reason, "reason")), by)
        record = record_of_mismatch((await self._history()).steps, step)
        await accept(self._gateway, self._run, record, head)

    async def _accept_arguments(self, reason: str, by: str = "", *, dry_run: bool) -> bool:
        head = head_of("patched", text_of(encode_text(reason, "reason")), by)
        body = wire.RunGet(self._gateway.namespace, self._run)
        run = (await self._found(partial(self._gateway.ask, body, self._slot))).summary
        record = await record_of_arguments(self._gateway, run)
        if record is not None and not dry_run:
            await accept(self._gateway, self._run, record, head)
        return record is not None

    async def _patch(self, step: int | str, value: object, reason: str, by: str = "") -> None:
        if not isinstance(step, str):
            within("step", step, 0, LARGE_STEPS_MAX)
        output = within_small_limit("the value", UNKNOWN.encode(value, "the value"))
        head = head_of("patched", text_of(encode_text(reason, "reason")), by)
        number = number_of((await self._history()).steps, step)
        await edit(self._gateway, self._run, number, head, output)

    async def _history(self) -> History:
        body = wire.RunGet(self._gateway.namespace, self._run, 0, whole=True)
        found = await self._found(partial(self._gateway.ask, body, self._slot))
        return await history_of(self._gateway, found._replace(steps=await self._steps(found)))

    async def _steps(self, run: wire.RunDetails) -> tuple[wire.Step, ...]:
        """Those of a run that was read with its first ones."""
        assert run.summary is not None, "the run's summary is missing from the response"
        if self._reads_excerpt:
            return await latest_steps(self._gateway, run)
        return tuple(await self._gateway.steps(self._run, run.steps, run.summary.step_count))

    async def _order(
        self, order: RunControlAction, step: int | None = None, data: bytes = b""
    ) -> bool:
        body = wire.RunControl(self._gateway.namespace, self._run, order.value, step, data)
        return bool((await self._found(partial(self._gateway.write, body, self._slot))).changed)

    def _read_whole(self) -> Awaitable[RunChanges]:
        return self._found(
            partial(read_whole, self._gateway, self._run, is_excerpt=self._reads_excerpt)
        )

    async def _found(self, request: Callable[[], Awaitable[_T]], until: float = math.inf) -> _T:
        pauses = _EVENT_PAUSES_S if is_of_event(self._run) else _ARRIVAL_PAUSES_S
        for looks, pause_s in enumerate(pauses):
            if looks >= len(_ARRIVAL_PAUSES_S) and monotonic() >= until:
                break
            try:
                return await request()
            except NotFoundError:
                # The id for a key tells no age: it nearly always seems to be from the future.
                age_ms = self._gateway.now_ms() - time_of_id(self._run)
                if self._existed is not None or age_ms > _YOUNG_MS:
                    raise
            await asyncio.sleep(pause_s)
        return await request()


def message_of(gateway: Gateway, run: bytes, name: str, value: object) -> wire.RunSendSignal:
    what = f"the message {name!r}"
    data = within_small_limit(what, UNKNOWN.encode(value, what))
    return wire.RunSendSignal(gateway.namespace, run, name_of("message name", name), data)
