"""The traceback that a run keeps of a failure: the program's frames, without local values."""

from collections.abc import Iterator, Sequence
from itertools import islice
from linecache import getline
from traceback import walk_tb

from flo.functions._history.conversions import TRACEBACK
from flo.functions._store.values import cut
from flo.wire.messages.run import RunHistoryEntry
from flo.wire.phrases import STEP_TRACEBACK

BYTES_MAX = 8 << 10
_OF_STEP_BYTES_MAX = 6 << 10
_ERRORS_MAX = 6
_MESSAGE_BYTES_MAX = 600
_LINE_BYTES_MAX = 300
_FRAMES_MAX = 100
_HIDDEN = ("flo", "asyncio", "concurrent", "contextlib")
_HEAD = b"Traceback (most recent call last):\n"
_OMITTED = b"  [earlier frames are omitted]\n"
_CAUSE = b"\nThe above exception was the direct cause of the following exception:\n\n"
_CONTEXT = b"\nDuring handling of the above exception, another exception occurred:\n\n"
_MEMBER = b"\nThe above exception is a member of the group below:\n\n"


def format_error(error: BaseException, room: int = BYTES_MAX) -> bytes:
    """As Python prints it, causes first. Each error keeps the innermost frames that fit."""
    errors = list(islice(_chain(error, b"", set()), _ERRORS_MAX))
    parts: list[bytes] = []
    for at, (each, link) in enumerate(errors):
        parts.append(_one(each, room // (len(errors) - at) - len(link)) + link)
        room -= len(parts[-1])
    return b"".join(reversed(parts))


def _heading_of_step(name: str) -> bytes:
    """It begins the traceback of a step."""
    return STEP_TRACEBACK + b" %b:\n" % cut(repr(name), _MESSAGE_BYTES_MAX)


def format_step(name: str, error: BaseException) -> bytes:
    heading = _heading_of_step(name)
    return heading + format_error(error, _OF_STEP_BYTES_MAX - len(heading))


def of_step_in(notes: Sequence[RunHistoryEntry], name: str) -> bytes | None:
    """The latest that `format_step` has made for this name."""
    heading = _heading_of_step(name)
    for kind, detail, _ in reversed(notes):
        if kind == TRACEBACK and detail.startswith(heading):
            return detail[:_OF_STEP_BYTES_MAX].decode(errors="ignore").encode()
    return None


def after_step(of_step: bytes, error: BaseException) -> bytes:
    """The traceback of a `StepError`, behind that of its step."""
    # With another heading, so that `of_step_in` does not take it for the step's own.
    first = of_step.replace(STEP_TRACEBACK, b"Raised in the step", 1) + _CAUSE
    return first + _one(error, BYTES_MAX - len(first))


def _chain(
    error: BaseException, link: bytes, seen: set[int]
) -> Iterator[tuple[BaseException, bytes]]:
    """Each error, with the sentence that follows it."""
    if id(error) in seen:
        return
    seen.add(id(error))
    yield error, link
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _chain(each, _MEMBER, seen)
    if error.__cause__ is not None:
        yield from _chain(error.__cause__, _CAUSE, seen)
    elif error.__context__ is not None and not error.__suppress_context__:
        yield from _chain(error.__context__, _CONTEXT, seen)


def _one(error: BaseException, room: int) -> bytes:
    try:
        said = f"{type(error).__name__}: {error}".removesuffix(": ")
    except Exception:  # Its `__str__` is broken.
        said = type(error).__name__
    last = cut(said, min(_MESSAGE_BYTES_MAX, room // 2)) + b"\n"
    frames = _frames(error)
    room -= len(last) + len(_HEAD) + len(_OMITTED)
    kept: list[bytes] = []
    for path, number, name in reversed(frames):
        lines = [f'  File "{path}", line {number}, in {name}']
        lines += [f"    {source}"] if (source := getline(path, number).strip()) else []
        frame = b"".join(cut(each, _LINE_BYTES_MAX) + b"\n" for each in lines)
        room -= len(frame)
        if room < 0 or len(kept) == _FRAMES_MAX:
            kept.append(_OMITTED)
            break
        kept.append(frame)
    return b"".join([_HEAD, *reversed(kept), last]) if kept else last


def _frames(error: BaseException) -> list[tuple[str, int, str]]:
    """A timeout has none of its own, and gets those of the code that it has cancelled."""
    source: BaseException | None = error
    for _ in range(_ERRORS_MAX):
        if source is None:
            break
        frames = [
            (frame.f_code.co_filename, number or 0, frame.f_code.co_name)
            for frame, number in walk_tb(source.__traceback__)
            if str(frame.f_globals.get("__name__")).partition(".")[0] not in _HIDDEN
        ]
        if frames or not isinstance(error, TimeoutError):
            return frames
        source = source.__context__
    return []
