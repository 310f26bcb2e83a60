"""What the operations of a context do: each finds its stored step, or makes a new one."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from time import perf_counter
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar
from zlib import crc32

from flo._rpc.handler_scope import attempt_limit
from flo._rpc.retry_loop import insist
from flo._util.cancellation import FAILURES, is_interruption
from flo._worker.handler import retry_delay_ms
from flo._worker.postponing import is_refusal, log_postponed, note_of
from flo.exceptions import (
    NonRetryableError,
    StepError,
    UpcastError,
    ValidationError,
    WaitTimeoutError,
)
from flo.functions._runtime.determinism.fingerprints import mark_of_values
from flo.functions._runtime.durable import children, cut_code, map_limits, refusals
from flo.functions._runtime.durable.branches import Branch, current
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.interruption.time_limits import TIMEOUT_ERROR, limited
from flo.functions._runtime.task import stored_defaults
from flo.functions._runtime.task.journal import JournalStepEntry
from flo.functions._runtime.task.output_writer import OutputSource
from flo.functions._runtime.task.received_events import data_of_wait, event_of_wait
from flo.functions._runtime.user_code.scope import RunningAttempt, TaskScope, running
from flo.functions._runtime.user_code.tracebacks import format_step
from flo.functions._runtime.worker.host import is_async
from flo.functions._store import topics, undone_children
from flo.functions._store.event_records import Event
from flo.functions._store.gateway import Target, result_codec, verify_input
from flo.functions._store.step_fingerprints import PAGE_STEPS, StepFingerprint
from flo.functions._store.step_ids import REPEAT, SKIP
from flo.functions._store.values import Codec, cut, describe, text_of
from flo.functions.outbox import UnsentMessage, unsent_of
from flo.wire.messages.engine_terms import EventWait, encode_listen
from flo.wire.messages.run import NewStep, RunHistoryEntry, RunStart, Step
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_sagas import steps_with_rollback
from flo.wire.run_terms import (
    HISTORY_BYTES_MAX,
    LARGE_STEPS_MAX,
    NAME_BYTES_MAX,
    SKIPPED,
    STEPS_MAX,
    StepKind,
    StepStatus,
)
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo.functions._runtime.durable.saga import Compensation

NO_DEFAULT: Any = object()

_OPEN, _DONE, _FAILED = StepStatus.OPEN.value, StepStatus.DONE.value, StepStatus.FAILED.value
_TRY = StepKind.TRY.value
_PREFIXES = {kind: kind.name.lower().encode() + b":" for kind in StepKind}
_PERMANENT = (NonRetryableError, StepError, ValidationError)
_DOUBLINGS_MAX = 48
_TRACEBACKS_MAX = 16

_logger = logging.getLogger("flo.worker")

_T = TypeVar("_T")


class StepOptions(NamedTuple):
    """The options of a context."""

    attempts: int
    backoff_ms: tuple[int, int]
    timeout_ms: int | None = None
    name: str | None = None
    compare_arguments: bool | None = None
    """None for the setting of the function."""
    undo: "Compensation | None" = None
    key: str | Callable[[], str] = ""
    """Of an undo: the idempotency key of what it undoes."""


class StepHeader(NamedTuple):
    """The first fields of a step."""

    id: bytes
    name: bytes
    kind: int

    def part(self, number: int) -> "StepHeader":
        return StepHeader(b"%b.%d" % (self.id, number), self.name, self.kind)


def place_of(
    replay: Replay, kind: StepKind, name: str, mark: StepFingerprint | None = None
) -> StepHeader:
    prefixed, encoded, number = _spelled(kind, name)
    branch, stored = replay.named_branch(), replay.journal.stored
    place = build(StepHeader, (branch.next_id(prefixed), encoded, number))
    if is_stored := place.id in stored:
        branch.has_timeout = False
    if stored and (branch.origin.is_timeout or not is_stored) and not replay.tree.is_closed:
        place = _among_tasks(replay, branch, place, mark)
    if mark is not None:
        replay.ask(place.id, mark)
    return place


def _among_tasks(
    replay: Replay, branch: Branch, place: StepHeader, mark: StepFingerprint | None
) -> StepHeader:
    """Notes a step that another task may have stored. Without the task of a `wait_for`, it may have
    the id of a later step of the caller, and then gets another one."""
    renamed, new = replay.matcher.renamed, place
    # The path is the seed of `ctx.random`.
    digest = None if branch.random else replay.matcher.digest_of(mark)
    if entry := replay.journal.stored.get(place.id):
        stored = replay.journal.marks.get(entry.number or 0)
        if stored is None or digest in (None, stored.digest):
            return place
        new = place._replace(id=place.id + b"?")
    if renamed is not None:
        renamed.note(new.id, new.name, digest, branch.origin, replay.tree.shown)
    return new if entry and renamed and renamed.may_repeat and new.id in renamed.new_ids else place


@lru_cache(maxsize=1024)
def _spelled(kind: StepKind, name: str) -> tuple[bytes, bytes, int]:
    encoded = cut(name, NAME_BYTES_MAX)
    return _PREFIXES[kind] + encoded, encoded, int(kind)


def admit(replay: Replay, place: StepHeader, verify: Callable[..., None], *args: object) -> None:
    """Has a strict run verify a value that it passes on, unless that has left already."""
    if replay.journal.is_strict and place.id not in replay.journal.stored:
        try:
            verify(*args)
        except ValidationError as error:
            refusals.reject(replay, error)


def is_permanent(error: BaseException) -> bool:
    """Whether another attempt would fail in the same way."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_permanent, error.exceptions))
    return isinstance(error, _PERMANENT)


