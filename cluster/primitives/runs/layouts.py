"""Codes of what only nodes send. Commands of clients have the codes of `flo.wire.runs.run_ops`,
and the fields of their requests without `slot` and `wait_ms`. Indexes are those in a command; in a
post they are lower by `NESTED_SHIFT`."""

from __future__ import annotations

from typing import Any, Final, TypeAlias

DELIVER: Final = 0x1F040
"""source partition, the numbers of the posts, the posts"""
DELIVER_SOURCE_AT: Final = 4
DELIVER_NUMBERS_AT: Final = 5
DELIVER_POSTS_AT: Final = 6
DELIVERED: Final = 0x1F041
"""target partition, the number of the last post that it has"""

# Posts that runs make for each other. Each begins with the namespace and the id of its target.
START_CHILD: Final = 0x1F042
"""the other fields of a start; parent, its function, its step that waits for the child or None"""
CHILD_PARENT_AT: Final = 12
CHILD_STEP_AT: Final = 14
CHILD_END: Final = 15
JOIN: Final = 0x1F043
"""caller, its step"""
CALLER_STEP_AT: Final = 7
LEAVE: Final = 0x1F044
"""caller, its step"""
ANSWER: Final = 0x1F045
"""step, child, status, output, detail"""
ANSWER_STEP_AT: Final = 6
ANSWER_OUTPUT_AT: Final = 9
REJOIN: Final = 0x1F046
"""an imported caller, its step. A missing run as its own caller asks all runs to rejoin."""

FORGET: Final = 0x1F047
"""A post that frees the name of a removed run: namespace, the value of its mark, its id."""

ORIGIN_START: Final = 0x1F048
"""A command or a post: the fields of a start; key, headers, scheduled time."""
ORIGIN_CHILD: Final = 0x1F049
"""the fields of START_CHILD; key, headers, scheduled time"""
FILTERED_LIST: Final = 0x1F04A
"""A read: the fields of a listing, with the later ones."""
WITHDRAW: Final = 0x1F04B
"""A post with the fields of LEAVE, which is always answered."""
TRACKED: Final = 0x1F04C
"""A post around another, whose target it has: namespace, the run that has made it, its step, its
`created_ms`, whether a success is answered too, a list with that post."""
RECEIPT: Final = 0x1F04D
"""The answer: step, the run's `created_ms`, an error or nothing."""

Fields: TypeAlias = tuple[Any, ...]
"""A command; or a post, which is a command without session, sequence number and floor."""

# The id in a command for one run.
RUN_AT: Final = 5

# The fields of each command, by their names in its request. RULE keeps its slot.
DEFINE_FUNCTION_AT: Final = 5
RULE_FUNCTION_AT: Final = 6
RULE_RULES_AT: Final = 10
START_FUNCTION_AT: Final = 6
START_INPUT_AT: Final = 7
START_DELAY_MS_AT: Final = 8
START_LABELS_AT: Final = 10
START_END: Final = 12
REPORT_NEXT_AT: Final = 9
REPORT_OUTPUT_AT: Final = 10
REPORT_OUTCOME_AT: Final = 11
REPORT_AMOUNT_AT: Final = 12
REPORT_STEPS_AT: Final = 13
REPORT_ABANDONED_AT: Final = 14
REPORT_MEMO_AT: Final = 15
REPORT_NOTES_AT: Final = 16
REPORT_POSTS_AT: Final = 17
ORDER_ORDER_AT: Final = 6
ORDER_STEP_AT: Final = 7
HEAR_STEP_AT: Final = 6
SEND_ONCE_IDEMPOTENCY_KEY_AT: Final = 8
SEND_OR_START_NAME_AT: Final = 15
TAKE_LIMIT_AT: Final = 7
PUBLISH_CHUNKS_AT: Final = 8
TOUCH_LEASES_AT: Final = 6
ENGINE_TAKE_LIMIT_AT: Final = 6
SYSTEM_COMMIT_EXPECTED_AT: Final = 5
SYSTEM_COMMIT_WRITES_AT: Final = 6
SYSTEM_COMMIT_POSTS_AT: Final = 7

# Every command that has posts or rules ends with them.
LAST_RULES_AT: Final = -1
LAST_POSTS_AT: Final = -1

# A step in a report.
NEW_STEP_ID_AT: Final = 0
NEW_STEP_NAME_AT: Final = 1
NEW_STEP_KIND_AT: Final = 2
NEW_STEP_STATUS_AT: Final = 3
NEW_STEP_OUTPUT_AT: Final = 4
NEW_STEP_CHILD_AT: Final = 6
NEW_STEP_POOLED_AT: Final = 7

# In the arguments alone.
ARG_RUN_AT: Final = 1
ARG_ENGINE_TAKE_SUSPECTS_AT: Final = 3
ARG_SEARCH_LABELS_AT: Final = 5
ARG_SEARCH_TAGS_AT: Final = 9
ARG_SYSTEM_READ_PREFIX_AT: Final = 1
