"""The takes for which a command will probably have a run; see `Operation.announces`.

A forecast reads only the command. A wrong one costs a take that finds nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs.functions import ENGINE_TOPIC, function_key
from cluster.primitives.runs.layouts import ANSWER, ORIGIN_CHILD, ORIGIN_START, START_CHILD
from flo.wire.messages.engine_terms import MARK, WORKFLOW
from flo.wire.messages.run_ids import is_near_engine
from flo.wire.run_terms import NextRunAction
from flo.wire.runs.run_ops import START

if TYPE_CHECKING:
    from cluster.primitives.operation import Topics
    from cluster.primitives.runs.layouts import Fields

_COMPLETE: Final = int(NextRunAction.COMPLETE)
_FOR_ENGINE: Final[Topics] = (ENGINE_TOPIC,)


def of_start(command: Fields) -> Topics:
    return _of_start(command, 4)


def of_report(command: Fields) -> Topics:
    topics: Topics = _of_posts(command[17]) if command[17] else ()
    if command[9] == _COMPLETE and is_near_engine(command[5]):
        return topics + _FOR_ENGINE
    return topics


def of_delivery(command: Fields) -> Topics:
    return _of_posts(command[6])


def of_system_commit(command: Fields) -> Topics:
    return _of_posts(command[7])


def _of_posts(posts: list[Fields] | tuple[Fields, ...]) -> Topics:
    topics: list[bytes] = []
    for post in posts:
        code: int = post[0]
        if code in (START, START_CHILD, ORIGIN_START, ORIGIN_CHILD):
            topics += _of_start(post, 1)
        elif code == ANSWER:
            topics.append(ENGINE_TOPIC)
    return tuple(topics)


def _of_start(fields: Fields, first: int) -> Topics:
    """The fields of the request begin at `first`."""
    function: bytes = fields[first + 2]
    if function.startswith(WORKFLOW):
        return _FOR_ENGINE
    if fields[first + 4]:  # A delay holds it back, and so may a label that is no mark.
        return ()
    for label in fields[first + 6]:
        if not label.startswith(MARK):
            return ()
    return (function_key(fields[first], function),)
