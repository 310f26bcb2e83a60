"""Keeps what default factories have filled into a run's input, messages, events and results.

The output of a step `DEFAULTS` is a JSON array of `[source, path, value]`. A source is "input",
"default" for the default of the function's parameter, or the number of a step.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from flo._rpc.retry_loop import insist
from flo.functions._store import defaults
from flo.functions._store.step_ids import DEFAULTS
from flo.functions._store.value_limits import within_limit
from flo.functions._store.values import Codec
from flo.wire.messages.run import NewStep, Step, Task
from flo.wire.phrases import INPUT_OF
from flo.wire.run_terms import StepKind, StepStatus

if TYPE_CHECKING:
    from flo.functions._runtime.task.journal import Journal, JournalStepEntry
    from flo.functions._store.gateway import Gateway
    from flo.functions.app import Function

_STEP_BYTES = 256 << 10
"""Fills share a step up to this size, so a new field does not double the steps of a long run."""
_T = TypeVar("_T")


class StoredDefaults:
    __slots__ = ("_known", "latest")

    def __init__(self) -> None:
        self._known: dict[str | int, defaults.Fills] = {}
        self.latest: JournalStepEntry | None = None
        """The last step that this task has added. No new work begins before it is stored."""

    def load(self, step: Step) -> None:
        """Also a dropped step counts: a retry keeps the input, and may keep the source."""
        with suppress(ValueError, TypeError):  # It can be patched.
            for source, path, value in json.loads(step.output):
                self._known.setdefault(source, {})[tuple(path)] = value

    def of(self, source: str | int) -> defaults.Fills:
        return self._known.get(source, {})

    def keep(self, journal: "Journal", source: str | int, fills: defaults.Fills) -> None:
        """Raises ValidationError."""
        rows = [json.dumps([source, *each], separators=(",", ":")) for each in fills.items()]
        for batch in _batches(within_limit("a field's default", row.encode()) for row in rows):
            if not self._extend(journal, batch):
                step = NewStep(
                    DEFAULTS, b"defaults", StepKind.VALUE.value, StepStatus.DONE.value, batch
                )
                self.latest = journal.add(step)
                journal.give_turn(self.latest)
        self._known.setdefault(source, {}).update(fills)

    def _extend(self, journal: "Journal", batch: bytes) -> bool:
        if self.latest is None or len(old := self.latest.step.output) + len(batch) > _STEP_BYTES:
            return False
        return journal.rewrite(self.latest, b"%b,%b" % (old[:-1], batch[1:]))


def _batches(rows: Iterable[bytes]) -> list[bytes]:
    batches: list[list[bytes]] = []
    room = 0
    for row in rows:
        if len(row) > room:
            batches.append([])
            room = _STEP_BYTES
        batches[-1].append(row)
        room -= len(row) + 1
    return [b"[%b]" % b",".join(each) for each in batches]


def decode(
    journal: "Journal", source: str | int | None, codec: Codec[_T], data: bytes, what: str
) -> _T:
    """Like `codec.decode`, but every task of the run gets the same value. `source` is None for a
    value that this task has encoded itself."""
    if source is None or not defaults.may_vary(codec):
        return codec.decode(data, what)
    value, new = defaults.decode(codec, data, what, journal.defaults.of(source))
    if new:
        journal.defaults.keep(journal, source, new)
    return value


def arguments_of(
    journal: "Journal", function: "Function[Any, Any]", data: bytes
) -> tuple[object, ...]:
    """For a function whose input may vary. Raises ValidationError."""
    codec, parameter = function._input, function._parameter
    if parameter is not None and data in (b"", b"null") and not function._needs_input:
        if not journal.defaults.of("default"):
            if (made := defaults.json_of_default(codec, parameter.default)) is None:
                return ()
            journal.defaults.keep(journal, "default", {(): json.loads(made)})
        data = json.dumps(journal.defaults.of("default").get(())).encode()
    return (decode(journal, "input", codec, data, f"{INPUT_OF} {function.name}"),)


async def load_for_job(journal: "Journal", gateway: "Gateway", task: Task) -> None:
    """A job has no use for other steps. Raises FloError."""
    for step in await insist(partial(gateway.steps, task.run, task.steps, task.step_count)):
        if step.id == DEFAULTS:
            journal.defaults.load(step)
