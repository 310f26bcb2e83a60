"""The edits of steps, as a run's notes have them.

The head of an edit is a JSON object with `kind` ("patched" or "injected"), `reason` and `by`. Below
level 11 a patch leaves only a note "step 3 was: ...", without a reason and cut like any note.
"""

import json
import re
from contextlib import suppress
from typing import Literal, NamedTuple, TypeAlias

from flo.functions._store.values import cut, text_of
from flo.wire.messages.run import RunHistoryEntry
from flo.wire.messages.run_edits import EDITED, HEAD_BYTES_MAX, decode_edited
from flo.wire.phrases import STEP_PATCHED

REASON_BYTES_MAX = 1000
"""A longer reason is cut."""

EditKind: TypeAlias = Literal["patched", "injected"]

_BY_BYTES_MAX = 200
_PATCHED = re.compile(STEP_PATCHED.replace(b"%d", b"([0-9]{1,5})"))


class StepEditRecord(NamedTuple):
    at_ms: int
    step: int
    former: bytes
    former_status: int | None = None
    """None if the note does not tell it."""
    former_ended_ms: int = 0
    kind: EditKind = "patched"
    reason: str = ""
    by: str = ""


def head_of(kind: EditKind, reason: str, by: str = "") -> bytes:
    most = REASON_BYTES_MAX
    while True:
        said = {"reason": text_of(cut(reason, most)), "by": text_of(cut(by, _BY_BYTES_MAX))}
        head = json.dumps({"kind": kind, **said}, ensure_ascii=False).encode()
        if len(head) <= HEAD_BYTES_MAX:
            return head
        most //= 2  # A control character takes six bytes.


def edit_in(note: RunHistoryEntry) -> StepEditRecord | None:
    """A worker may write notes of any kind and content, and any client the head of an edit."""
    if note.kind == b"patched" and (found := _PATCHED.match(note.detail)):
        return StepEditRecord(note.at_ms, int(found[1]), note.detail[found.end() :])
    if note.kind == EDITED:
        with suppress(ValueError):
            step, status, ended_ms, head, former = decode_edited(note.detail)
            kind, reason, by = _texts_of(head, "kind", "reason", "by")
            how: EditKind = "injected" if kind == "injected" else "patched"
            return StepEditRecord(note.at_ms, step, former, status, ended_ms, how, reason, by)
    return None


def _texts_of(head: bytes, *names: str) -> list[str]:
    with suppress(ValueError, RecursionError, AttributeError):
        said = map(json.loads(head).get, names)
        return [text_of(cut(it, HEAD_BYTES_MAX)) if isinstance(it, str) else "" for it in said]
    return [""] * len(names)
