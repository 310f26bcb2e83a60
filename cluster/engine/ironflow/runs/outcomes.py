"""How a job ends, in Flo's terms: a result, a failure, or one of the four yields."""

from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError, Message, invalid
from cluster.engine.ironflow.runs import definitions, steps
from cluster.engine.ironflow.runs.functions import find
from cluster.engine.ironflow.runs.inputs import INVOKED, comparison_in, input_of, path_into
from cluster.engine.ironflow.runs.job_tokens import JobState, JobToken
from cluster.engine.ironflow.values import dump, field, stored, time_ms
from cluster.levels import NULL_TIMEOUTS, PATTERN_WAITS
from flo._util.durations import amount_of
from flo.functions._store.event_records import MATCH_BYTES_MAX, event_name
from flo.functions._store.gateway import Gateway, listening
from flo.functions._store.value_limits import HIGHER_LIMITS, within_small_limit
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages.engine_terms import EventWait, encode_listen, match_value, value_at
from flo.wire.messages.member import MembersRead
from flo.wire.messages.run import (
    FunctionInfo,
    NewStep,
    Post,
    RunControl,
    RunDetails,
    RunGet,
    RunStart,
)
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import NAME_BYTES_MAX, NextRunAction, RunControlAction, StepKind, StepStatus

_WAIT = "7d"
_INVOKE_MS = 30_000
_OPEN = StepStatus.OPEN.value


class JobOutcome(NamedTuple):
    next: NextRunAction
    memo: JobState
    output: bytes = b""
    amount: int | None = None
    steps: tuple[NewStep, ...] = ()
    posts: tuple[Post, ...] = ()


async def ending_of(gateway: Gateway, ticket: JobToken, status: str, body: Message) -> JobOutcome:
    """Raises ApiError and ValidationError."""
    memo = JobState(attempt=ticket.attempt)
    if status == "completed":
        return JobOutcome(
            NextRunAction.COMPLETE, memo, within_small_limit("the output", dump(body.get("output")))
        )
    if status == "failed":
        return await _failed(gateway, ticket, field(body, "error", Message()))
    given = field(body, "yield", Message())
    step_id = steps.stored_id(format_id(ticket.run), field(given, "step_id", ""))
    kind = field(given, "type", "")
    if kind in ("invoke_function", "invoke_function_async"):
        step, posts = await _invoke(gateway, step_id, given, waits=kind == "invoke_function")
        return JobOutcome(NextRunAction.WAIT, memo, steps=(step,), posts=posts)
    if kind == "wait_for_event":
        step = await _wait(gateway, ticket, step_id, field(given, "event_filter", Message()))
    elif kind == "sleep":
        ms = _bounded(time_ms("until", field(given, "until", "")) - gateway.now_ms())
        step = NewStep(step_id, steps.name_in(step_id), StepKind.SLEEP.value, _OPEN, ms=ms)
    else:
        raise invalid(f"unknown yield type {kind!r:.80} in the worker's report")
    return JobOutcome(NextRunAction.WAIT, memo, steps=(step,))


def failure(ticket: JobToken, message: str, code: str, *, retryable: bool = False) -> JobOutcome:
    memo = JobState(attempt=ticket.attempt, is_spent=True, code=code[:100], retryable=retryable)
    return JobOutcome(NextRunAction.FAIL, memo, steps.encoded(message))


async def _failed(gateway: Gateway, ticket: JobToken, error: Message) -> JobOutcome:
    retryable = field(error, "retryable", default=False)
    message, code = field(error, "message", "the function has failed"), field(error, "code", "")
    ending = failure(ticket, message, code, retryable=retryable)
    if not retryable or ticket.fate == "fail":
        return ending
    if ticket.fate == "pause":
        pause = RunControl(gateway.namespace, ticket.run, RunControlAction.PAUSE.value)
        # Only a step resets the state machine's count of failures, which would fail the run.
        mark = NewStep(b"", b"attempts", StepKind.TRY.value, StepStatus.FAILED.value, ending.output)
        return ending._replace(next=NextRunAction.AGAIN, amount=0, steps=(mark,), posts=(pause,))
    run = await _read(gateway, ticket, whole=False)
    assert run.summary is not None
    retry = (await definitions.recent(gateway, run.summary.function))["retry"]
    asked = error.get("retry_after_ms")
    memo = ending.memo._replace(attempt=ticket.attempt + 1, is_spent=False)
    return JobOutcome(
        NextRunAction.AGAIN, memo, ending.output, pause_ms(retry, ticket.attempt, asked)
    )


