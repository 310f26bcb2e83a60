"""What the vectors of workflows say in our own types; `EXAMPLES` are `own_workflows.jsonl`."""

from flo.wire import Done, Ran, Reason, Refusal
from flo.wire.messages import workflow as wire
from tests.unit.wire.vector_files import as_bytes

NS = b"default"
_AT = 1_700_000_000_000


def _texts(vector, *names):
    return [as_bytes(vector.args.get(name)) for name in names]


def _start(vector):
    name, data, version, key, run = _texts(
        vector, "name", "input", "version", "idempotency_key", "run_id"
    )
    version = version or (b"latest" if vector.revision == 1 else b"")
    return wire.WorkflowStart(NS, name, data, version, key or None, run or None)


def _list_runs(vector):
    name, *filters = _texts(vector, "name", "status", "cursor", "search")
    return wire.WorkflowListRuns(NS, name, vector.args["limit"], *filters)


def _create(vector):
    return wire.WorkflowCreate(NS, b"hello", *_texts(vector, "yaml"))


def _text(vector, ok):
    if "yaml" in vector.args:
        # The last response of a sync: to a create, or the definition that made one needless.
        ok = vector.args["yaml"] if vector.args["server has"] else "hello"
    return (
        Refusal(Reason.NOT_FOUND, Ran.NO, "")
        if ok is None
        else wire.WorkflowTextResponse(as_bytes(ok))
    )


def _run(_vector, ok):
    run = {name.lower().replace("_", ""): value for name, value in ok.items()}
    return wire.WorkflowRun(
        *[as_bytes(run[name]) for name in ("runid", "workflow", "version")],
        wire.STATUSES.index(run["status"]),
        as_bytes(run["currentstep"]),
        as_bytes(run["input"]),
        *[run.get(name) for name in ("createdat", "startedat", "completedat")],
        as_bytes(run.get("waitsignal")) or None,
        # The Python SDK does not read the output that its vector has.
        as_bytes(run.get("output", '{"r":1}' if run["status"] == "completed" else "")) or None,
    )


def _plain(kind, *names):
    return lambda vector: kind(NS, *_texts(vector, *names))


REQUESTS = {
    "workflow.create": _create,
    "workflow.get_definition": _plain(wire.WorkflowGetDefinition, "name", "version"),
    "workflow.start": _start,
    "workflow.status": _plain(wire.WorkflowStatusRequest, "run_id"),
    "workflow.signal": _plain(wire.WorkflowSignal, "run_id", "signal", "data"),
    "workflow.cancel": _plain(wire.WorkflowCancel, "run_id", "reason"),
    "workflow.history": _plain(wire.WorkflowHistory, "run_id"),
    "workflow.list_runs": _list_runs,
    "workflow.list_definitions": lambda vector: wire.WorkflowListDefinitions(
        NS, vector.args["limit"], *_texts(vector, "cursor")
    ),
    "workflow.disable": _plain(wire.WorkflowDisable, "name"),
    "workflow.enable": _plain(wire.WorkflowEnable, "name"),
}
RESULTS = {
    "workflow.create": _text,
    "workflow.get_definition": _text,
    "workflow.start": _text,
    "workflow.status": _run,
    "workflow.history": lambda *_: wire.HistoryPage(
        (wire.HistoryEntry(b"workflow_started", b"{}", _AT),)
    ),
    "workflow.list_runs": lambda *_: wire.RunEntries(
        (wire.RunEntry(b"wf-1", b"hello", b"running", _AT),)
    ),
    "workflow.list_definitions": lambda *_: wire.DefinitionPage(
        (wire.DefinitionEntry(b"hello", b"1.0.0", _AT),)
    ),
}
EXAMPLES = {
    "workflow.signal": (wire.WorkflowSignal(NS, b"r", b"go"), Done()),
    "workflow.cancel": (wire.WorkflowCancel(NS, b"r"), Done()),
    "workflow.disable": (wire.WorkflowDisable(NS, b"w"), Done()),
    "workflow.enable": (wire.WorkflowEnable(NS, b"w"), Done()),
    "workflow.status": (
        wire.WorkflowStatusRequest(NS, b"r"),
        wire.WorkflowRun(b"r", b"w", b"1", 4, b"pay", b"{}", 5, 5, 6, None, None, b"boom", b"{}"),
    ),
    "workflow.history": (
        wire.WorkflowHistory(NS, b"r", 1, b"7"),
        wire.HistoryPage((wire.HistoryEntry(b"step_started", b"pay", 5),), b"8"),
    ),
    "workflow.list_runs": (
        wire.WorkflowListRuns(NS, b"w", 1),
        wire.RunEntries((wire.RunEntry(b"r", b"w", b"failed", 5),), b"r"),
    ),
    "workflow.list_definitions": (
        wire.WorkflowListDefinitions(NS, 1),
        wire.DefinitionPage((wire.DefinitionEntry(b"w", b"1", 5, True),), b"w"),
    ),
    "workflow.scan": (
        wire.WorkflowScan(NS, 3, b"w", b"", 9, b"", 0, 2, b"x", 10),
        wire.ScannedRuns((wire.ScannedRun(8, 5, b"r", b"w", 2),), b""),
    ),
}
