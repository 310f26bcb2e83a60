"""Runs on a small cluster. Every request passes the wire's codec."""

from itertools import count

from bench.chaos.loads.run_audit import audit
from cluster.storage.wal_config import WalConfig
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules, RunHistoryRead
from flo.wire.messages.run_ids import new_id
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.rules import checked
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus
from tests.unit.node.small_cluster import SmallCluster

NS = b"shop"


def done(name, output=b""):
    return wire.NewStep(name, name, StepKind.STEP, StepStatus.DONE, output)


def sleep(ms):
    return wire.NewStep(b"", b"", StepKind.SLEEP, StepStatus.OPEN, ms=ms)


def receive(name, ms=None):
    return wire.NewStep(name, name, StepKind.RECEIVE, StepStatus.OPEN, ms=ms)


def call(child, *, pooled=False):
    return wire.NewStep(b"", b"", StepKind.CALL, StepStatus.OPEN, child=child, pooled=pooled)


class Runs:
    """Partitions 0 and 2 are on the node that is asked, 1 and 3 on the other one."""

    def __init__(self):
        self.cluster = SmallCluster(wal_config=WalConfig(segment_bytes=16 << 20))
        self._chance = count()

    def ask(self, body):
        return self.cluster.run(checked(body, 1 << 20))

    def partition(self, number):
        return self.cluster.nodes[1 + number % 2].partitions[number]

    def audit(self):
        return [run for number in range(4) for run in self.partition(number).read_applied(audit)]

    def advance(self, seconds):
        """Lets time pass in one jump, and has each partition notice it."""
        self.cluster.tick(seconds)
        for slot in range(4):
            self.ask(wire.FunctionList(NS, slot))

    def define(self, name=b"f", **settings):
        for slot in range(4):
            self.ask(
                wire.FunctionDefine(NS, slot, name, settings=wire.FunctionRunSettings(**settings))
            )

    def rule(self, name=b"f", settings=None, about=b"", **rules):
        for slot in range(4):
            body = FunctionDefineWithRules(
                NS,
                slot,
                name,
                0,
                settings or wire.FunctionRunSettings(),
                about,
                RunSchedulingRules(**rules),
            )
            answer = self.ask(body)
        return answer

    def starting(self, name=b"f", slot=1, data=b"in", **fields):
        return wire.RunStart(NS, new_id(slot, 0, next(self._chance)), name, data, **fields)

    def start(self, *args, **fields):
        body = self.starting(*args, **fields)
        assert self.ask(body) == wire.RunStarted(False)
        return body.run

    def taking(self, name=b"f", slot=1, version=None, **fields):
        return wire.RunTaskPoll(NS, slot, (wire.ServedFunction(name, version),), b"w", **fields)

    def take(self, *args, **fields):
        return self.ask(self.taking(*args, **fields)).tasks

    def held(self, name=b"f", slot=1):
        self.start(name, slot)
        return self.take(name, slot)[0]

    def report(self, task, what=NextRunAction.WAIT, number=1, **fields):
        return self.ask(wire.RunTaskReport(NS, task.run, task.task, number, b"w", what, **fields))

    def order(self, run, *args):
        return self.ask(wire.RunControl(NS, run, *args))

    def send(self, run, name, data):
        return self.ask(wire.RunSendSignal(NS, run, name, data))

    def get(self, run):
        return self.ask(wire.RunGet(NS, run, 0, whole=True))

    def state(self, run):
        return self.get(run).summary.state


def notes_of(runs, run):
    notes, page = [], runs.ask(RunHistoryRead(NS, run, 0, 1000))
    while page.more:
        notes += page.notes
        page = runs.ask(RunHistoryRead(NS, run, page.first + len(page.notes), 1000))
    return [*notes, *page.notes]
