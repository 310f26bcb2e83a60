"""Guesses from bytecode whether a `ctx.compensate` directly follows a step or a call."""

import dis
from collections.abc import Iterator
from functools import lru_cache
from inspect import CO_COROUTINE
from itertools import pairwise
from types import CodeType, FrameType

from flo.functions._runtime.durable.branches import Branch

_WORK = {"step", "call", "map", "sleep", "sleep_until", "receive", "wait_for", "wait_for_event"}
_OF_CONTEXTS = ("flo.functions.context", "flo.functions.blocking")
_OF_AWAITS = ("SEND", "YIELD_VALUE", "RESUME")
_NO_NEXT = ("JUMP_FORWARD", "JUMP_BACKWARD", "RAISE_VARARGS", "RERAISE")


def precedes_compensate(branch: Branch, frame: FrameType | None) -> bool:
    """`frame` asks for the step. Where its code may return, its callers count too."""
    for each in _callers(branch, frame):
        if not str(each.f_globals.get("__name__")).startswith(("flo.", "asyncio.")):
            found = _look_ahead(each.f_code, each.f_lasti)
            if found is not None:
                return found and asks_context(each)
    return False


def asks_context(frame: FrameType) -> bool:
    """Whether its code has `ctx.compensate`. Other objects may have a method of that name too."""
    return any(
        not name or type(frame.f_locals.get(name)).__module__ in _OF_CONTEXTS
        for name in _receivers(frame.f_code)
    )


@lru_cache(maxsize=1024)
def _receivers(code: CodeType) -> list[str]:
    """The variables whose `compensate` it uses; empty for `options()` or the like of `self.ctx`."""
    found: list[str] = []
    for before, this in pairwise(
        it for it in dis.get_instructions(code) if it.opname != "EXTENDED_ARG"
    ):
        if this.argval == "compensate" and this.opname.startswith("LOAD_"):
            # Since Python 3.13 one instruction may load two variables.
            name = str(before.argval[-1] if isinstance(before.argval, tuple) else before.argval)
            is_attribute = before.opname == "LOAD_ATTR" and name.endswith(("ctx", "context"))
            has_options = before.opname.startswith("CALL") and "options" in code.co_names
            found.append("" if is_attribute or has_options else name)
    return found


def frames_of(task: object) -> Iterator[FrameType]:
    """Of a suspended task, from the outside in."""
    inner: object = getattr(task, "get_coro", lambda: None)()
    while isinstance(frame := getattr(inner, "cr_frame", None), FrameType):
        yield frame
        inner = getattr(inner, "cr_await", None)


def _callers(branch: Branch | None, frame: FrameType | None) -> Iterator[FrameType]:
    """From the inside out, and through the branches that have made this one."""
    while branch is not None:
        frame, is_in_task = branch.thread_frame or frame, False
        if frame is None:
            yield from reversed(list(frames_of(branch.task)))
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