async def step(
    replay: Replay,
    place: StepHeader,
    work: Callable[[], object],
    codec: Codec[_T],
    rules: StepOptions,
) -> _T:
    name = place.name.decode()
    stored = replay.journal.stored
    entry = stored.pop(place.id, None)
    tries, is_new, effect = 0, False, replay.journal.effects.get(place.id)
    while entry is None or entry.step.kind == _TRY:
        if entry is not None:
            await replay.until((entry,))
        tries += 1
        pause, entry = entry, stored.pop(place.part(tries).id, None) if stored else None
        if entry is None:
            try:
                if replay.journal.has_writes:
                    await replay.after_writes(place.id)
                if effect is not None and replay.journal.needs_guard:
                    replay.journal.must_store = True  # The guard shares the beginning's report.
                if not replay.may_begin():
                    await replay.begin(place.id)
                if pause is not None and replay.journal.throttles_retries:
                    await replay.pass_throttle(place.id, pause)
                is_first = effect and effect.is_guessed and await _store_beginning(replay, place)
                while replay.is_checkpoint_overdue():
                    await replay.begin_later(place.id)
                entry = await _try(replay, place, work, codec, rules, tries=tries)
            except asyncio.CancelledError:
                if replay.expired is not None:  # Also before it begins, as in a replay.
                    replay.expired.cuts.append(rules.undo is not None)
                raise
            is_new = entry.step.kind != _TRY
            has_failed = not is_new or entry.step.status == _FAILED
            if is_first and has_failed and not entry.step.output.startswith(TIMEOUT_ERROR):
                replay.journal.begun.remove(place.id)
            if effect is not None and effect.is_guessed:
                # Part 0 stands for a backoff: the failed attempt may only have lost its reply.
                begun = replay.journal.begun
                (begun.remove if is_new else begun.add)(place.part(0).id)
    if effect is not None:
        effect.has_result = entry.step.status == _DONE
    if not replay.try_show(entry):
        await replay.until((entry,))
    if entry.step.status != _DONE:
        raise StepError(name, text_of(entry.step.output))
    try:
        source, what = None if is_new else entry.number, f"the stored result of step {name}"
        return stored_defaults.decode(replay.journal, source, codec, entry.step.output, what)
    except ValidationError as error:
        # A rollback may be for this very result. It blocks by itself if it lacks an undo.
        if is_new or (replay.is_sealed and replay.journal.stop is None):
            replay.refuse(error)
        replay.block(_unreadable(entry, error))


