"""Guesses from bytecode whether a `ctx.compensate` follows an operation."""

import dis
from collections.abc import Iterable, Iterator
from functools import lru_cache
from inspect import CO_COROUTINE
from itertools import pairwise
from types import CodeType, FrameType

from flo.functions._runtime.durable.asyncio_internals import frames_of
from flo.functions._runtime.durable.branches import Branch

_WORK = {"step", "call", "map", "sleep", "sleep_until", "receive", "wait_for", "wait_for_event"}
_POSTS = {"start", "send", "emit", "publish", "checkpoint"}
_RESULT = "@result"
_OF_CONTEXTS = ("flo.functions.context", "flo.functions.blocking")
_OF_AWAITS = ("SEND", "YIELD_VALUE", "RESUME")
_TAKES_RESULT = ("STORE_", "POP_TOP")
_NO_NEXT = ("JUMP_FORWARD", "JUMP_BACKWARD", "RAISE_VARARGS", "RERAISE")


def guess(branch: Branch, frame: FrameType | None) -> tuple[Branch | None, bool]:
    """The branch that seems to register an undo after the step that `frame` asks for, and whether
    that is sure. Where its code may return, its callers count too."""
    for owner, each in _callers(branch, frame):
        if not str(each.f_globals.get("__name__")).startswith(("flo.", "asyncio.")):
            if branch.leading in _step_names(each.f_code):
                branch.leading = ""  # A clean-up, which belongs to no step.
            if (names := _look_ahead(each.f_code, each.f_lasti)) is not None:
                is_sure = _RESULT in names or not branch.leading
                follows = names and asks_context(each) and (is_sure or branch.leading not in names)
                return owner if follows else None, is_sure
    return None, False


def asks_context(frame: FrameType, *, is_wide: bool = True) -> bool:
    """Whether its code has `ctx.compensate`. Other objects may have a method of that name too."""
    return any(
        type(frame.f_locals.get(name)).__module__ in _OF_CONTEXTS or (is_wide and is_indirect)
        for name, is_indirect in _receivers(frame.f_code)
    )


@lru_cache(maxsize=1024)
def _step_names(code: CodeType) -> set[str]:
    return _names(it for last, it in pairwise(dis.get_instructions(code)) if last.argval == "step")


def _names(instructions: Iterable[dis.Instruction]) -> set[str]:
    values = (it.argval for it in instructions if it.opname.startswith(("LOAD_", "STORE_")))
    return {str(it) for each in values for it in (each if type(each) is tuple else (each,))}


@lru_cache(maxsize=1024)
def _receivers(code: CodeType) -> list[tuple[str, bool]]:
    """The variables whose `compensate` it uses; true for `options()` or the like of `self.ctx`."""
    found: list[tuple[str, bool]] = []
    for before, this in pairwise(
        it for it in dis.get_instructions(code) if it.opname != "EXTENDED_ARG"
    ):
        if this.argval == "compensate" and this.opname.startswith("LOAD_"):
            # Since Python 3.13 one instruction may load two variables.
            name = str(before.argval[-1] if isinstance(before.argval, tuple) else before.argval)
            is_attribute = before.opname == "LOAD_ATTR" and name.endswith(("ctx", "context"))
            has_options = before.opname.startswith("CALL") and "options" in code.co_names
            found.append((name, is_attribute or has_options))
    return found


def _callers(branch: Branch | None, frame: FrameType | None) -> Iterator[tuple[Branch, FrameType]]:
    """From the inside out, and through the branches that have made this one."""
    while branch is not None:
        frame, is_in_task = branch.thread_frame or frame, False
        if frame is None:
            yield from ((branch, each) for each in reversed(list(frames_of(branch.task))))
        while frame is not None and (frame.f_code.co_flags & CO_COROUTINE or not is_in_task):
            is_in_task = bool(frame.f_code.co_flags & CO_COROUTINE)
            yield branch, frame
            frame = frame.f_back
        branch, frame = branch.parent, None


@lru_cache(maxsize=4096)
def _look_ahead(code: CodeType, offset: int) -> set[str] | None:
    """The names in a later call of `compensate` that some path reaches before more work. Past
    another awaited call it must take the result. Without one, None if some path returns."""
    listed = list(dis.get_instructions(code))
    index = {each.offset: at for at, each in enumerate(listed)}
    # The call counts, and not the name: the step may be one of its arguments.
    starts = {_start_of(it): at for at, it in enumerate(listed) if it.argval == "compensate"}
    posts = {_start_of(it) for it in listed if isinstance(it.argval, str) and it.argval in _POSTS}
    first = index[max(each for each in index if each <= offset)]
    kept = next((it.argval for it in listed[first:] if it.opname.startswith(_TAKES_RESULT)), None)
    left, seen = [(first, not code.co_flags & CO_COROUTINE, False)], set[tuple[int, bool, bool]]()
    may_return = False
    while left:
        at, is_awaited, is_past = state = left.pop()
        this, name = listed[at], listed[at].opname
        is_work = name in ("LOAD_ATTR", "LOAD_METHOD") and this.argval in _WORK
        if state in seen or (is_awaited and is_work):
            continue
        seen.add(state)
        if name.startswith("CALL") and at > (start := starts.get(_start_of(this), at)):
            names = _names(listed[start:at])
            if start < first < at or (kept[0] if type(kept) is tuple else kept) in names:
                return names | {_RESULT}
            if at > first and not is_past:
                return names
        if is_awaited and name.startswith("CALL") and _start_of(this) not in posts:
            is_past |= listed[at + 1].opname == "GET_AWAITABLE" and not listed[at + 1].arg
        is_awaited |= name in _OF_AWAITS
        if this.opcode in dis.hasjrel:
            left.append((index[this.argval], is_awaited, is_past))
        if name in ("RETURN_VALUE", "RETURN_CONST"):
            may_return |= not is_past or kept in _names(listed[at - 1 : at])
        elif not name.startswith(_NO_NEXT):
            left.append((at + 1, is_awaited, is_past))
    return None if may_return else set()


def _start_of(instruction: dis.Instruction) -> object:
    place = instruction.positions
    return place and (place.lineno, place.col_offset)
