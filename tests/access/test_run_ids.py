"""Runs of two namespaces with one id, which anybody can compute from names."""

import pytest

from flo.wire.messages import run as wire
from flo.wire.messages.engine import EngineTaskPoll, FunctionDefineWithRules
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.run_ids import derived_id
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState
from flo.wire.status import Reason
from tests.unit.node.export_kit import exported, restore
from tests.unit.node.run_kit import NS, Runs

OTHER = b"other"
RUN = derived_id(1, NS, b"f", b"key")


def occupied(**rules):
    """The other namespace has been first."""
    runs = Runs()
    for namespace in (OTHER, NS):
        runs.ask(
            FunctionDefineWithRules(
                namespace,
                1,
                b"f",
                0,
                FunctionRunSettings(keep_ms=5000),
                b"",
                RunSchedulingRules(**rules),
            )
        )
        assert runs.ask(wire.RunStart(namespace, RUN, b"f", namespace)) == wire.RunStarted(False)
    return runs


@pytest.mark.parametrize("rules", [{}, {"debounce_ms": 1000, "concurrency": 1}])
def test_a_run_outlives_the_other_one_with_its_id_and_is_removed_in_time(rules):
    runs = occupied(**rules)
    runs.ask(wire.RunControl(OTHER, RUN, RunControlAction.CANCEL))
    runs.advance(6)
    assert [run.namespace for run in runs.audit()] == [NS]
    assert runs.ask(wire.RunStart(NS, RUN, b"f", b"again")) == wire.RunStarted(True)
    (task,) = runs.take()
    assert (task.run, task.input) == (RUN, NS)
    runs.report(task, NextRunAction.COMPLETE)
    assert runs.state(RUN) == RunState.COMPLETED
    runs.advance(6)
    assert runs.audit() == []


def test_the_engine_renews_the_leases_of_both():
    runs = occupied(engine=True)
    taken = runs.ask(EngineTaskPoll(ENGINE, 1, b"w", 2)).tasks
    assert [(each.namespace, each.task.input) for each in taken] == [(OTHER, OTHER), (NS, NS)]
    leases = tuple(wire.Lease(RUN, each.task.task) for each in taken)
    assert runs.ask(wire.RunTouch(ENGINE, 1, b"w", leases, release=True)).reasons == (0, 0)
    assert {run.state for run in runs.audit()} == {RunState.READY}
    assert runs.ask(wire.RunTouch(ENGINE, 1, b"w", leases)).reasons == (Reason.STALE_REPORT,) * 2


async def test_an_export_and_its_import_keep_both():
    documents, copy = await exported(occupied()), Runs()
    await restore(copy, documents)
    assert sorted((run.namespace, run.id) for run in copy.audit()) == [(OTHER, RUN), (NS, RUN)]
