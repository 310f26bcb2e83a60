"""Guesses from bytecode whether a `ctx.compensate` directly follows a step or a call."""

import dis
from collections.abc import Iterator
from functools import lru_cache
from inspect import CO_COROUTINE
from types import CodeType, FrameType

from flo.functions._runtime.durable.branches import Branch

_WORK = {"step", "call", "map", "sleep", "sleep_until", "receive", "wait_for", "wait_for_event"}
_OF_AWAITS = ("SEND", "YIELD_VALUE", "RESUME")
_NO_NEXT = ("JUMP_FORWARD", "JUMP_BACKWARD", "RAISE_VARARGS", "RERAISE")


def precedes_compensate(branch: Branch, frame: FrameType | None) -> bool:
    """`frame` asks for the step. Where its code may return, its callers count too."""
    for each in _callers(branch, frame):
        if not str(each.f_globals.get("__name__")).startswith(("flo.", "asyncio.")):
            found = _look_ahead(each.f_code, each.f_lasti)
            if found is not None:
                return found
    return False


def _callers(branch: Branch | None, frame: FrameType | None) -> Iterator[FrameType]:
    """From the inside out, and through the branches that have made this one."""
    while branch is not None:
        frame, is_in_task = branch.thread_frame or frame, False
        if frame is None:
            frames: list[FrameType] = []
            inner: object = getattr(branch.task, "get_coro", lambda: None)()
            while isinstance(found := getattr(inner, "cr_frame", None), FrameType):
                frames.append(found)
                inner = getattr(inner, "cr_await", None)
            yield from reversed(frames)
        while frame is not None and (frame.f_code.co_flags & CO_COROUTINE or not is_in_task):
            is_in_task = bool(frame.f_code.co_flags & CO_COROUTINE)
            yield frame
            frame = frame.f_back
        branch, frame = branch.parent, None


@lru_cache(maxsize=4096)
def _look_ahead(code: CodeType, offset: int) -> bool | None:
    """True if some path from here calls `compensate` before it asks for more work. Otherwise None
    if some path returns before that."""
    listed = list(dis.get_instructions(code))
    index = {each.offset: at for at, each in enumerate(listed)}
    # The call counts, and not the name: the step may be one of its arguments.
    starts = {_start_of(each) for each in listed if each.argval == "compensate"}
    first = index[max(each for each in index if each <= offset)]
    left, seen = [(first, not code.co_flags & CO_COROUTINE)], set[tuple[int, bool]]()
    may_return = False
    while left:
        at, is_awaited = state = left.pop()
        this, name = listed[at], listed[at].opname
        is_work = name in ("LOAD_ATTR", "LOAD_METHOD") and this.argval in _WORK
        if state in seen or (is_awaited and is_work):
            continue
        seen.add(state)
        if name.startswith("CALL") and _start_of(this) in starts:
            return True
        is_awaited |= name in _OF_AWAITS
        if this.opcode in dis.hasjrel:
            left.append((index[this.argval], is_awaited))
        if name in ("RETURN_VALUE", "RETURN_CONST"):
            may_return = True
        elif not name.startswith(_NO_NEXT):
            left.append((at + 1, is_awaited))
    return None if may_return else False


def _start_of(instruction: dis.Instruction) -> object:
    place = instruction.positions
    return place and (place.lineno, place.col_offset)
