"""The ids of the steps that a worker stores for itself. They never change."""

COMPENSATE, UNDO = b"@compensate/", b"@undo/"
"""They begin the ids of the step that registers an undo, and of the one that runs it."""
ROLLBACK, ROLLED_BACK = b"@rollback", b"@rolled-back"
"""The ids of the first and last step of a rollback. The first has the error as its output."""
MISMATCH = b"@mismatch/"
"""It begins the id of the step that records a mismatch: then `differs/` or `unasked/`, and the
number of the stored step. The output is `false`, until an edit to `ACCEPTED` accepts that step."""
DIFFERS, UNASKED = MISMATCH + b"differs/", MISMATCH + b"unasked/"
ACCEPTED = b"true"
