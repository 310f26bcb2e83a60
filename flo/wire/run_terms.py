"""The numbers and limits of runs. The numbers are stored and sent, so they never change."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

NAME_BYTES_MAX: Final = 255
"""For names of functions, workers, steps and messages, and for outcomes."""
STEP_ID_BYTES_MAX: Final = 512
DATA_BYTES_MAX: Final = 1 << 20
"""For an input, a result, the output of a step, and a message."""
TEXT_BYTES_MAX: Final = 16 << 10
"""For an error, a note, and `about`. A longer error is cut."""
MEMO_BYTES_MAX: Final = 64 << 10
REPORT_BYTES_MAX: Final = DATA_BYTES_MAX + (96 << 10)
"""For an encoded report or commit, which must fit in a frame."""
RUN_BYTES_MAX: Final = 16 << 20
"""For the input, key, headers, steps and untaken messages of a run together."""
STEPS_MAX: Final = 10_000
LARGE_DATA_BYTES_MAX: Final = 8 << 20
"""From level 20 on, for an input, a result and the output of a step."""
LARGE_REPORT_BYTES_MAX: Final = REPORT_BYTES_MAX + LARGE_DATA_BYTES_MAX - DATA_BYTES_MAX
"""For an encoded start or report with such a value."""
LARGE_RUN_BYTES_MAX: Final = 128 << 20
LARGE_STEPS_MAX: Final = 250_000
"""These two apply unless a run's `RunSizeClass` is `STANDARD`."""
READS_LARGE: Final = b"@flo.large=true"
"""The label of a take whose worker knows the higher limits."""
ORDERS_MESSAGES: Final = b"@flo.ordered=true"
"""The label of a take whose worker reports its activity."""
RESTING, EXECUTING = b"resting", b"executing"
"""The output of a checkpoint that asks for a held message: whether steps execute."""
WAITS_MAX: Final = 1000
"""Open waits of a run."""
MESSAGES_MAX: Final = 1000
"""Messages of a run that no wait has taken."""
MESSAGE_KEYS_MAX: Final = 1000
"""A run remembers the idempotency keys of its latest messages."""
MESSAGE_KEY_DIGEST_BYTES: Final = 16
STOPPED_LEASE_MS_MAX: Final = 60_000
"""For the concurrency slot that the code of a stopped run keeps."""
NOTES_MAX: Final = 100
"""A run keeps its latest notes whole."""
TIMELINE_MAX: Final = 1000
"""From level 11 on it keeps so many, the older ones cut to `HISTORY_BYTES_MAX`, and all edits."""
ITEMS_MAX: Final = 1000
"""Steps or posts of one report, leases of one touch, rows of one page."""
TAKE_MAX: Final = 256
"""Runs and functions of one take."""
LABELS_MAX: Final = 16
WORKER_LABELS_MAX: Final = 256
LABEL_SETS_MAX: Final = 256
"""Different sets of labels among the unfinished runs of a function."""
KEY_BYTES_MAX: Final = 4095
"""For the idempotency key that a run keeps. The longer key of an action or a workflow is cut."""
HEADERS_MAX: Final = 32
HEADERS_BYTES_MAX: Final = 8 << 10
"""For the names and values of a run's headers together."""
SHORT_ERROR_BYTES_MAX: Final = 256
"""For an error in a listing. A longer one is cut."""
DEFAULT_PRIORITY: Final = 10
HISTORY_MAX: Final = 10_000
"""A run of the engine keeps so many notes, as they are its history."""
HISTORY_BYTES_MAX: Final = 1024
"""For one of these notes. A longer one is cut."""
CANCEL_ON_MAX: Final = 8
"""Events that cancel the runs of one function."""
PATHS_MAX: Final = 64
"""Different paths by which the open waits of a partition match one event."""
REASON_BYTES_MAX: Final = 2048
"""For the reason why a run is blocked. A longer one is cut."""
BLOCKED_MS_MAX: Final = 3_600_000
"""The longest time until a blocked run is tried again."""

