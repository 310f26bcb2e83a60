"""Events and their listeners in a simulated cluster."""

from flo.wire.messages import engine
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import ENGINE, EventWait, encode_listen
from flo.wire.run_terms import StepKind, StepStatus
from tests.unit.node.run_kit import NS


def take(runs, **fields):
    return runs.ask(engine.EngineTaskPoll(ENGINE, 1, b"w", 10, **fields)).tasks


def event(name, *listen, ms=None):
    output = encode_listen(EventWait(*listen))
    return wire.NewStep(name, name, StepKind.EVENT, StepStatus.OPEN, output, ms)


def listeners(runs, *matches, limit=100):
    return runs.ask(
        engine.EventListenersRequest(NS, 1, tuple(map(engine.EventPathValue._make, matches)), limit)
    )
