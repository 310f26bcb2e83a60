"""Operations on functions and runs."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, cast

from cluster import levels
from cluster.gate.refusals import malformed
from cluster.levels import (
    DEPLOYS,
    ENGINE,
    LARGE_RUNS,
    MESSAGE_KEYS,
    ORIGINS,
    PATTERN_WAITS,
    RUNS,
    UNREAD_INPUT,
)
from cluster.primitives.operation import Operation
from cluster.primitives.runs import (
    caching,
    clock,
    delivery,
    event_listeners,
    forecasts,
    layouts,
    listing,
    messages,
    orders,
    output,
    reads,
    reporting,
    restarting,
    starting,
    system,
    taking,
    workflow_scan,
)
from cluster.primitives.runs.functions import ENGINE_TOPIC, WORKER_TOPIC, function_key
from cluster.primitives.runs.layouts import DELIVER, DELIVERED, FILTERED_LIST, ORIGIN_START
from cluster.primitives.runs.moves import CHANGED, ENDED
from cluster.primitives.runs.steps import CALL, EVENT, OPEN
from cluster.state.commands import ARGUMENTS_AT
from cluster.state.fields import U16, U64, SequenceOf
from cluster.state.packing import pack
from flo.wire.errors import ProtocolError
from flo.wire.messages import engine
from flo.wire.messages import run as wire
from flo.wire.messages.run_edits import EDITED
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.run_output import RunOutputPage
from flo.wire.registry import OPS
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, STEPS_MAX, NextRunAction
from flo.wire.runs import run_ops as ops
from flo.wire.runs import run_shapes as shapes
from flo.wire.runs import workflow_ops

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Arguments, Topics
    from cluster.primitives.runs.layouts import Fields
    from cluster.primitives.view import Result
    from flo.wire.messages.core import Result as WireResult
    from flo.wire.shapes import Answer, NamedTupleShape
    from flo.wire.status import Refusal

_FAIL: Final = int(NextRunAction.FAIL)
_CONTINUE: Final = int(NextRunAction.CONTINUE)


def run_due(context: Context, run_id: bytes) -> None:
    """The handler of a run's timer."""
    clock.run_due(context, run_id)
    delivery.carry_out(context)


def _with_posts(context: Context, result: Result) -> Result:
    """Carries out the posts that a handler has left behind."""
    delivery.carry_out(context)
    return result


def _start(context: Context, command: Fields) -> Result:
    return _with_posts(context, starting.start(context, command))


def _send_or_start(context: Context, command: Fields) -> Result:
    return _with_posts(context, restarting.send_or_start(context, command))


def _report(context: Context, command: Fields) -> Result:
    return _with_posts(context, reporting.report(context, command))


def _order(context: Context, command: Fields) -> Result:
    return _with_posts(context, orders.order(context, command))


def _touch(context: Context, command: Fields) -> Result:
    return _with_posts(context, taking.touch(context, command))


def _hear(context: Context, command: Fields) -> Result:
    return _with_posts(context, messages.hear(context, command))


class _WireMessageConverter:
    """Between the messages of an operation, and its arguments and results."""

    def __init__(self, request: NamedTupleShape, answer: Answer, later: int) -> None:
        """The last `later` fields of the request are no arguments."""
        names = request.names[: len(request.names) - later]
        self.kept = [at for at, name in enumerate(names) if name not in ("slot", "wait_ms")]
        self._has_slot = names[1] == "slot"
        self._answer = answer

    def slot(self, body: Fields) -> int:
        return cast(int, body[1]) if self._has_slot else slot_of_id(body[1])

    def arguments(self, body: Fields) -> Arguments:
        return tuple([_plain(body[at]) for at in self.kept])

    def answer(self, result: Result) -> WireResult:
        try:
            return cast("WireResult", self._answer.read(result[1:], "the result"))
        except ProtocolError as error:
            raise ValueError(
                "the result stored for this session and sequence number belongs to another "
                "operation"
            ) from error


def _plain(field: object) -> object:
    """A list of named tuples as plain ones, whose size can be told."""
    if type(field) is tuple and field and isinstance(field[0], tuple):
        return tuple([each[:] for each in field])
    return field