BLOCKED: Final = b"blocked"
"""The outcome of a release that blocks its run, and the kind of the note with the reason."""
REJECTED: Final = b"rejected"
"""Begins the detail of an outbox write that its target has rejected. Also a kind of note."""
WARNING: Final = b"warning"
"""The kind of a note about work that the run may lack."""
SKIPPED: Final = b"skipped"
"""The kind of a note about messages or events that the run's code will never get."""
EVENT_CURSORS: Final = b"@event-cursors"
"""The kind of the note that tells a round which events the earlier ones have read."""
UNDELIVERED: Final = b"undelivered"
"""The detail of the step of an outbox write, until its receipt arrives."""
POSTPONED: Final = b"postponed"
"""The kind of the note of a release whose code a node has refused. It has that error."""
OF_BLOCKED: Final = 0
"""In place of the states of a listing: it has the blocked runs, in the order of their blocks."""
TASK_OVER: Final = b"the task did not end within the longest time that its function allows"
"""The error of a task that has lost its run for this reason."""


class RunState(IntEnum):
    """Where a run is. From `COMPLETED` on it has ended."""

    READY = 0
    HELD = 1
    WAITING = 2
    DELAYED = 3
    """Before its first task, or between two attempts."""
    COMPLETED = 4
    FAILED = 5
    CANCELLED = 6
    TIMED_OUT = 7


class RunSizeClass(IntEnum):
    """Which limits a run has, and which workers get it. Always `STANDARD` below level 20."""

    STANDARD = 0
    RAISED = 1
    """Its latest take had `READS_LARGE`, so it may exceed the standard limits."""
    LARGE = 2
    """It has exceeded one, so only a take with `READS_LARGE` gets it. Its task has no steps, and no
    input above `DATA_BYTES_MAX`: `RunGet` reads them."""


class StepKind(IntEnum):
    """What a step stands for."""

    STEP = 0
    SLEEP = 1
    RECEIVE = 2
    """A message with the step's name ends it."""
    CALL = 3
    """The end of its child ends it."""
    TRY = 4
    """A failed attempt of a step, with the error as output; open during the pause before the
    next."""
    VALUE = 5
    """Something that a replay must see again, such as the time, or the winner of a race."""
    POST = 6
    """Marks posts as made, so that a replay leaves them out."""
    EVENT = 7
    """An event with the step's name ends it. While it is open, its output is an `EventWait`."""


class StepStatus(IntEnum):
    """How a step has ended. A worker reports the first three; an open step is a *wait*."""

    OPEN = 0
    DONE = 1
    FAILED = 2
    ELAPSED = 3
    """The time of the wait is over: this is how a sleep ends."""
    ABANDONED = 4
    """A report has closed the wait."""
    CUT = 5
    """The run ended while the wait was open."""
    DROPPED = 6
    """A retry of the run has removed the step. It keeps its number, and a replay ignores it."""


class NextRunAction(IntEnum):
    """What follows a report."""

    GO_ON = 0
    """A checkpoint: the task continues, and its lease is renewed."""
    WAIT = 1
    AGAIN = 2
    """The task failed. After a pause there is another one, if attempts are left."""
    RELEASE = 3
    """The run is ready again, and no attempt is counted. From level 15 on, the outcome `BLOCKED`
    blocks it: the output is the reason, and the amount the shortest pause."""
    COMPLETE = 4
    FAIL = 5
    CANCEL = 6
    TIME_OUT = 7
    """These two end the run in that state, with the output as its error."""
    CONTINUE = 8
    """The run begins anew with the output as its input, and keeps its messages. Level 15."""


class RunControlAction(IntEnum):
    """What is done to a run from outside."""

    CANCEL = 0
    PAUSE = 1
    RESUME = 2
    RETRY = 3
    """Makes an ended run ready. It drops all steps from `step` on, and unsuccessful ones unless
    the run went on after them. A completed run needs `step`."""
    PATCH = 4
    """Makes `step` a success with `data` as its output, unless a worker holds the run."""
    EDIT = 5
    """A patch that keeps the former output in a note; `run_edits` has the forms. Level 11."""
    DELETE = 6
    """Removes an ended run at once. Level 11."""
    UNBLOCK = 7
    """Makes a blocked run ready, at first only for the worker that `data` names. Level 15."""
    FORCE_CANCEL = 8
    """Ends a run at once, and leaves its rollback unfinished. Level 21."""
    ROLL_BACK = 9
    """Continues the unfinished rollback of an ended run. Level 21."""


class CrashedRunFilter(IntEnum):
    """Which runs a take wants. A *suspect* has lost its latest lease, and had failed before or has
    one attempt left. It may be what kills workers, so it should not run beside another one."""

    TOO = 0
    NONE = 1
    ONLY = 2


class FunctionDefineMode(IntEnum):
    """What happens to the definition of a function."""

    REPLACE = 0
    IF_ABSENT = 1
    DELETE = 2
    """No run can be started any more. Existing ones continue."""
