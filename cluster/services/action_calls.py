"""Serves the requests about actions with those about functions and runs."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, cast

from cluster.gate import refusals
from cluster.services.action_awaits import ActionTaskPoller
from cluster.services.function_deletion import delete_function
from cluster.services.relay import translating, without_session
from flo.wire.errors import ProtocolError
from flo.wire.limits import cut_text
from flo.wire.messages.action import (
    ActionComplete,
    ActionDelete,
    ActionFail,
    ActionInvoke,
    ActionInvoked,
    ActionList,
    ActionListRuns,
    ActionPage,
    ActionRegister,
    ActionRuns,
    ActionStatusRequest,
    ActionTaskPoll,
    ActionTouch,
)
from flo.wire.messages.core import Done
from flo.wire.messages.run import (
    FunctionList,
    FunctionPage,
    Lease,
    RunDetails,
    RunGet,
    RunList,
    RunPage,
    RunTaskReport,
    RunTouch,
    RunTouchResult,
)
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import NextRunAction
from flo.wire.runs import run_shapes as shapes
from flo.wire.runs.action_runs import define_of, entry_of, excess_of, id_of, run_of, start_of
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.relay import BlockingRequest, SubrequestRunner
    from cluster.services.worker_calls import WorkerCalls
    from flo.wire.messages.core import Body, Result
    from flo.wire.shapes import NamedTupleShape

_PAGE_MAX: Final = 256
"""So many actions with the longest descriptions fit in a response."""


class _TranslatedRequest:
    """The one request that stands for that of a client, and what becomes of its result."""

    __slots__ = ("body", "translate")

    def __init__(
        self, shape: NamedTupleShape, body: Body, translate: Callable[[Result], Answer]
    ) -> None:
        """Raises `ProtocolError`."""
        shape.read(body, "the request")
        self.body = body
        self.translate = translate


class ActionCalls:
    def __init__(self, relay: SubrequestRunner, workers: WorkerCalls, rng: Random) -> None:
        self._relay = relay
        self._workers = workers
        self._rng = rng

    def handlers(
        self,
    ) -> dict[type[Body], Callable[[ClientRequest, DoneCallback], BlockingRequest | None]]:
        """By the type of the request."""
        return {
            ActionRegister: _TranslatingHandler(self._relay, self._register),
            ActionDelete: partial(delete_function, self._relay),
            ActionInvoke: _TranslatingHandler(self._relay, self._invoke),
            ActionStatusRequest: _TranslatingHandler(self._relay, _status),
            ActionListRuns: _TranslatingHandler(self._relay, self._list_runs),
            ActionComplete: _TranslatingHandler(self._relay, self._complete),
            ActionFail: _TranslatingHandler(self._relay, self._fail),
            ActionTouch: _TranslatingHandler(self._relay, _touch),
            ActionList: self._list,
            ActionTaskPoll: ActionTaskPoller(self._relay, self._workers).run,
        }

    def _register(self, body: ActionRegister) -> _TranslatedRequest:
        slot = self._relay.slot_of(body.namespace, body.action)
        return _TranslatedRequest(shapes.DEFINE, define_of(body, slot), _done)

    def _invoke(self, body: ActionInvoke) -> _TranslatedRequest:
        slot = self._relay.slot_of(body.namespace, body.action)
        start = start_of(body, slot, self._relay.clock.wall_ms(), self._rng.getrandbits(64))
        invoked = ActionInvoked(format_id(start.run).encode())
        return _TranslatedRequest(shapes.START, start, lambda _: invoked)

    def _list_runs(self, body: ActionListRuns) -> _TranslatedRequest:
        def listed(page: Result) -> Answer:
            runs = [run_of(RunDetails(each)) for each in cast(RunPage, page).runs]
            return ActionRuns(body.action, tuple(runs))

        slot = self._relay.slot_of(body.namespace, body.action)
        return _TranslatedRequest(
            shapes.LIST, RunList(body.namespace, slot, body.action, limit=body.limit), listed
        )

    def _complete(self, body: ActionComplete) -> _TranslatedRequest:
        excess = excess_of(body)
        if excess is None:
            return self._report(body, NextRunAction.COMPLETE, body.result, Done())
        refusal = Refusal(Reason.FIELD_TOO_LONG, Ran.NO, f"{excess}. The run has failed")
        return self._report(body, NextRunAction.FAIL, excess.encode(), refusal)

    def _fail(self, body: ActionFail) -> _TranslatedRequest:
        then = NextRunAction.AGAIN if body.retry else NextRunAction.FAIL
        return self._report(body, then, cut_text(body.error), Done())

    def _report(
        self, body: ActionComplete | ActionFail, then: NextRunAction, output: bytes, answer: Answer
    ) -> _TranslatedRequest:
        namespace, worker, failed = body.namespace, body.worker, then is not NextRunAction.COMPLETE

        def reported(_result: Result) -> Answer:
            self._workers.count((namespace, worker), failed=failed)
            return answer

        outcome = b"" if failed else cast(ActionComplete, body).outcome or b"success"
        report = RunTaskReport(namespace, id_of(body.run), 0, 0, worker, int(then), output, outcome)
        return _TranslatedRequest(shapes.REPORT, report, reported)

    def _list(self, client_request: ClientRequest, done: DoneCallback) -> None:
        body = cast(ActionList, client_request.body)
        count, limit = self._relay.partition_count, min(body.limit, _PAGE_MAX)
        answers: list[Answer] = []

        def listed(answer: Answer) -> None:
            answers.append(answer)
            if len(answers) == count:
                done(_merged(answers, limit))

        for partition in range(count):
            request = FunctionList(body.namespace, partition, body.prefix, body.cursor, limit)
            self._relay.send(request, client_request.context, listed)


class _TranslatingHandler:
    """The handler of requests that have a plan."""

    def __init__(self, relay: SubrequestRunner, plan_of: Callable[..., _TranslatedRequest]) -> None:
        self._relay = relay
        self._plan_of = plan_of

    def __call__(self, client_request: ClientRequest, done: DoneCallback) -> None:
        try:
            plan = self._plan_of(client_request.body)
        except ProtocolError as error:
            done(error.refusal)
            return
        # A repeated invocation gets another id, so it must not get the first one's result.
        context = (
            without_session(client_request.context)
            if type(client_request.body) is ActionInvoke
            else client_request.context
        )
        self._relay.send(plan.body, context, translating(plan.translate, done))


def _done(_result: Result) -> Answer:
    return Done()


def _status(body: ActionStatusRequest) -> _TranslatedRequest:
    get = RunGet(body.namespace, id_of(body.run), whole=True)
    return _TranslatedRequest(shapes.GET, get, lambda details: run_of(cast(RunDetails, details)))


def _touch(body: ActionTouch) -> _TranslatedRequest:
    run = id_of(body.run)
    touch = RunTouch(body.namespace, slot_of_id(run), body.worker, (Lease(run, 0),), body.extend_ms)
    return _TranslatedRequest(shapes.TOUCH, touch, _touched)


def _touched(result: Result) -> Answer:
    reasons = cast(RunTouchResult, result).reasons
    if Reason.NOT_FOUND in reasons:
        return refusals.NO_SUCH_RUN
    return refusals.NOT_THE_HOLDER if any(reasons) else Done()


def _merged(answers: list[Answer], limit: int) -> Answer:
    """One page of the first functions of each partition."""
    for answer in answers:
        if isinstance(answer, Refusal):
            return answer
    pages = [cast(FunctionPage, answer) for answer in answers]
    # What a partition has left out may come right after its last name.
    end = min([page.functions[-1].name for page in pages if page.more], default=None)
    functions = [each for page in pages for each in page.functions]
    found = {each.name: each for each in functions if not (each.deleted or each.rules.engine)}
    names = sorted([name for name in found if end is None or name <= end])
    entries = tuple([entry_of(found[name]) for name in names[:limit]])
    return ActionPage(entries, names[limit - 1] if len(names) > limit else end)
