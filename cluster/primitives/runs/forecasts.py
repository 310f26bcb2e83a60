"""The takes for which a command will probably have a run; see `Operation.announces`.

A forecast reads only the command. A wrong one costs a take that finds nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.objects import read_object
from cluster.primitives.runs import layouts
from cluster.primitives.runs.functions import ENGINE_TOPIC, FUNCTIONS, decode_function, function_key
from cluster.primitives.runs.layouts import ANSWER, ORIGIN_CHILD, ORIGIN_START, START_CHILD
from cluster.state.commands import CODE_AT, NAMESPACE_AT, NESTED_SHIFT
from flo.wire.messages.engine_terms import MARK, WORKFLOW
from flo.wire.messages.run_ids import is_near_engine
from flo.wire.run_terms import NextRunAction
from flo.wire.runs.run_ops import START

if TYPE_CHECKING:
    from cluster.primitives.operation import Topics
    from cluster.primitives.runs.layouts import Fields
    from cluster.state.store import ReadTransaction

_COMPLETE: Final = int(NextRunAction.COMPLETE)
_FOR_ENGINE: Final[Topics] = (ENGINE_TOPIC,)


def is_limited(topic: bytes, txn: ReadTransaction) -> bool:
    """Whether a limit of concurrency may hold back some of the runs forecast for a topic."""
    function = read_object(txn, topic, decode_function) if topic.startswith(FUNCTIONS) else None
    return function is not None and function.rules.concurrency > 0


def of_start(command: Fields) -> Topics:
    return _of_start(command, 0)


def of_report(command: Fields) -> Topics:
    posts = command[layouts.REPORT_POSTS_AT]
    topics: Topics = _of_posts(posts) if posts else ()
    if command[layouts.REPORT_NEXT_AT] == _COMPLETE and is_near_engine(command[layouts.RUN_AT]):
        return topics + _FOR_ENGINE
    return topics


def of_delivery(command: Fields) -> Topics:
    return _of_posts(command[layouts.DELIVER_POSTS_AT])


def of_system_commit(command: Fields) -> Topics:
    return _of_posts(command[layouts.SYSTEM_COMMIT_POSTS_AT])


def _of_posts(posts: list[Fields] | tuple[Fields, ...]) -> Topics:
    topics: list[bytes] = []
    for post in posts:
        code: int = post[CODE_AT]
        if code in (START, START_CHILD, ORIGIN_START, ORIGIN_CHILD):
            topics += _of_start(post, NESTED_SHIFT)
        elif code == layouts.TRACKED:
            topics += _of_posts(post[layouts.LAST_POSTS_AT])
        elif code == ANSWER:
            topics.append(ENGINE_TOPIC)
    return tuple(topics)


def _of_start(fields: Fields, shift: int) -> Topics:
    """`shift` is 0 for a command, and `NESTED_SHIFT` for a post."""
    function: bytes = fields[layouts.START_FUNCTION_AT - shift]
    if function.startswith(WORKFLOW):
        return _FOR_ENGINE
    # A delay holds it back, and so may a label that is no mark.
    if fields[layouts.START_DELAY_MS_AT - shift]:
        return ()
    for label in fields[layouts.START_LABELS_AT - shift]:
        if not label.startswith(MARK):
            return ()
    return (function_key(fields[NAMESPACE_AT - shift], function),)
