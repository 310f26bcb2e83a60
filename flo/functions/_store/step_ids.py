"""The ids of the steps that a saga stores. They never change."""

COMPENSATE, UNDO = b"@compensate/", b"@undo/"
"""They begin the ids of the step that registers an undo, and of the one that runs it."""
ROLLBACK, ROLLED_BACK = b"@rollback", b"@rolled-back"
"""The ids of the first and last step of a rollback. The first has the error as its output."""