def pause_ms(retry: Message, attempt: int, asked: object) -> int:
    if isinstance(asked, int | float) and asked > 0:
        return int(min(asked, retry["max_delay_ms"]))
    try:
        growth = float(retry["backoff_factor"]) ** (attempt - 1)
    except OverflowError:
        return int(retry["max_delay_ms"])
    return int(min(retry["initial_delay_ms"] * growth, retry["max_delay_ms"]))


def _bounded(ms: float) -> int:
    return int(min(max(ms, 1), TTL_MS_MAX))


async def _read(gateway: Gateway, ticket: JobToken, *, whole: bool) -> RunDetails:
    body = RunGet(gateway.namespace, ticket.run, whole=whole)
    run: RunDetails = await gateway.ask(body, slot_of_id(ticket.run))
    return run


async def _need_level(gateway: Gateway, ticket: JobToken, level: int, what: str) -> None:
    if (await gateway.ask(MembersRead(), slot_of_id(ticket.run))).level < level:
        raise invalid(f"{what} needs {HIGHER_LIMITS}")


async def _wait(gateway: Gateway, ticket: JobToken, step_id: bytes, wanted: Message) -> NewStep:
    name, match = (
        event_name(field(wanted, "event", ""), is_pattern=True),
        field(wanted, "match", ""),
    )
    if "*" in name:
        await _need_level(gateway, ticket, PATTERN_WAITS, f"a wait for the pattern {name!r}")
    on_timeout = field(wanted, "on_timeout", "")
    if on_timeout == "return-null":
        await _need_level(gateway, ticket, NULL_TIMEOUTS, 'a wait with onTimeout "return-null"')
        run = format_id(ticket.run)
        step_id = steps.stored_id(run, f"{run}:{step_id.decode()}{steps.OR_NULL}")
    elif on_timeout not in ("", "fail"):
        raise invalid(f'invalid on_timeout {on_timeout!r:.80}: expected "fail" or "return-null"')
    timeout = wanted.get("timeout") or _WAIT
    ms = timeout if type(timeout) is int else amount_of(timeout)
    if ms is None:
        raise invalid(f'invalid timeout {timeout!r:.80}: expected a duration such as "30s" or "7d"')
    given, path, value = wanted.get("match_value"), b"", b""
    if match:
        match, literal = comparison_in(match)
        path = path_into("match", match)
        if literal is not None:
            if given not in (None, ""):
                raise invalid("the match expression already contains a value: omit match_value")
            found = match_value(literal)
        elif given in (None, ""):
            found = value_at(stored((await _read(gateway, ticket, whole=True)).input), path)
        else:
            found = match_value(given)
        if found is None or len(found) > MATCH_BYTES_MAX:
            raise invalid(
                f"the wait for {name!r} can never match: the run's triggering event has no string "
                f"of up to {MATCH_BYTES_MAX} bytes and no number at {match!r}. Correct match, or "
                "set match_value"
            )
        value = found
    elif given not in (None, ""):
        raise invalid("match_value needs match, the path of the event field to compare it with")
    await gateway.events.follow(slot_of_id(ticket.run))
    listen = encode_listen(EventWait(await gateway.events.end(), path, value))
    return NewStep(step_id, name.encode(), StepKind.EVENT.value, _OPEN, listen, _bounded(ms))


async def _invoke(
    gateway: Gateway, step_id: bytes, given: Message, *, waits: bool
) -> tuple[NewStep, tuple[Post, ...]]:
    function = field(given, "function_id", "")
    step = NewStep(step_id, steps.encoded(function, NAME_BYTES_MAX), StepKind.CALL.value, _OPEN)
    try:
        info = await find(gateway, function)
    except ApiError as error:
        return step._replace(status=StepStatus.FAILED.value, output=steps.encoded(str(error))), ()
    start = await start_of(gateway, info, INVOKED, given.get("input"))
    if waits:
        ms = _bounded(field(given, "invoke_timeout_ms", 0) or _INVOKE_MS)
        return step._replace(ms=ms, child=start.run), (start,)
    output = dump({"run_id": format_id(start.run)})
    done = step._replace(kind=StepKind.POST.value, status=StepStatus.DONE.value, output=output)
    return done._replace(child=start.run), (start,)


async def start_of(
    gateway: Gateway, info: FunctionInfo, head: Message, data: object, key: str | None = None
) -> RunStart:
    """The start of a function by its name. One of an `App` gets the data alone."""
    given = input_of(head, data, with_head="version" in definitions.definition_in(info))
    start = gateway.new_start(info.name.decode(), None, key=key)._replace(input=given)
    return listening(start, await gateway.events.end()) if info.rules.cancel_on else start
