"""A run in memory below the interpreter's core. It checks each report against the wire's limits."""

import json
from random import Random

from cluster.engine.workflows.cache import LoadedProgram, WorkflowCache
from cluster.engine.workflows.core import decide
from cluster.engine.workflows.definition import parse
from cluster.engine.workflows.program import unpack_program
from cluster.engine.workflows.state import decode_memo, encode_memo
from cluster.engine.workflows.task import WorkflowTask
from flo.wire.messages.run import RunTaskReport, Step, Task
from flo.wire.messages.workflow_terms import WorkflowRunCheckpoint
from flo.wire.run_terms import REPORT_BYTES_MAX, WAITS_MAX, NextRunAction, StepKind, StepStatus
from flo.wire.runs import run_shapes
from flo.wire.shapes import pack, unpack

HEAD = "kind: Workflow\nname: w\nversion: 1\n"
DONE = "transitions: {success: flo.Completed, failure: flo.Failed}"


class Workflow:
    """A deployed text, and the memory of one engine."""

    def __init__(self, text):
        parsed = parse((HEAD + text).encode())
        assert not parsed.mistakes
        self.loaded = LoadedProgram(unpack_program(parsed.stored)[0], 1)
        self.memory = WorkflowCache()
        self.chance = Random(1)
        self.now_ms = 1_000_000
        self.events = []

    def start(self, value=b"{}", **fields):
        return Run(
            self, value if isinstance(value, bytes) else json.dumps(value).encode(), **fields
        )


def start(text, value=b"{}", **fields):
    return Workflow(text).start(value, **fields)


class Run:
    namespace = b"default"

    def __init__(self, workflow, data, labels=(), parent=b""):
        self.workflow, self.chance, self.input = workflow, workflow.chance, data
        self._labels, self._parent = labels, parent
        self._id = self.chance.randbytes(16)
        self.all, self.open, self.starts, self.notes = [], {}, {}, []
        self.memo, self.order, self.tasks, self.rows_read = b"", 0, 0, 0
        self.serve()

    def now_ms(self):
        return self.workflow.now_ms

    def new_id(self, _function):
        return self.chance.randbytes(16)

    async def steps(self, first):
        page = self.all[first : first + 500]
        self.rows_read += len(page)
        return page

    async def labels(self):
        return self._labels

    async def serial(self, _workflow, version):
        return 7 if version == b"2.0" else None

    async def events_end(self):
        return b"%d" % len(self.workflow.events)

    async def quiet_until(self, events, after):
        return (
            None if {*events} & {*self.workflow.events[int(after) :]} else await self.events_end()
        )

    def serve(self):
        """Runs tasks until the run waits or ends."""
        self.next = NextRunAction.RELEASE
        while self.next == NextRunAction.RELEASE:
            head = (self._id, 1, b"@workflow/w", self.input, 1, 1, 0, 0, 0, b"", self._parent)
            task = Task(*head, self.memo, self.order, len(self.all), tuple(self.all[-1:]))
            workflow, state = self.workflow, decode_memo(self.memo)
            turn = WorkflowTask(workflow.loaded, state, task, self, workflow.memory)
            assert next(decide(turn).__await__(), "ended") == "ended"
            self.memo = encode_memo(state, "1", turn.signal)
            self._store(turn)
        return self

    def _store(self, turn):
        head = (self.namespace, self._id, 1, 1, b"w", int(turn.next), turn.output, b"", turn.least)
        packed = pack(
            RunTaskReport(*head, turn.steps, turn.abandoned, self.memo, turn.notes, turn.posts)
        )
        assert len(packed) <= REPORT_BYTES_MAX
        run_shapes.REPORT.read(unpack(packed), "the report")
        self.next, self.output, self.least = turn.next, turn.output, turn.least or 1
        self.tasks, self.unseen = self.tasks + 1, 0
        self.notes += [(kind.decode(), detail.decode()) for kind, detail, _ in turn.notes]
        self.starts.update({each.run: each for each in turn.posts})
        for number in turn.abandoned:
            if number in self.open:
                self._close(number, StepStatus.ABANDONED)
        for new in turn.steps:
            if new.status == StepStatus.OPEN:
                self.open[len(self.all)] = new
            else:
                self.order += 1
            order = self.order * (new.status != StepStatus.OPEN)
            self.all.append(Step(*new[:5], new.child, b"", order, self.now_ms(), 0))
        assert len(self.open) <= WAITS_MAX
        assert self.open or turn.next != NextRunAction.WAIT

    def _close(self, number, status, output=b"", detail=b""):
        self.order += 1
        self.all[number] = self.all[number]._replace(
            status=status, output=output, detail=detail, order=self.order, ended_ms=self.now_ms()
        )
        return self.open.pop(number)

    def end(self, status, output=b"", detail=b"", number=None):
        wait = self._close(max(self.open) if number is None else number, status, output, detail)
        self.unseen += 1 if wait.pooled and status == StepStatus.DONE else 10_000
        return self.serve() if self.unseen >= self.least or not self.open else self

    def complete(self, value=b"", outcome="success", number=None):
        data = value if isinstance(value, bytes) else json.dumps(value).encode()
        return self.end(StepStatus.DONE, data, outcome.encode(), number)

    def fail(self, error=b"boom", detail=b"failed", number=None):
        return self.end(StepStatus.FAILED, error, detail, number)

    def elapse(self):
        """Lets the time of the last wait pass, and returns its length."""
        ms = self.wait.ms
        self.workflow.now_ms += ms
        self.end(StepStatus.ELAPSED)
        return ms

    def drop(self, first):
        """What `flo run retry` does."""
        for number in list(self.open):
            self._close(number, StepStatus.CUT)
        self.all[first:] = [each._replace(status=StepStatus.DROPPED) for each in self.all[first:]]
        return self.serve()

    @property
    def wait(self):
        return self.open[max(self.open)]

    @property
    def call(self):
        assert self.wait.kind == StepKind.CALL
        return self.starts[self.wait.child]

    @property
    def standing(self):
        return WorkflowRunCheckpoint(*unpack(self.memo))

    @property
    def kinds(self):
        return [kind for kind, _ in self.notes]
