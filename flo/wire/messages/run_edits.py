"""The forms of `RunControlAction.EDIT` and of the note that it leaves. They are stored, so they
never change.

    the order    head, "\\n", the new output
    the note     "<step> <former status> <former ended_ms>", "\\n", head, "\\n", former output

The *head* is one line of JSON that says who edits and why. The state machine does not read it.
"""

from __future__ import annotations

from typing import Final, NamedTuple

EDITED: Final = b"edited"
"""The kind of the note."""
HEAD_BYTES_MAX: Final = 4 << 10
EDITED_BYTES_MAX: Final = (1 << 20) + HEAD_BYTES_MAX + 64
"""For the detail of the note."""


class StepEdit(NamedTuple):
    """An edit, and the step as it was before. `ended_ms` of an open step is its time limit."""

    step: int
    status: int
    ended_ms: int
    head: bytes
    output: bytes


def encode_edit(head: bytes, output: bytes) -> bytes:
    """The data of the order. Raises ValueError."""
    if len(head) > HEAD_BYTES_MAX or b"\n" in head:
        raise ValueError(
            f"the header of a step edit must be one line of at most {HEAD_BYTES_MAX} bytes"
        )
    return head + b"\n" + output


def encode_edited(edited: StepEdit) -> bytes:
    before = b"%d %d %d" % (edited.step, edited.status, edited.ended_ms)
    return b"\n".join((before, edited.head, edited.output))


def decode_edited(detail: bytes) -> StepEdit:
    """Reads the detail of a note, also one whose output `RunGet` has cut. Raises ValueError."""
    before, head, output = detail.split(b"\n", 2)
    step, status, ended_ms = before.split(b" ")
    return StepEdit(int(step), int(status), int(ended_ms), head, output)


def bytes_of_edited(detail: bytes) -> int:
    """What a note takes of its run's bytes. The minimum bounds the number of edits."""
    return max(len(detail), HEAD_BYTES_MAX)