async def _store_beginning(replay: Replay, place: StepHeader) -> bool:
    """Returns false if an earlier attempt was cut off, and may have had its effect."""
    journal = replay.journal
    if place.id in journal.begun:
        return False
    journal.begun.add(place.id)
    journal.must_store = True
    journal.begun.unstarted.add(place.id)
    while replay.is_checkpoint_overdue():
        await replay.begin_later(place.id)
    journal.begun.unstarted.discard(place.id)
    return True


def _unreadable(entry: JournalStepEntry, error: ValidationError) -> str:
    return f"the code cannot read step {entry.number} ({text_of(entry.step.id)}): {error}"


async def _try(
    replay: Replay,
    place: StepHeader,
    work: Callable[[], object],
    codec: Codec[Any],
    rules: StepOptions,
    *,
    tries: int,
) -> JournalStepEntry:
    name, branch, began_s = place.name.decode(), replay.branch(), perf_counter()
    failure: BaseException | None = None
    replay.running += 1
    replay.host.stalls.begin_step(began_s)
    replay.tree.hold(branch)
    current.set(None)
    outer = running.get()
    effect = replay.journal.effects.get(place.id)
    results: list[object] | None = None if effect is None else []
    source, is_done = OutputSource(place.id, name), False
    fields = (name, tries, rules.attempts, rules.key or place.id, results, source)
    running.set(outer and build(RunningAttempt, (outer.scope, *fields)))
    attempt_limit.set(rules.attempts)
    observation = outer and outer.scope.observation and outer.scope.observation.of_step()
    try:
        begun = replay.host.run_step(name, work)
        if rules.timeout_ms is not None:
            begun = limited(begun, rules.timeout_ms, replay.journal.timeouts.expired)
        if results is not None and is_async(work):
            begun = cut_code.shielded(replay, begun, results, is_declared=bool(rules.undo))
        result, is_done = await begun, True
    except FAILURES as error:
        if is_interruption(error) or isinstance(error, TimeoutError):
            cut_code.follow(replay, effect)
        if is_interruption(error):
            raise
        failure = error
    finally:
        source.close(is_done=is_done)
        current.set(branch)
        running.set(outer)
        attempt_limit.set(outer.attempts if outer else 0)
        replay.tree.loose.add(branch)
        replay.running -= 1
        replay.host.stalls.end_step(took_ms := round((perf_counter() - began_s) * 1000))
        if observation:
            observation.close(failure)
    replay.unstored_s = replay.unstored_s or began_s
    if failure is None:
        try:
            output = refusals.encoded(replay.journal, codec, result, f"the result of step {name}")
        except ValidationError as error:
            return refusals.without_result(replay, place, error)
        return replay.finish(build(NewStep, (*place, _DONE, output, took_ms, b"", False)))
    try:
        if rules.attempts != 1 and is_refusal(failure):
            log_postponed(f"run {format_id(replay.task.run)}: step {name!r}", failure)
            replay.journal.postponement = note_of(failure)
            await replay.wait_for_next_task(place.id)
        return _add_failure(replay, place, failure, rules, tries=tries, took_ms=took_ms)
    finally:
        del failure  # Its traceback holds this frame, and the step's local values.


def _add_failure(
    replay: Replay,
    place: StepHeader,
    failure: BaseException,
    rules: StepOptions,
    *,
    tries: int,
    took_ms: int,
) -> JournalStepEntry:
    run, name, outer = replay.task.run, place.name.decode(), running.get()
    _logger.warning(
        "run %s: attempt %d of step %r failed", format_id(run), tries, name, exc_info=failure
    )
    if outer is not None and replay.journal.rollback is None:
        _keep_traceback(replay, outer.scope, name, failure)
    text, is_final = describe(failure), tries >= rules.attempts or is_permanent(failure)
    asked_ms = retry_delay_ms(failure, replay.host.gateway.now_ms())
    is_final |= place.id.startswith(REPEAT) and isinstance(failure, TimeoutError)
    if is_final or _lacks_room_for_undos(replay):
        return replay.finish(NewStep(*place, _FAILED, text, took_ms))
    place = place.part(tries)._replace(kind=_TRY)
    pause_ms = asked_ms or backoff_ms(*rules.backoff_ms, tries, run + place.id)
    return replay.add(NewStep(*place, _OPEN, text, pause_ms))


