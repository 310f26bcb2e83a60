"""Which node's engine serves a partition."""

import asyncio

import pytest

from cluster.engine import handlers
from cluster.engine.host.inline import InProcessEngine
from flo import App
from flo.functions._store import expressions, trigger_filters
from flo.wire.run_terms import NextRunAction, RunState
from tests.integration.engine.loop_kit import Runs, inject, loader_of
from tests.integration.kit import eventually
from tests.integration.monitor.watched import ACTING, Watched
from tests.integration.nodes_here import PARTITIONS
from tests.support.waiting import until


@pytest.fixture
def following(monkeypatch):
    """Pairs of a node and a partition whose followers it runs."""
    found = set()

    async def follow(_gateway_of, partition, _push):
        place = ACTING.get(), partition
        found.add(place)
        try:
            await asyncio.Event().wait()
        finally:
            found.discard(place)

    monkeypatch.setattr(handlers, "load_follow", loader_of(follow))
    return found


async def test_another_engine_stands_in_for_one_that_is_down(tmp_path, monkeypatch, following):
    broken = set()

    def launch(site):
        engine = InProcessEngine(site)
        if site.config.node_id in broken:
            engine.kill()
        return engine

    async def complete(work):
        return work.report(NextRunAction.COMPLETE)

    def led():
        return {(node, number) for node in nodes.running for number in nodes.leads(node)}

    inject(monkeypatch, complete)
    monkeypatch.setattr("flo._util.processes._BACKOFF_MAX_S", 0.2)
    async with Watched(tmp_path, 3) as nodes:
        await nodes.start(1, 2, 3, engine=launch)
        async with nodes.client() as client:
            runs = Runs(client)
            await runs.ended(await runs.start())
            await until(lambda: following == led() and len(following) == PARTITIONS)
            node, number = min(following)
            broken.add(node)
            nodes.running[node].engine.running.kill()
            await until(
                lambda: sorted(at for who, at in following if who != node) == [*range(PARTITIONS)]
            )
            summary = (await runs.ended(await runs.start(slot=number))).summary
            assert summary.state == RunState.COMPLETED
            assert summary.worker != b"engine-%d" % node
            broken.clear()
            await until(lambda: following == led() and len(following) == PARTITIONS)


async def test_a_stop_gives_runs_back_without_counting(tmp_path, monkeypatch):
    begun = []

    async def hang_once(work):
        begun.append(work.task)
        if len(begun) == 1:
            await asyncio.Event().wait()
        return work.report(NextRunAction.COMPLETE)

    inject(monkeypatch, hang_once)
    async with Watched(tmp_path, 1) as nodes:
        await nodes.start(1, engine=InProcessEngine)
        async with nodes.client() as client:
            runs = Runs(client)
            run = await runs.start(attempts=1, lease_ms=1_000_000)
            await until(lambda: begun)
            await nodes.stop(1)
            await nodes.start(1, engine=InProcessEngine)
            summary = (await runs.ended(run)).summary
    assert (summary.state, summary.attempt) == (RunState.COMPLETED, 1)


async def test_a_node_with_filters_follows_the_events_of_those_without(tmp_path, monkeypatch):
    class Installed:
        @property
        def HAS_FILTERS(self):
            return ACTING.get() == able

    def holds(*arguments):
        if ACTING.get() != able:
            raise expressions.MissingLibraryError("no library")
        return expressions.holds(*arguments)

    async def have_started():
        return [len(await client.runs.list(name)) for name in app.functions] == [1, 3]

    app, able = App(edition=2), 0
    app.function(name="{t}large", on="order", filter="data.total > 9")(lambda: None)
    app.function(name="{t}all", on="order")(lambda: None)
    for module in ("cluster.assembly.status", "cluster.engine.host.assignments"):
        monkeypatch.setattr(f"{module}.libraries", Installed())
    monkeypatch.setattr(trigger_filters, "holds", holds)
    async with Watched(tmp_path, 3) as nodes:
        await nodes.start(1, 2, 3, engine=InProcessEngine)
        await nodes.ready()
        async with nodes.client() as client:
            home = client.runs._gateway.home(b"{t}") % PARTITIONS
            able = next(node for node in nodes.running if home not in nodes.leads(node))
            nodes.running[able]._reports.report_now()
            others = [core._reports for node, core in nodes.running.items() if node != able]
            await until(
                lambda: all(it.of(able) and it.of(able).vitals.has_filters for it in others)
            )
            await client.new_worker(app).announce()
            for total in (1, 10, 2):
                await client.emit("order", {"total": total})
            await eventually("all events have started their runs", have_started)
