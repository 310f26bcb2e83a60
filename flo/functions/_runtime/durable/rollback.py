"""A rollback: waits for what has begun, undoes it, and says what it has left."""

import logging
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any, NamedTuple, TypeAlias
from zlib import crc32

from flo._rpc.retry_loop import insist
from flo.exceptions import StepError, ValidationError
from flo.functions._runtime.durable import children, steps
from flo.functions._runtime.durable.effects import Effect
from flo.functions._runtime.durable.probe import Probe
from flo.functions._runtime.durable.replay import Replay
from flo.functions._runtime.durable.saga import Compensation
from flo.functions._runtime.interruption.time_limits import TIMEOUT_ERROR
from flo.functions._runtime.task.journal import GO_ON, JournalStepEntry, TaskOutcome
from flo.functions._store import undone_children
from flo.functions._store.step_ids import (
    LEFT,
    REPEAT,
    ROLLBACK,
    ROLLED_BACK,
    RUNNING,
    UNDO,
    idempotency_key,
)
from flo.functions._store.values import Codec, cut, describe, text_of
from flo.wire.messages.run import NewStep, Step
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_sagas import FINISHED
from flo.wire.run_terms import (
    NAME_BYTES_MAX,
    TEXT_BYTES_MAX,
    NextRunAction,
    RunState,
    StepKind,
    StepStatus,
)

WAIT_MS = 300_000
"""How long a rollback waits for executing code, and for the rollbacks of children."""
_STEP, _VALUE = StepKind.STEP.value, StepKind.VALUE.value
_DONE, _FAILED = StepStatus.DONE.value, StepStatus.FAILED.value
_OWN_FAILURES = (b"failed", b"refused")
_UNKNOWN_UNDO = (
    "it has begun, and the ctx.compensate after it {}: undo it yourself and patch this step, and"
    " declare its undo with ctx.options(undo=...)"
)

_logger = logging.getLogger("flo.worker")

RunProbe: TypeAlias = Callable[[Sequence[Step], dict[bytes, object]], Awaitable[Probe]]


class _StoredForm(Codec[bytes]):
    """Gives a step's output as it is stored. Nobody reads that of an undo, which has no codec."""

    def __init__(self, inner: Codec[Any] | None) -> None:
        super().__init__(None)
        self._inner = inner

    def encode(self, value: object, what: str) -> bytes:
        data = b"null" if self._inner is None else self._inner.encode(value, what)
        return b"null " if self._inner and data == b"null" else data  # Unlike an operator's patch.

    def decode(self, data: bytes, what: str) -> bytes:
        return data

    def verify(self, value: object, data: bytes, what: str) -> None:
        return


class _End(NamedTuple):
    """Of a step or a child that has begun."""

    output: bytes | None
    is_undone: bool = False
    """By the child's own rollback."""