def _operation(
    code: int, request: NamedTupleShape, answer: Answer, run: Callable[..., Result]
) -> Operation:
    """Without the later fields of the request."""
    translation = _WireMessageConverter(request, answer, len(request.defaults))
    return Operation(
        code,
        "read" if OPS[code].kind == "read" else "write",
        tuple([request.shapes[at] for at in translation.kept]),
        run,
        arguments=translation.arguments,
        answer=translation.answer,
        slot=translation.slot,
        wait_ms=_wait_ms if request.names[-1] == "wait_ms" else None,
        level=RUNS,
    )


def _with_later_fields(
    plain: Operation, code: int, request: NamedTupleShape, answer: Answer
) -> Operation:
    translation = _WireMessageConverter(request, answer, 0)
    return plain._replace(
        code=code,
        layout=tuple([request.shapes[at] for at in translation.kept]),
        arguments=translation.arguments,
        requests=(),
        level=ORIGINS,
        needs=None,
    )


def _start_arguments(body: Fields) -> Arguments:
    return body[: shapes.PLAIN_START_FIELDS]


def _wait_ms(body: Fields) -> int:
    return cast(int, body[-1])


def _take_topics(args: Sequence[Any]) -> Topics:
    """Takes that want the same runs form one line, which each of their functions wakes.
    A run that waits for one worker or cache wakes only that one."""
    namespace, served, worker, _, labels, suspects = args
    cache = caching.cache_of(labels)
    own: Topics = (WORKER_TOPIC + worker,)
    if cache:
        labels, own = [each for each in labels if each != cache], (*own, WORKER_TOPIC + cache)
    want = blake2b(pack((namespace, served, labels, suspects)), digest_size=16).digest()
    functions = sorted({function_key(namespace, name) for name, _ in served})
    return b"t" + want + worker + cache, *own, *functions[:-1], b"l" + want, functions[-1]


def _change_topics(args: Sequence[Any]) -> Topics:
    return (CHANGED + args[layouts.ARG_RUN_AT],)


def _end_topics(args: Sequence[Any]) -> Topics:
    return (ENDED + args[layouts.ARG_RUN_AT],)


def _output_topics(args: Sequence[Any]) -> Topics:
    return output.OUTPUT + args[layouts.ARG_RUN_AT], *_end_topics(args)


def _refuse_report(body: wire.RunTaskReport) -> Refusal | None:
    if not body.task and (body.steps or body.posts or body.abandoned):
        return malformed(
            "a worker's report that contains steps or outbox writes must include its task number"
        )
    for step in body.steps:
        if step.kind == CALL and step.status == OPEN and not step.child:
            return malformed("a step that calls a child run needs the child's run id")
    for note in body.notes:
        if note.kind == EDITED:
            return malformed(
                "a worker cannot add a note of the kind 'edited' to a run's history: that kind "
                "is reserved for step edits"
            )
    return delivery.refuse_posts(body.posts) if body.posts else None


def _report_arguments(body: wire.RunTaskReport) -> Arguments:
    fields: Fields = body
    if not (body.steps or body.notes or body.posts):
        return fields[:]
    kept = (_plain(body.steps), body.abandoned, body.memo, _plain(body.notes))
    return *fields[: layouts.REPORT_STEPS_AT - ARGUMENTS_AT], *kept, delivery.to_posts(body.posts)


def _is_large_report(command: Fields) -> bool:
    output, abandoned = command[layouts.REPORT_OUTPUT_AT], command[layouts.REPORT_ABANDONED_AT]
    if len(output) > DATA_BYTES_MAX or (abandoned and max(abandoned) > STEPS_MAX):
        return True
    steps = command[layouts.REPORT_STEPS_AT]
    return any(len(step[layouts.NEW_STEP_OUTPUT_AT]) > DATA_BYTES_MAX for step in steps)


