"""A stopping engine gives back what it has taken for its clients."""

import asyncio
from contextlib import ExitStack

import httpx
from ironflow import IronflowRPC

from cluster.engine.ironflow.pubsub.members import Member
from cluster.engine.ironflow.runs import definitions, feeds
from cluster.testing import _unfinished
from flo.wire.run_terms import RunState
from tests.ironflow.conftest import TIMEOUT_S, running_node
from tests.ironflow.groups_kit import LONG_MS, MANUAL, create, join
from tests.ironflow.kit import Poller, call
from tests.ironflow.topics_kit import publish
from tests.support.waiting import until_sync


def http_of(served):
    return httpx.Client(base_url=served.url, timeout=TIMEOUT_S, trust_env=False, verify=False)


def held_runs(served):
    async def count():
        partitions = served.node._core.partitions.values()
        return sum(
            run.state == RunState.HELD
            for each in partitions
            for run in each.read_applied(_unfinished)
        )

    return asyncio.run_coroutine_threadsafe(count(), served.loop).result()


def test_a_job_that_waits_for_the_next_poll(tmp_path, monkeypatch):
    monkeypatch.setattr(definitions, "TAKE_LEASE_MS", LONG_MS)
    monkeypatch.setattr(feeds, "_SURPLUS_S", LONG_MS / 1000)
    names = [f"f{number}" for number in range(6)]
    with running_node(tmp_path) as served, http_of(served) as http:
        for name in names:
            call(http, "RegisterFunction", id=name, triggers=[{"event": "go"}])
        call(http, "Trigger", event="go")
        Poller(http, *names).take()  # It takes in each partition, and gets one job.
        until_sync(lambda: held_runs(served) > 1)
    with running_node(tmp_path) as served:
        assert held_runs(served) == 1


def test_the_events_of_a_group_member(tmp_path, monkeypatch):
    async def leave_later(member, leave=Member._leave):
        for _ in range(20):  # As if it had to open a session first.
            await asyncio.sleep(0)
        await leave(member)

    monkeypatch.setattr(Member, "_leave", leave_later)
    with ExitStack() as clients:
        for attempt in (1, 2):
            with running_node(tmp_path) as served:
                rpc = clients.enter_context(IronflowRPC(served.url, timeout=TIMEOUT_S))
                if attempt == 1:
                    create(rpc, **MANUAL)
                publish(rpc, "a", attempt)
                event = next(clients.enter_context(join(rpc)))
                assert (event.data_value.to_python(), event.delivery_attempt) == (1, attempt)