class Rollback(Replay):
    """Takes over the task when the function's code is closed. It stores each step at once."""

    def finish(self, step: NewStep, *, stored_first: bool = True) -> JournalStepEntry:
        if doubt := self._guessed_keys.pop(step.id, None):
            self.warn(f"{text_of(step.name)} {doubt}")
        return super().finish(step, stored_first=True)

    def _heed_stop(self) -> None:
        """A rollback continues through a cancel."""

    async def run(self, limit_ms: int | None, run_probe: RunProbe) -> TaskOutcome:
        """`limit_ms` is the function's timeout. Raises what checkpoints raise."""
        journal, self._limit_ms = self.journal, limit_ms
        error = journal.rollback
        assert error is not None, "compensations cannot run before the rollback has begun"
        journal.abandon_waits(but=UNDO)
        if journal.has_news:
            if limit_ms is not None:
                return TaskOutcome(NextRunAction.RELEASE)
            await journal.report(GO_ON)
        self._steps: list[Step] = []
        self._by_id: defaultdict[bytes, list[Step]] = defaultdict(list)
        self._left: dict[bytes, str] = {}
        """What was not undone, by the id of the step that says so."""
        self._guessed_keys: dict[bytes, str] = {}
        """By the id of an undo, why the idempotency key that it has read may be wrong."""
        if (journal.compensates_on_cancel or journal.effects) and (pause_ms := await self._look()):
            return TaskOutcome(NextRunAction.RELEASE, amount=pause_ms)
        ending = await self.drive(self._play(run_probe))
        if ending.next is NextRunAction.FAIL:
            return TaskOutcome(
                NextRunAction.FAIL, b"%b; its rollback has stopped: %b" % (error, ending.output)
            )
        if ending.next is not NextRunAction.COMPLETE:
            return ending
        left = cut("\n".join(self._left.values()), TEXT_BYTES_MAX)
        journal.add(NewStep(ROLLED_BACK, b"rolled back", _VALUE, _DONE, left))
        return TaskOutcome(NextRunAction.FAIL, error)

    async def _look(self) -> int:
        """Reads what has begun. Returns a pause, or 0 when the undos may begin."""
        journal, gateway = self.journal, self.host.gateway
        self._steps = await insist(partial(gateway.steps, self.task.run, (), journal.count))
        current = [it for it in self._steps[journal.round :] if it.status != StepStatus.DROPPED]
        has_waited = False
        for step in current:
            self._by_id[step.id].append(step)
            has_waited = step.id.startswith(UNDO) or (has_waited and step.id != ROLLBACK)
            if step.id.startswith((LEFT, RUNNING)):
                self._leave(step.id, step.name, text_of(step.output))
        if has_waited or not self.host.uses_markers:
            return 0
        began_ms = self._by_id[ROLLBACK][-1].ended_ms
        waited_ms = gateway.now_ms() - began_ms
        found: list[tuple[bytes, bytes, str]] = []
        async with aclosing(self._obstacles(current, began_ms)) as each:
            async for step_id, name, obstacle in each:
                if obstacle.is_awaited and waited_ms < WAIT_MS and step_id not in self._by_id:
                    return min(max(waited_ms // 4, 50), 5000)
                found.append((step_id, name, obstacle.text))
        for left in found:
            self._leave(*left)
        return 0

    async def _obstacles(
        self, current: list[Step], began_ms: int
    ) -> AsyncGenerator[tuple[bytes, bytes, children.Obstacle], None]:
        journal, gateway, seen = self.journal, self.host.gateway, {self.task.run}
        found = await children.read(gateway, self.task.run, whole=True)
        is_continued = any((it.kind, it.at_ms) == (b"retried", began_ms) for it in found.notes)
        own, continued_ms = found.summary, began_ms if is_continued else 0
        if journal.timeouts.code_left or (own and await children.has_code_left(gateway, own)):
            effects = [it for it in journal.effects.values() if it.work and not it.has_result]
            places = [it.place[:2] for it in effects if it.place.id not in journal.late_results]
            for step_id, name in places or [(b"", b"a step")]:
                yield RUNNING + step_id, name, children.Obstacle("its code is still executing")
        with_undo = {step_id for effect in journal.effects.values() for step_id in effect.ids}
        for call in await children.calls_among(gateway, current):
            has_undo = call.id in with_undo
            if it := await children.obstacle_of(
                gateway, call, continued_ms, seen, has_undo=has_undo
            ):
                yield (LEFT if it.has_ended else RUNNING) + call.id, call.name, it

    def _leave(self, step_id: bytes, name: bytes, why: str) -> None:
        """Stores a failed step for what cannot be undone. An operator's patch settles it."""
        stored = self._by_id.get(step_id)
        if not stored and step_id not in self._left:
            new = NewStep(step_id, name, _STEP, _FAILED, cut(why, TEXT_BYTES_MAX))
            self.journal.give_turn(self.journal.add(new))
        if not stored or stored[-1].status == _FAILED:
            self._left[step_id] = f"{text_of(name)}: {why}"

    def _is_running(self, effect: Effect) -> bool:
        return bool(self._left) and any(RUNNING + each in self._left for each in effect.ids)

    def _is_settled(self, ids: list[bytes], prefix: bytes = RUNNING) -> bool:
        """Whether they are undone already, which an operator says by a patch."""
        found = (self._by_id.get(prefix + each) for each in ids)
        return bool(ids) and all(each and each[-1].status == _DONE for each in found)

    async def _play(self, run_probe: RunProbe) -> None:
        try:
            await self._undo_cut(run_probe)
            await self._undo_registered()
            self.end(TaskOutcome(NextRunAction.COMPLETE))
        except BaseException as error:
            self.end(TaskOutcome(NextRunAction.AGAIN, describe(error)))
            raise

    async def _undo_registered(self) -> None:
        effects = self.journal.effects
        running = set(filter(self._is_running, effects.values()))
        # One that follows another effect is probably that one's, but an early undo would be lost.
        early = {each.preceded_by for each in running if each.rules.undo is None}
        following = {it.preceded_by: it for it in effects.values() if it.rules.undo is None}
        for key, registered in reversed(self.journal.undos.items()):
            name = registered.removeprefix(b"compensate ")
            if (effect := effects.get(key)) is not None and effect.rules.undo is not None:
                await self._undo_declared(effect, effect.rules.undo)
            elif (undo := self.undos.get(key)) is not None:
                own = undo.effect if undo.has_key else None
                is_settled = own and self._is_settled(own.ids)
                if key not in early and undo.effect not in running and not is_settled:
                    if own and own.keyed_function and UNDO + key not in self.journal.stored:
                        await self._mark_undone(own)
                    read = partial(self._read_key, UNDO + key, own, following.get(key))
                    await self._execute(UNDO + key, undo, read if own else "")
            elif UNDO + key not in self.journal.stored:
                self.block(_lack_of(name, self.journal.rollback or b""))

    async def _mark_undone(self, effect: Effect) -> None:
        mark = partial(undone_children.mark, self.host.gateway, effect.keyed_function)
        for call in self._by_id[effect.place.id]:
            if call.status == _DONE:
                await insist(partial(mark, call.child))

    def _read_key(self, undo_id: bytes, own: Effect | None, following: Effect | None) -> str:
        """For the code of an undo, in any thread."""
        if own and following and following is not own:
            self._guessed_keys[undo_id] = (
                f"has used the idempotency key of {text_of(own.place.name)}, but may belong to"
                f" {text_of(following.place.name)}: check both, and declare the undo with"
                " ctx.options(undo=...)"
            )
        return self._key_of(own)

    async def _undo_declared(self, effect: Effect, undo: Compensation) -> None:
        """A call that was made again has several children, and each is undone."""

        def given(end: _End, /, *args: object, **keywords: object) -> Compensation:
            work = partial(undo.work, self._decode(effect, end), *args, **keywords)
            return undo._replace(work=work)

        if (work := effect.work) and not (self._is_running(effect) or self._is_settled(effect.ids)):
            whole = given(self._end_of_step(effect), *work.args, **work.keywords)
            await self._execute(UNDO + effect.place.id, whole, self._key_of(effect))
        for step_id, value in reversed(list(zip(effect.ids, effect.values, strict=False))):
            calls = (
                {}
                if RUNNING + step_id in self._left or self._is_settled([step_id])
                else {it.child: it for it in self._by_id[step_id]}
            )
            for at, call in enumerate(calls.values()):
                if end := await self._end_of_call(call):
                    undo_id = b"%b%b/%d" % (UNDO, step_id, at)
                    is_new = undo_id not in self.journal.stored
                    if (name := effect.keyed_function) and is_new and end.output is not None:
                        gateway = self.host.gateway
                        await insist(partial(undone_children.mark, gateway, name, call.child))
                    await self._execute(undo_id, given(end, value), format_id(call.child))

    async def _undo_cut(self, run_probe: RunProbe) -> None:
        """Executes the undos that the code would have registered after cut effects."""
        ends: dict[bytes, list[_End]] = {}
        for effect in self.journal.cut_effects():
            key = effect.place.id
            is_settled = self._is_settled(effect.ids) or self._is_settled([key], LEFT)
            found = [] if is_settled or self._is_running(effect) else await self._ends_of(effect)
            if not all(each.is_undone for each in found):
                ends[key] = found
        # With a timeout each undo has its own task, which must not probe for all the others.
        for key in reversed(list(ends)) if self._limit_ms else ():
            effect, left = self.journal.effects[key], len(self._left)
            if not effect.is_joined:
                has_undos = await self._undo_probed(run_probe, {key: ends.pop(key)})
                if has_undos and len(self._left) == left and LEFT + key not in self._left:
                    done = NewStep(LEFT + key, effect.place.name, _VALUE, _DONE)
                    self.journal.give_turn(self.journal.add(done))
        await self._undo_probed(run_probe, ends)
        for effect in self.journal.unclaimed_effects() + [self.journal.effects[it] for it in ends]:
            if effect.is_joined and not effect.is_claimed:
                self._leave_cut(effect, "was not reached")

    async def _undo_probed(self, run_probe: RunProbe, ends: dict[bytes, list[_End]]) -> bool:
        """Returns whether it has found an undo."""
        effects, results = self.journal.effects, dict[bytes, object]()
        for key, found in ends.items():
            values = [self._decode(effects[key], each) for each in found]
            results[key] = values if effects[key].is_map else values[0]
        known = {each.identity for each in self.undos.values()}
        late: list[tuple[bytes, Compensation, str]] = []
        while results and (probe := await run_probe(self._steps, results)).found:
            for key in effects.keys() & probe.journal.effects:
                effects[key].is_claimed |= probe.journal.effects[key].is_claimed
            for key, undos in probe.found.items():
                del results[key]
                late += self._choose(self.journal.effects[key], ends[key], undos, known)
                known.update(each.identity for each, _ in undos)
        for key in results:
            self._leave_cut(self.journal.effects[key], "was not reached by a replay")
        for each in reversed(late):
            await self._execute(*each)
        return bool(late)

    def _choose(
        self,
        effect: Effect,
        ends: list[_End],
        undos: list[tuple[Compensation, bool]],
        known: set[bytes],
    ) -> Iterator[tuple[bytes, Compensation, str]]:
        """The code has got None in place of each result that is missing."""
        missing = [each for each in ends if each.output is None]
        is_unknown = not all(each.is_undone for each in missing)
        if missing and not undos:
            self._leave_cut(effect, "needs its result")
        for undo, follows_post in undos:
            given = (*undo.work.args, *undo.work.keywords.values())
            items = [it for each in given for it in (each if type(each) is list else (each,))]
            if undo.identity in known:
                continue
            if follows_post:
                self._leave_cut(effect, "follows a write or a start that was not made")
                continue
            if missing and any(each is None for each in items):
                if is_unknown:
                    self._leave_cut(effect, "has got None for its result")
                undo = undo._replace(rules=undo.rules._replace(attempts=1))
            undo_id = b"%b%b/%x" % (UNDO, effect.place.id, crc32(undo.key))
            yield undo_id, undo, self._key_of(undo.effect if undo.has_key else None)

    def _leave_cut(self, effect: Effect, why: str) -> None:
        self._leave(LEFT + effect.place.id, effect.place.name, _UNKNOWN_UNDO.format(why))

    async def _ends_of(self, effect: Effect) -> list[_End]:
        """Empty if nothing has begun. A step without a result is repeated, or else reported."""
        if effect.work is None:
            calls = [self._by_id[each][-1] for each in effect.ids if self._by_id[each]]
            if all(it.detail in _OWN_FAILURES and TIMEOUT_ERROR not in it.output for it in calls):
                return []
            ends = [await self._end_of_call(each) for each in calls]
            while ends and ends[-1] is None:
                ends.pop()
            return [each or _End(None, True) for each in ends]
        end, rules = self._end_of_step(effect), effect.rules
        is_unstorable = any(each.status != _FAILED for each in self._by_id[effect.place.id])
        if end.output is not None or is_unstorable:
            return [end]
        if not effect.is_sure or (rules.attempts == 1 and self._by_id[effect.place.id]):
            self._leave_cut(effect, "needs its result" if effect.is_sure else "may be another's")
            return []
        ms, attempts = max(rules.timeout_ms or 0, WAIT_MS), min(rules.attempts, 3)
        backoff_ms = min(rules.backoff_ms, (5000, 5000))
        rules = rules._replace(timeout_ms=ms, attempts=attempts, backoff_ms=backoff_ms)
        again = Compensation(f"repeat {text_of(effect.place.name)}", effect.work, rules)
        output = await self._execute(
            REPEAT + effect.place.id, again, self._key_of(effect), effect.codec
        )
        return [] if output in (None, b"null") else [_End(output)]

    def _end_of_step(self, effect: Effect) -> _End:
        done = (each.output for each in self._by_id[effect.place.id] if each.status == _DONE)
        return _End(next(done, self.journal.late_results.get(effect.place.id)))

    async def _end_of_call(self, call: Step) -> _End | None:
        """None if no worker has taken the child."""
        if call.status == _DONE:
            return _End(call.output)
        found = await children.read(self.host.gateway, call.child, whole=True)
        if (child := found.summary) is None:
            return _End(None)
        if child.state == RunState.COMPLETED:
            return _End(found.output)
        return _End(None, child.rollback == FINISHED) if child.taken_ms or found.notes else None

    def _decode(self, effect: Effect, end: _End) -> object:
        try:
            return None if end.output is None else effect.codec.decode(end.output, "the result")
        except ValidationError as error:
            self.block(f"its rollback cannot read the step {text_of(effect.place.id)}: {error}")

    def _key_of(self, effect: Effect | None) -> str:
        if effect is None:
            return ""
        if effect.work is None and (calls := self._by_id[effect.place.id]):
            return format_id(calls[-1].child)
        return idempotency_key(
            self.task.run, self.task.created_ms, self.journal.salts, effect.place.id
        )

    async def _execute(
        self,
        step_id: bytes,
        undo: Compensation,
        key: str | Callable[[], str],
        codec: Codec[Any] | None = None,
    ) -> bytes | None:
        """Returns the output, or None after a failure."""
        rules, limit_ms = undo.rules._replace(key=key), self._limit_ms
        if limit_ms is not None:
            if self.journal.has_advanced:
                # The function's timeout counts for a task, so each undo gets one.
                self.end(TaskOutcome(NextRunAction.RELEASE))
            rules = rules._replace(timeout_ms=min(rules.timeout_ms or limit_ms, limit_ms))
        self.check_open()
        is_new = step_id not in self.journal.stored
        place = steps.StepHeader(step_id, cut(undo.name, NAME_BYTES_MAX), _STEP)
        try:
            return await steps.step(self, place, undo.work, _StoredForm(codec), rules)
        except StepError as failure:
            self._left[step_id] = str(failure)
            if is_new:
                _logger.error("run %s: the compensation %s", format_id(self.task.run), failure)
            return None


def _lack_of(undo: bytes, error: bytes) -> str:
    return (
        f"its rollback needs the compensation {text_of(undo)!r}, and the code does not reach that"
        f" ctx.compensate. The run has failed with {text_of(error)}"
    )