def _level_of_report(command: Fields) -> int:
    if _is_large_report(command):
        return max(LARGE_RUNS, delivery.level_of_posts(command))
    what, steps = command[layouts.REPORT_NEXT_AT], command[layouts.REPORT_STEPS_AT]
    if steps and any(
        step[layouts.NEW_STEP_KIND_AT] == EVENT and b"*" in step[layouts.NEW_STEP_NAME_AT]
        for step in steps
    ):
        return max(PATTERN_WAITS, delivery.level_of_posts(command))
    if what == _CONTINUE:
        return max(DEPLOYS, delivery.level_of_posts(command))
    if what > _FAIL or any(step[layouts.NEW_STEP_KIND_AT] == EVENT for step in steps):
        return _level_of_engine_posts(command)
    return delivery.level_of_posts(command)


def _level_of_engine_posts(command: Fields) -> int:
    return max(ENGINE, delivery.level_of_posts(command))


def _engine_topics(args: Sequence[Any]) -> Topics:
    suspects = args[layouts.ARG_ENGINE_TAKE_SUSPECTS_AT]
    return b"tengine%d" % suspects, b"lengine%d" % suspects, ENGINE_TOPIC


def _refuse_system(body: engine.SystemKeysCommit) -> Refusal | None:
    if any(0 in each.key for each in body.expected) or any(0 in each.key for each in body.writes):
        return malformed("a system key contains a NUL byte")
    return delivery.refuse_posts(body.posts)


def _system_arguments(body: engine.SystemKeysCommit) -> Arguments:
    return body.namespace, _plain(body.expected), _plain(body.writes), delivery.to_posts(body.posts)


_ORDER_COST = 128 << 10

_START = _operation(ops.START, shapes.START, shapes.STARTED, _start)._replace(
    arguments=_start_arguments, announces=forecasts.of_start, needs=delivery.level_of_start
)
_LIST = _operation(ops.LIST, shapes.LIST, shapes.PAGE, listing.list_runs)
WITH_LATER_FIELDS: Final[dict[type, Operation]] = {
    wire.RunStart: _with_later_fields(_START, ORIGIN_START, shapes.START, shapes.STARTED)._replace(
        needs=delivery.level_of_origin_start
    ),
    wire.RunList: _with_later_fields(_LIST, FILTERED_LIST, shapes.LIST, shapes.PAGE),
}
"""The operations for requests that have set one of their later fields."""

RUN_OPERATIONS = (
    *WITH_LATER_FIELDS.values(),
    _operation(ops.DEFINE, shapes.DEFINE, shapes.FUNCTIONS, starting.define),
    _START,
    _operation(ops.TAKE, shapes.TAKE, shapes.TASKS, taking.take)._replace(
        empty=wire.LeasedTasks(()),
        waits_for=_take_topics,
        shares=True,
        finds=taking.finds,
        rows_at=layouts.TAKE_LIMIT_AT,
        expand=taking.expand,
    ),
    _operation(ops.REPORT, shapes.REPORT, shapes.REPORTED, _report)._replace(
        layout=(*shapes.REPORT.shapes[:-1], delivery.POSTS),
        arguments=_report_arguments,
        early=_refuse_report,
        needs=_level_of_report,
        announces=forecasts.of_report,
        rows_at=layouts.REPORT_STEPS_AT,
        lists_at=(layouts.REPORT_POSTS_AT,),
    ),
    _operation(ops.TOUCH, shapes.TOUCH, shapes.TOUCHED, _touch)._replace(
        rows_at=layouts.TOUCH_LEASES_AT
    ),
    _operation(ops.SEND, shapes.SEND, shapes.REPORTED, messages.send),
    _operation(ops.SEND_ONCE, shapes.SEND_ONCE, shapes.ORDERED, messages.send_once)._replace(
        level=MESSAGE_KEYS
    ),
    _operation(ops.SEND_OR_START, shapes.SEND_OR_START, shapes.STARTED, _send_or_start)._replace(
        level=UNREAD_INPUT
    ),
    _operation(ops.ORDER, shapes.ORDER, shapes.ORDERED, _order)._replace(
        cost_bytes=_ORDER_COST, needs=delivery.level_of_order
    ),
    Operation(
        DELIVER,
        "write",
        (U16, SequenceOf(U64, ITEMS_MAX), delivery.ALL_POSTS),
        delivery.deliver,
        requests=(),
        level=RUNS,
        needs=delivery.level_of_posts,
        announces=forecasts.of_delivery,
        rows_at=layouts.DELIVER_NUMBERS_AT,
        lists_at=(layouts.DELIVER_POSTS_AT,),
    ),
    Operation(DELIVERED, "write", (U16, U64), delivery.delivered, requests=(), level=RUNS),
    _operation(ops.FUNCTION_LIST, shapes.FUNCTION_LIST, shapes.FUNCTIONS, reads.list_functions),
    _operation(ops.GET, shapes.GET, shapes.DETAILS, reads.get)._replace(
        empty=wire.RunDetails(None), waits_for=_change_topics
    ),
    _operation(ops.AWAIT, shapes.AWAIT, shapes.END, reads.get_end)._replace(
        empty=wire.RunAwaitResult(None), waits_for=_end_topics
    ),
    _operation(ops.PUBLISH, shapes.PUBLISH, shapes.REPORTED, output.append)._replace(
        level=levels.RUN_OUTPUT, rows_at=layouts.PUBLISH_CHUNKS_AT
    ),
    _operation(ops.OUTPUT, shapes.OUTPUT, shapes.OUTPUT_PAGE, output.read)._replace(
        empty=RunOutputPage(), waits_for=_output_topics
    ),
    _LIST,
    _operation(ops.SEARCH, shapes.SEARCH, shapes.PAGE, listing.search_runs),
)

