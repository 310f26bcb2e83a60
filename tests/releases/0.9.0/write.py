"""What 0.8.0 stored, and what level 11 added: events that are kept, edits, a deleted run,
announcements, and lanes with a freed place and a favourite worker."""

import runpy
from pathlib import Path

from flo import FloClient
from flo.functions._store.gateway import Gateway
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import ANNOUNCE, EVENTS, KEPT_S
from flo.wire.messages.run_edits import encode_edit
from flo.wire.messages.run_ids import new_id
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.stream import Retention, StreamAppend, StreamCreate, StreamItem
from flo.wire.run_terms import NextRunAction, RunControlAction, StepKind, StepStatus

SPACE = "history"
NS = SPACE.encode()
_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.8.0" / "write.py"))
_HOUR_MS = 3_600_000

end = _BEFORE["end"]


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    gateway = Gateway(client._open_caller, NS)
    home = gateway.home(EVENTS)
    for age_s in (KEPT_S, 60):
        await gateway.write(StreamCreate(NS, EVENTS, 1, Retention(max_age_s=age_s)), home)
    await gateway.write(StreamAppend(NS, EVENTS, (StreamItem(b"kept"),)), home)
    await _write_runs(gateway, gateway.home(b"actor"))
    return {**told, "namespaces": [*told["namespaces"], SPACE]}


async def _write_runs(gateway: Gateway, slot: int) -> None:
    """Of five runs one is deleted, one edited, one paused, one waits for `w`, and one is queued."""
    rules = RunSchedulingRules(concurrency=1, release_paused=True, sticky_ms=_HOUR_MS)
    rule = FunctionDefineWithRules(
        NS, slot, b"actor", settings=wire.FunctionRunSettings(keep_ms=0), rules=rules
    )
    await gateway.write(
        SystemKeysCommit(NS, slot, (), (SystemKeyChange(ANNOUNCE, b""),), (rule,)), slot
    )
    runs = [new_id(slot, 1, number) for number in range(5)]
    for run in runs:
        await gateway.write(wire.RunStart(NS, run, b"actor", b"{}"), slot)
    step = wire.NewStep(b"a", b"a.b", StepKind.STEP, StepStatus.DONE, b'"%b"' % (b"x" * 20_000))
    notes = (wire.RunHistoryEntry(b"note", b"y" * 2000),) * 100
    for _ in range(2):
        taken = await gateway.write(
            wire.RunTaskPoll(NS, slot, (wire.ServedFunction(b"actor"),), b"w"), slot
        )
        report = wire.RunTaskReport(
            NS, *taken.tasks[0][:2], 1, b"w", NextRunAction.COMPLETE, b"[1]"
        )
        await gateway.write(report._replace(steps=(step,), notes=notes), slot)
    for run, *order in (
        (runs[0], RunControlAction.DELETE),
        (runs[1], RunControlAction.EDIT, 0, encode_edit(b'{"kind":"injected"}', b"2")),
        (runs[2], RunControlAction.PAUSE),
    ):
        await gateway.write(wire.RunControl(NS, run, *order), slot)