def _lacks_room_for_undos(replay: Replay) -> bool:
    """Whether another attempt of an undo would take the room of a later undo."""
    journal = replay.journal
    most = steps_with_rollback(LARGE_STEPS_MAX if replay.task.size_class else STEPS_MAX)
    return journal.rollback is not None and journal.count + len(journal.undos) + 2 > most


def _keep_traceback(replay: Replay, scope: TaskScope, name: str, failure: BaseException) -> None:
    kept = scope.failed_steps
    kept.pop(name, None)
    kept[name] = format_step(name, failure)
    if len(kept) > _TRACEBACKS_MAX:
        del kept[next(iter(kept))]
    # A run keeps a limited number of notes, and a longer run needs them for its marks.
    if replay.journal.count < PAGE_STEPS:
        replay.journal.traceback = kept[name]


def backoff_ms(first_ms: int, most_ms: int, failures: int, seed: bytes) -> int:
    pause_ms = min(first_ms << min(failures - 1, _DOUBLINGS_MAX), most_ms)
    # Up to a quarter less, so that runs which failed together do not come back together.
    return pause_ms - crc32(seed) % (pause_ms // 4 + 1)


async def _wait(
    replay: Replay, new: NewStep, unsent: UnsentMessage | None = None
) -> JournalStepEntry:
    entry = replay.journal.stored.pop(new.id, None)
    if entry is None:
        if new.kind == StepKind.CALL:
            await replay.after_writes(new.id)
        await replay.begin(new.id)
        entry = replay.add(new, unsent)
    await replay.until((entry,))
    return entry


async def sleep(replay: Replay, place: StepHeader, ms: int) -> None:
    await _wait(replay, NewStep(*place, _OPEN, ms=ms))


async def sleep_until(replay: Replay, place: StepHeader, at_ms: int) -> None:
    """Sleeps again if the partition's time has run ahead of the worker's clock."""
    part, now_ms = 0, replay.host.gateway.now_ms
    while not part or place.part(part).id in replay.journal.stored or now_ms() < at_ms:
        new = NewStep(*place.part(part), _OPEN, b"%d" % at_ms, max(0, at_ms - now_ms()))
        ended = (await _wait(replay, new)).step
        # The first time counts: code that reads the real clock asks for a later one in each replay.
        at_ms = int(ended.output or at_ms) if ended.status == StepStatus.ELAPSED else 0
        part += 1


async def receive(
    replay: Replay, place: StepHeader, codec: Codec[_T], ms: int | None, default: _T
) -> _T:
    replay.has_received = True
    return (await _next_input(replay, NewStep(*place, _OPEN, ms=ms), codec, default))[1]


async def wait_for(
    replay: Replay,
    place: StepHeader,
    codec: Codec[Any],
    listen: EventWait,
    *,
    ms: int | None,
    default: object,
    is_whole: bool,
) -> object:
    """Returns the data, or with `is_whole` the event. The report adds the position from which on
    events count."""
    new = NewStep(*place, _OPEN, encode_listen(listen), ms)
    entry, data = await _next_input(replay, new, codec, default)
    if not is_whole or entry.step.status != _DONE:
        return data
    event = event_of_wait(entry.step)
    version = max(event.schema_version, replay.upcasters.latest_version(event.name))
    return replace(event, data=data, schema_version=version)


async def _next_input(
    replay: Replay, new: NewStep, codec: Codec[_T], default: _T
) -> tuple[JournalStepEntry, _T]:
    """A wait continues in a new part after a message or event that is not for the code."""
    place, ms, part, until_ms = StepHeader(*new[:3]), new.ms, 0, None
    what = "event" if new.kind == StepKind.EVENT else "message"
    while True:
        entry, is_free = await (_next_event if what == "event" else _next_message)(replay, new)
        ended = entry.step
        if ended.status == StepStatus.ELAPSED and default is not NO_DEFAULT:
            return entry, default
        skip_id = b"%b%d" % (SKIP, entry.number or 0)
        if is_free and not replay.journal.stored.pop(skip_id, None):
            try:
                return entry, _outcome(replay, entry, codec, what)
            except StepError as error:
                may_skip = replay.policy.skips_invalid and ended.status == _DONE
                if not may_skip or replay.doubted() or await replay.handles(entry, error):
                    raise
                _skip(replay, skip_id, error)
        part += 1
        new = new._replace(id=place.part(part).id)
        if ms is not None and isinstance(ended, Step):
            until_ms = until_ms or ended.began_ms + ms
            new = new._replace(ms=max(0, until_ms - replay.host.gateway.now_ms()))


def _skip(replay: Replay, step_id: bytes, error: StepError) -> None:
    text = cut(f"{error.step!r}: {error.error}", HISTORY_BYTES_MAX)
    name = cut(f"skip {error.step}", NAME_BYTES_MAX)
    remember(replay, StepHeader(step_id, name, StepKind.VALUE.value), text)
    _logger.warning("run %s skips %s", format_id(replay.task.run), text_of(text))
    # Notes are limited, in a report and in a run, which needs them for its marks.
    if not replay.journal.notes and replay.journal.count < PAGE_STEPS:
        replay.journal.notes = (RunHistoryEntry(SKIPPED, text),)


async def _next_message(replay: Replay, new: NewStep) -> tuple[JournalStepEntry, bool]:
    entry = replay.journal.stored.pop(new.id, None)
    if entry is None:
        await replay.begin(new.id)
        entry = replay.add(new)
    replay.journal.receiving.append(entry)
    try:
        await replay.until((entry,))
    finally:
        if not replay.tree.is_closed:  # Else the last report still needs it.
            replay.journal.receiving.remove(entry)
    has_failed = replay.failure and not (replay.is_sealed or replay.journal.is_stopped)
    progress = replay.journal.progress
    if has_failed and entry.step.status == _DONE and not (progress and progress.after(entry)):
        replay.abandon((entry,))  # A failed saga can begin no step for this message.
        await replay.begin_later(new.id)
    return entry, True


async def _next_event(replay: Replay, new: NewStep) -> tuple[JournalStepEntry, bool]:
    """Also returns false if, with early events, another wait has taken what this one has heard."""
    journal = replay.journal
    entry = journal.stored.pop(new.id, None)
    if entry is None:
        await replay.begin(new.id)
        if replay.policy.early_events:
            journal.use_early_events()
        entry = replay.add(new)
    since = journal.early_from
    is_early = since is not None and (entry.number is None or entry.number > since)
    if is_early and entry.step.status == _OPEN:
        journal.early.unsearched[entry] = None
    journal.early.use(new)
    try:
        await replay.until((entry,))
    finally:
        if not replay.tree.is_closed:  # Else the last report still needs it.
            journal.early.forget(entry)
    ended = entry.step
    return entry, ended.status != _DONE or journal.early.take(ended.output, new) or not is_early


async def emit(replay: Replay, place: StepHeader, event: Event) -> str:
    """Returns the id that the event had the first time."""
    if place.id not in replay.journal.stored:
        # A stopping worker must not store the emit without a wait that follows it.
        await replay.begin(place.id)
    event = event._replace(source=format_id(replay.task.run))
    unsent = UnsentMessage(f"emit {event.name}", (), 0, None, event.id, event)
    return remember(replay, place, event.id.encode(), unsent).partition(b" ")[0].decode()


def publish(replay: Replay, place: StepHeader, message: Event) -> str:
    """Returns the id that the message had the first time."""
    message = message._replace(source=format_id(replay.task.run))
    post = topics.append_of(replay.host.gateway.namespace, message)
    # The journal would take an output that begins with the id for that of an emit.
    output = f"topic {message.id}".encode()
    return remember(replay, place, output, unsent_of("publish", post)).split()[-1].decode()


def _outcome(replay: Replay, entry: JournalStepEntry, codec: Codec[_T], what: str) -> _T:
    ended = entry.step
    name = text_of(ended.name)
    if ended.status == StepStatus.ELAPSED:
        raise WaitTimeoutError(name, f"no {what} came within the timeout")
    if ended.status != _DONE:
        detail = getattr(ended, "detail", b"")
        failure = StepError(name, text_of(ended.output or detail))
        if detail not in (b"", b"failed"):
            failure.error_type = None  # The reason for a cancel may be any text.
        raise failure
    try:
        data = (
            data_of_wait(ended, replay.upcasters) if ended.kind == StepKind.EVENT else ended.output
        )
        return stored_defaults.decode(replay.journal, entry.number, codec, data, f"the {what}")
    except UpcastError as error:
        replay.block(str(error))
    except ValidationError as error:
        if ended.kind == StepKind.CALL:
            # The child's result has fitted its type, so the child had other code.
            replay.block(_unreadable(entry, error))
        replay.doubt(entry, _unreadable(entry, error))
        raise StepError(name, str(error)) from None


def _call_message(target: Target, start: RunStart, *, inherits: bool = True) -> UnsentMessage:
    # A name needs no check: the wait gets the refusal.
    return unsent_of("call", start, None if isinstance(target, str) else target, inherits=inherits)


async def call(
    replay: Replay,
    place: StepHeader,
    target: Target,
    start: RunStart,
    ms: int | None,
    *,
    inherits: bool,
    with_key: Callable[..., RunStart],
) -> object:
    journal, is_suspect = replay.journal, False
    if (effect := journal.effects.get(place.id)) and (effect.is_sure or effect.is_guessed):
        # A rollback has undone the child with this key, so its result no longer holds.
        is_shared = bool(effect.keyed_function) and place.id not in journal.stored
        while is_shared or journal.salts.get(start.run, journal.round) < journal.round:
            after = with_key(key=f"after-{format_id(start.run)}")
            is_own = journal.salts.get(start.run, journal.round) < journal.round
            if not (is_own or await _is_undone(replay, place, start, after.run)):
                break
            if is_suspect := not (is_own or effect.rules.undo):
                break  # A guess must not start a second child for the key of another run.
            start = after
    is_suspect |= journal.salts.get(start.run, journal.round) < journal.round
    if is_suspect and place.id not in journal.stored and not replay.failure:
        replay.warn(
            f"the call of {text_of(place.name)} reuses run {format_id(start.run)}, which a rollback"
            " may have undone: if so, use another key, or ctx.options(undo=...)"
        )
    new = NewStep(*place, _OPEN, ms=ms, child=start.run)
    entry = await _wait(replay, new, _call_message(target, start, inherits=inherits))
    return _outcome(replay, entry, result_codec(target), "result")


async def _is_undone(
    replay: Replay, place: StepHeader, child: RunStart, replacement: bytes
) -> bool:
    """By the rollback of any run. To the driver, the request is a running step."""
    await replay.begin(place.id)
    branch = replay.branch()
    replay.running += 1
    replay.tree.hold(branch)
    current.set(None)
    try:
        gateway = replay.host.gateway
        if await insist(partial(undone_children.renew, gateway, child.function, child.run)):
            return True
        # A long replacement outlasts the marker.
        return (await children.read(gateway, replacement)).summary is not None
    finally:
        current.set(branch)
        replay.tree.loose.add(branch)
        replay.running -= 1


def _mark_of_input(replay: Replay, value: object, rules: StepOptions) -> StepFingerprint:
    mark = mark_of_values((value, None), replay.secrets)
    mark.compares_arguments = rules.compare_arguments
    return mark


def _starts_no_more(replay: Replay, calls: list[JournalStepEntry]) -> bool:
    """A saga's map that has failed must do so at the same point in each replay. New work would
    wait for later ends, and let other branches continue."""
    is_saga = replay.journal.compensates_on_cancel and bool(replay.journal.effects)
    has_failed = is_saga and any(it.turn and it.step.status != _DONE for it in calls)
    return replay.is_sealed or has_failed


async def call_each(
    replay: Replay,
    place: StepHeader,
    target: Target,
    values: Sequence[object],
    *,
    limit: int,
    rules: StepOptions,
) -> list[Any]:
    """Fills a window of calls again whenever half of it has ended, as a waking may be a replay."""
    codec, stored = result_codec(target), replay.journal.stored
    results: list[Any] = [None] * len(values)
    window: dict[int, JournalStepEntry] = {}
    begun, ms = 0, rules.timeout_ms
    is_stored = (place.part(at).id in stored for at in range(len(values)))
    if replay.journal.has_writes and values and not any(is_stored):
        await replay.after_writes(place.id)
    open_maps = replay.journal.open_map(place.id, len(values))
    is_checked = replay.is_sealed or any(
        place.part(at).id in stored for at in range(min(limit, len(values)))
    )
    try:
        while begun < len(values) or window:
            numbers = range(begun, min(len(values), begun + limit - len(window)))
            begun = numbers.stop
            for at in numbers:
                replay.ask(place.part(at).id, _mark_of_input(replay, values[at], rules))
            # Stored calls may follow one that was abandoned or dropped. While the replay is
            # behind, what it adds is not reported.
            found = [stored.get(place.part(at).id) for at in numbers]
            is_over = _starts_no_more(replay, [*window.values(), *filter(None, found)])
            if None in found and not is_over and (replay.failure or not replay.matcher.is_behind):
                await replay.begin(place.id)
            replay.check_open()
            if not is_checked:
                is_checked = True
                map_limits.check_size(replay, len(values), len(place.part(0).id + place.name))
                await map_limits.check_values(replay, target, values)
            for at in numbers:
                entry = stored.pop(place.part(at).id, None)
                if entry is None and is_over:  # The code must see the ends of the others.
                    entry = JournalStepEntry(NewStep(*place.part(at), _OPEN))
                elif entry is None:
                    start = replay.host.gateway.new_start(
                        target, values[at], parent=replay.task.headers
                    )
                    admit(replay, place.part(at), verify_input, target, values[at], start.input)
                    new = NewStep(*place.part(at), _OPEN, ms=ms, child=start.run, pooled=True)
                    entry = replay.add(new, _call_message(target, start))
                window[at] = entry
            open_maps[place.id] = len(values) - begun
            need = len(window) if begun == len(values) else max(1, len(window) // 2)
            turn = await replay.until(list(window.values()), need)
            for at in [at for at, entry in window.items() if 0 < entry.turn <= turn]:
                results[at] = _outcome(replay, window.pop(at), codec, "result")
    finally:
        del open_maps[place.id]
        replay.abandon(list(window.values()))
    return results


async def first(replay: Replay, place: StepHeader, rivals: Sequence[Awaitable[_T]]) -> _T:
    tasks = [asyncio.ensure_future(each) for each in rivals]
    entry = replay.journal.stored.pop(place.id, None)
    try:
        # Losers are replayed too, since their code may have changed variables.
        wanted = tasks if entry is None else tasks[int(entry.step.output) :][:1] or tasks
        if (probe := replay.probe) is not None:
            either: list[asyncio.Future[Any]] = [*wanted, probe.began]
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            wanted, entry = (tasks, None) if probe.began.done() else (wanted, entry)
        await asyncio.wait(wanted, return_when=asyncio.FIRST_COMPLETED)
        winner = next(each for each in wanted if each.done())
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    if entry is None:
        new = NewStep(*place, _DONE, b"%d" % tasks.index(winner))
        entry = replay.finish(new, stored_first=True)
    await replay.until((entry,))
    return winner.result()


async def checkpoint(replay: Replay, place: StepHeader) -> None:
    entry = replay.journal.stored.pop(place.id, None)
    if entry is None:
        await replay.after_writes(place.id)
    await replay.until((entry or replay.finish(NewStep(*place, _DONE), stored_first=True),))


def remember(
    replay: Replay, place: StepHeader, output: bytes, unsent: UnsentMessage | None = None
) -> bytes:
    """Returns the output that this place had the first time; only then the letter leaves."""
    entry = replay.journal.stored.pop(place.id, None)
    if entry is not None:
        return entry.step.output
    if replay.is_sealed:
        if not replay.branch().is_cut_off:
            replay.withheld.append((NewStep(*place, _DONE, output), unsent))
    elif not replay.tree.is_closed:
        replay.journal.give_turn(replay.add(NewStep(*place, _DONE, output), unsent))
    return output
