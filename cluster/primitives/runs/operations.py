"""Operations on functions and runs."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, cast

from cluster.gate.refusals import malformed
from cluster.levels import RUNS
from cluster.primitives.operation import Operation
from cluster.primitives.runs import (
    clock,
    delivery,
    messages,
    orders,
    reads,
    reporting,
    starting,
    taking,
)
from cluster.primitives.runs.functions import function_key
from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from cluster.primitives.runs.moves import CHANGED, ENDED
from cluster.primitives.runs.steps import CALL, OPEN
from cluster.state.fields import U16, U64, Each
from cluster.state.packing import pack
from flo.wire import run_messages as wire
from flo.wire import run_ops as ops
from flo.wire import run_shapes as shapes
from flo.wire.errors import ProtocolError
from flo.wire.registry import OPS
from flo.wire.run_ids import slot_of_id
from flo.wire.run_terms import ITEMS_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.operation import Arguments, Topics
    from cluster.primitives.runs.layouts import Fields
    from cluster.primitives.view import Result
    from flo.wire.messages import Result as WireResult
    from flo.wire.shapes import Answer, Record
    from flo.wire.status import Refusal


def run_due(context: Context, run_id: bytes) -> None:
    """The handler of a run's timer."""
    clock.run_due(context, run_id)
    delivery.carry_out(context)


def _report(context: Context, command: Fields) -> Result:
    result = reporting.report(context, command)
    delivery.carry_out(context)
    return result


def _order(context: Context, command: Fields) -> Result:
    result = orders.order(context, command)
    delivery.carry_out(context)
    return result


class _Translation:
    """Between the messages of an operation, and its arguments and results."""

    def __init__(self, request: Record, answer: Answer) -> None:
        names = request.names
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
            raise ValueError("the result of another operation") from error


def _plain(field: object) -> object:
    """A list of named tuples as plain ones, whose size can be told."""
    if type(field) is tuple and field and isinstance(field[0], tuple):
        return tuple([each[:] for each in field])
    return field


def _operation(code: int, request: Record, answer: Answer, run: Callable[..., Result]) -> Operation:
    translation = _Translation(request, answer)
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


def _wait_ms(body: Fields) -> int:
    return cast(int, body[-1])


def _take_topics(args: Sequence[Any]) -> Topics:
    """Takes that want the same runs form one line, which each of their functions wakes."""
    namespace, served, _, _, labels, suspects = args
    want = blake2b(pack((namespace, served, labels, suspects)), digest_size=16).digest()
    functions = sorted({function_key(namespace, each[0]) for each in served})
    return b"t" + want, *functions[:-1], b"l" + want, functions[-1]


def _started_topic(command: Fields) -> bytes:
    namespace, _, function, _, delay_ms, _, labels, _ = command[4:]
    return b"" if delay_ms or labels else function_key(namespace, function)


def _change_topics(args: Sequence[Any]) -> Topics:
    return (CHANGED + args[1],)


def _end_topics(args: Sequence[Any]) -> Topics:
    return (ENDED + args[1],)


def _refuse_report(body: wire.RunReport) -> Refusal | None:
    if not body.task and (body.steps or body.posts or body.abandoned):
        return malformed("a report with steps or posts needs the number of its task")
    for step in body.steps:
        if step.kind == CALL and step.status == OPEN and not step.child:
            return malformed("a call needs the id of its child")
    return delivery.refuse_posts(body.posts) if body.posts else None


def _report_arguments(body: wire.RunReport) -> Arguments:
    kept = (_plain(body.steps), body.abandoned, body.memo, _plain(body.notes))
    return *body[:9], *kept, delivery.to_posts(body.posts)


_ORDER_COST = 128 << 10

RUN_OPERATIONS = (
    _operation(ops.DEFINE, shapes.DEFINE, shapes.FUNCTIONS, starting.define),
    _operation(ops.START, shapes.START, shapes.STARTED, starting.start)._replace(
        announces=_started_topic
    ),
    _operation(ops.TAKE, shapes.TAKE, shapes.TASKS, taking.take)._replace(
        empty=wire.Tasks(()),
        waits_for=_take_topics,
        finds=taking.finds,
        rows_at=7,
        expand=taking.expand,
    ),
    _operation(ops.REPORT, shapes.REPORT, shapes.REPORTED, _report)._replace(
        layout=(*shapes.REPORT.shapes[:-1], delivery.POSTS),
        arguments=_report_arguments,
        early=_refuse_report,
        rows_at=13,
        lists_at=(17,),
    ),
    _operation(ops.TOUCH, shapes.TOUCH, shapes.TOUCHED, taking.touch)._replace(rows_at=6),
    _operation(ops.SEND, shapes.SEND, shapes.REPORTED, messages.send),
    _operation(ops.ORDER, shapes.ORDER, shapes.ORDERED, _order)._replace(cost_bytes=_ORDER_COST),
    Operation(
        DELIVER,
        "write",
        (U16, Each(U64, ITEMS_MAX), delivery.ALL_POSTS),
        delivery.deliver,
        requests=(),
        level=RUNS,
        rows_at=5,
        lists_at=(6,),
    ),
    Operation(DELIVERED, "write", (U16, U64), delivery.delivered, requests=(), level=RUNS),
    _operation(ops.FUNCTION_LIST, shapes.FUNCTION_LIST, shapes.FUNCTIONS, reads.list_functions),
    _operation(ops.GET, shapes.GET, shapes.DETAILS, reads.get)._replace(
        empty=wire.RunDetails(None), waits_for=_change_topics
    ),
    _operation(ops.AWAIT, shapes.AWAIT, shapes.END, reads.get_end)._replace(
        empty=wire.RunEnd(None), waits_for=_end_topics
    ),
    _operation(ops.LIST, shapes.LIST, shapes.PAGE, reads.list_runs),
)
