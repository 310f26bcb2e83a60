"""Gives paths their values, fills templates, and keeps the results that paths refer to."""

import json
from typing import Any

from cluster.engine.workflows.program import Path, Template
from cluster.engine.workflows.task import BROKEN, SUCCESS, StepError, StepResult, WorkflowTask
from flo.wire.messages.engine_terms import NAME_MARK, marked
from flo.wire.messages.run import NewStep
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import DATA_BYTES_MAX, StepKind, StepStatus

SMALL_BYTES = 1024
KEPT_BYTES_MAX = 8 << 10
"""Small results stay in the memo, up to so many bytes in all. Every report writes them again."""
ATTRIBUTE_CHARACTERS_MAX = 256
ATTRIBUTES_BYTES_MAX = 4096


def _refuse(word: str) -> None:
    raise ValueError(word)


_read = json.JSONDecoder(parse_constant=_refuse).decode
_write = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":")
).encode


def decoded(data: bytes) -> Any:  # noqa: ANN401
    """What is no JSON counts as text, and nothing as null."""
    try:
        return _read(data.decode()) if data else None
    except (ValueError, RecursionError):
        return data.decode(errors="replace")


def encoded(value: object) -> bytes:
    """Raises `StepError`."""
    try:
        return _write(value).encode(errors="backslashreplace")
    except (ValueError, RecursionError):
        raise StepError(
            BROKEN, "a JSON value is nested too deeply, or contains a number that is too large"
        ) from None


def follow(value: Any, keys: list[Any]) -> Any:  # noqa: ANN401
    """The part of a value at the keys, or None."""
    for key in keys:
        if isinstance(value, dict):
            value = value.get(str(key))
        elif isinstance(value, list) and (type(key) is int or (key.isdecimal() and len(key) < 10)):
            value = value[int(key)] if -len(value) <= int(key) < len(value) else None
        else:
            return None
    return value


def too_large(what: str) -> StepError:
    remedy = "store large data elsewhere, and pass its key"
    return StepError(BROKEN, f"{what} has more than {DATA_BYTES_MAX} bytes: {remedy}")


def output_of(result: StepResult) -> bytes:
    """What paths see. An error is `{"error": text}`, unless it is a JSON object itself."""
    if not result.is_error or isinstance(decoded(result.output), dict):
        return result.output
    return encoded({"error": result.output.decode(errors="replace")})


class ValueResolver:
    def __init__(self, turn: WorkflowTask) -> None:
        self._turn = turn
        self.known: dict[object, Any] = {}
        """What this task has read: results by the number of their step, and decoded documents by
        the beginning of their paths."""
        self.nbytes = 0

    async def render(self, template: Template | None, item: tuple[int, Any] = (0, None)) -> bytes:
        """Without a template, the run's input. Raises `StepError`."""
        if template is None:
            return self._turn.task.input
        first = template[0]
        if len(template) == 1 and isinstance(first, list) and len(first) == 2:
            # A whole input or output need not be JSON, and passes byte for byte.
            if first[0] == "input":
                return self._turn.task.input
            if first[0] == "output":
                return (await self._result(first[1]))[1] or b"null"
        pieces: list[bytes] = []
        room = DATA_BYTES_MAX
        for piece in template:
            data = piece.encode() if isinstance(piece, str) else encoded(await self.at(piece, item))
            room -= len(data)
            if room < 0:
                raise too_large("the result of a mapping")
            pieces.append(data)
        return b"".join(pieces)

    async def at(self, path: Path, item: tuple[int, Any] = (0, None)) -> Any:  # noqa: ANN401
        root, number, turn = path[0], path[1], self._turn
        if root in ("input", "output"):
            if (root, number) not in self.known:
                data = turn.task.input if root == "input" else (await self._result(number))[1]
                self.known[root, number] = decoded(data)
                self.nbytes += len(data)
            return follow(self.known[root, number], path[2:])
        if root == "item":
            return follow(item[1], path[2:])
        if root == "index":
            return item[0]
        if root == "outcome":
            return (await self._result(number))[0]
        if root == "timestamp":
            return turn.world.now_ms()
        if root not in self.known:
            name = marked(await turn.labels(), NAME_MARK)
            self.known[root] = format_id(turn.task.run) if name is None else decoded(name)
        return self.known[root]

    async def _result(self, number: int) -> tuple[str | None, bytes]:
        """The outcome and output of a step; no outcome if it has not ended yet."""
        kept = self._turn.state.results.get(number)
        if kept is None:
            return None, b""
        if not isinstance(kept, int):
            return kept[1], kept[2]
        if number not in self.known:
            step = (await self._turn.world.steps(kept))[0]
            outcome = step.name.decode(errors="replace") if step.kind == StepKind.VALUE else SUCCESS
            self.known[number] = outcome, step.output
            self.nbytes += len(step.output)
        outcome, output = self.known[number]
        return outcome, output

    def keep(self, number: int, result: StepResult) -> None:
        """Makes a result that of a step. A large one stays in a step of the run."""
        turn, state = self._turn, self._turn.state
        output = output_of(result)
        old = state.results.pop(number, None)
        if isinstance(old, list):
            state.result_bytes -= _size(old[1], old[2])
        self.known.pop(("output", number), None)
        self.known[number] = result.outcome, output
        size = _size(result.outcome, output)
        if size <= SMALL_BYTES and state.result_bytes + size <= KEPT_BYTES_MAX:
            state.results[number] = [turn.step_count - 1, result.outcome, output]
            state.result_bytes += size
        elif result.number is not None and result.outcome == SUCCESS:
            state.results[number] = result.number
        else:
            name = result.outcome.encode()[:255]
            new = NewStep(b"", name, StepKind.VALUE.value, StepStatus.DONE.value, output)
            state.results[number] = turn.add(new)

    async def update_attributes(self, number: int | None) -> None:
        """Reads the search attributes that come from a step, or with None all of them."""
        state = self._turn.state
        for attribute in self._turn.program["attributes"]:
            path = attribute["path"]
            if number is None or (path[0] in ("output", "outcome") and path[1] == number):
                found = json.loads(state.attributes)
                found[attribute["name"]] = _attribute(await self.at(path), attribute["type"])
                text = encoded(found)
                if len(text) <= ATTRIBUTES_BYTES_MAX:
                    state.attributes = text.decode()


def _size(outcome: str, output: bytes) -> int:
    return len(outcome.encode()) + len(output) + 8


def _attribute(value: object, kind: str) -> object:
    if isinstance(value, str):
        value = value[:ATTRIBUTE_CHARACTERS_MAX]
        if kind != "number":
            return value
        value = decoded(value.encode(errors="replace"))
    if isinstance(value, bool):
        return json.dumps(value) if kind == "string" else None
    if isinstance(value, int | float) and abs(value) < 1e100:
        return json.dumps(value) if kind == "string" else value
    return None