_OF_ENGINE = (
    # As a post it needs its slot, so the command has it too.
    _operation(ops.RULE, shapes.RULE, shapes.FUNCTIONS, starting.rule)._replace(
        layout=shapes.RULE.shapes, arguments=delivery.rule_arguments, needs=delivery.level_of_rule
    ),
    _operation(
        ops.ENGINE_TAKE, shapes.ENGINE_TAKE, shapes.ENGINE_TASKS, taking.engine_take
    )._replace(
        empty=engine.EngineTasks(()),
        waits_for=_engine_topics,
        finds=taking.engine_finds,
        rows_at=layouts.ENGINE_TAKE_LIMIT_AT,
        expand=taking.expand,
    ),
    _operation(ops.HEAR, shapes.HEAR, shapes.ORDERED, _hear)._replace(
        needs=delivery.level_of_event
    ),
    _operation(
        ops.SYSTEM_COMMIT, shapes.SYSTEM_COMMIT, shapes.COMMITTED, delivery.commit_system
    )._replace(
        layout=(shapes.SYSTEM_COMMIT.shapes[0], *shapes.SYSTEM_COMMIT.shapes[2:4], delivery.POSTS),
        arguments=_system_arguments,
        early=_refuse_system,
        needs=_level_of_engine_posts,
        announces=forecasts.of_system_commit,
        rows_at=layouts.SYSTEM_COMMIT_EXPECTED_AT,
        lists_at=(layouts.SYSTEM_COMMIT_WRITES_AT, layouts.SYSTEM_COMMIT_POSTS_AT),
    ),
    _operation(ops.SYSTEM_READ, shapes.SYSTEM_READ, shapes.SYSTEM_ROWS, system.read)._replace(
        empty=engine.SystemKeyPage(None), waits_for=system.topics
    ),
    _operation(ops.NOTES, shapes.NOTES, shapes.NOTE_PAGE, reads.get_notes),
    _operation(ops.EVENT_PATHS, shapes.EVENT_PATHS, shapes.PATHS, event_listeners.read_paths),
    _operation(
        ops.EVENT_LISTENERS,
        shapes.EVENT_LISTENERS,
        shapes.LISTENERS,
        event_listeners.read_listeners,
    ),
    _operation(
        workflow_ops.SCAN, workflow_ops.SCAN_SHAPE, workflow_ops.SCANNED_SHAPE, workflow_scan.scan
    ),
)
ENGINE_OPERATIONS = tuple([each._replace(level=ENGINE) for each in _OF_ENGINE])
