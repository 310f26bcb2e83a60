"""The rows of actions and workers in the registry of operations."""

from __future__ import annotations

from typing import cast

from flo.wire.codec.op import AnyCodec, Op, OpTraits, messages, row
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
    ActionRun,
    ActionRuns,
    ActionStatusRequest,
    ActionTaskPoll,
    ActionTaskPollResult,
    ActionTouch,
)
from flo.wire.messages.core import Done
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerDrain,
    WorkerHeartbeat,
    WorkerList,
    WorkerPage,
    WorkerRegister,
    WorkerState,
)
from flo.wire.runs import action, worker
from flo.wire.runs import action_tasks as tasks

_AT_HOME = OpTraits("write", "action", False)
_REPORT = OpTraits("write", "run", False)
_WORKER = OpTraits("write", "workers", True)

_INVOKE: Op = row(
    0x301,
    "action.invoke",
    _AT_HOME,
    messages(ActionInvoke, ActionInvoked, action.INVOKE_V1, action.INVOKE_V2),
)
_AWAIT: Op = row(
    0x306,
    "action.await",
    _AT_HOME,
    messages(ActionTaskPoll, ActionTaskPollResult, tasks.AWAIT_V1, tasks.AWAIT_V2),
)
COMPLETE: Op = row(
    0x307,
    "action.complete",
    _REPORT,
    messages(ActionComplete, Done, tasks.COMPLETE, tasks.COMPLETE),
)

ROWS: tuple[Op, ...] = (
    row(
        0x300,
        "action.register",
        _AT_HOME,
        messages(ActionRegister, Done, action.REGISTER_V1, action.REGISTER_V2),
    ),
    _INVOKE,
    row(
        0x302,
        "action.status",
        OpTraits("read", "run", True),
        messages(ActionStatusRequest, ActionRun, action.STATUS_V1, action.STATUS_V2),
    ),
    row(
        0x303,
        "action.list",
        OpTraits("read", "all", True),
        messages(ActionList, ActionPage, action.LIST, action.LIST),
    ),
    row(
        0x304,
        "action.list_runs",
        OpTraits("read", "action", True),
        messages(ActionListRuns, ActionRuns, action.LIST_RUNS, action.LIST_RUNS),
    ),
    row(
        0x305, "action.delete", _AT_HOME, messages(ActionDelete, Done, action.DELETE, action.DELETE)
    ),
    _AWAIT,
    COMPLETE,
    row(0x308, "action.fail", _REPORT, messages(ActionFail, Done, tasks.FAIL, tasks.FAIL)),
    row(0x309, "action.touch", _REPORT, messages(ActionTouch, Done, tasks.TOUCH, tasks.TOUCH)),
    row(
        0x320,
        "worker.register",
        _WORKER,
        messages(WorkerRegister, Done, worker.REGISTER, worker.REGISTER),
    ),
    row(
        0x321,
        "worker.heartbeat",
        _WORKER,
        messages(WorkerHeartbeat, WorkerState, worker.HEARTBEAT, worker.HEARTBEAT),
    ),
    row(
        0x322,
        "worker.deregister",
        _WORKER,
        messages(WorkerDeregister, Done, worker.DEREGISTER, worker.DEREGISTER),
    ),
    row(
        0x323,
        "worker.list",
        OpTraits("read", "workers", True),
        messages(WorkerList, WorkerPage, worker.LIST_V1, worker.LIST_V2),
    ),
    row(0x325, "worker.drain", _WORKER, messages(WorkerDrain, Done, worker.DRAIN, worker.DRAIN)),
)

# These encode the responses as flo-js reads them.
PLAIN_INVOKE: Op = _INVOKE._replace(v1=cast("AnyCodec", action.INVOKE_PLAIN))
PLAIN_AWAIT: Op = _AWAIT._replace(v1=cast("AnyCodec", tasks.AWAIT_PLAIN))
