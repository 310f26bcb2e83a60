"""The check for stranded deliveries tells them from slow ones."""

import asyncio
from functools import partial

import pytest

from bench.chaos.histories.explain import Violation
from bench.chaos.loads.stranded import BOUND_S, MessageFlow
from tests.simulation.devices import SimClock
from tests.simulation.sockets import SimLoop


def check(delay_s_of):
    async def run():
        flow, loop = MessageFlow("jobs"), asyncio.get_running_loop()

        async def put(data):
            loop.call_later(delay_s_of(int(data)), flow.note, data)

        flow.is_on.set()
        producing = asyncio.create_task(flow.produce(put))
        await asyncio.sleep(1)
        await flow.check()
        producing.cancel()

    with asyncio.Runner(loop_factory=partial(SimLoop, SimClock())) as runner:
        runner.run(run())


def test_one_that_waits_for_the_shortest_lease_is_stranded():
    with pytest.raises(Violation, match=r"jobs: stranded: \[3\]"):
        check(lambda number: 10 if number == 3 else 0)


def test_one_that_is_overtaken_within_the_bound_is_not():
    check(lambda number: BOUND_S if number == 3 else 0)


def test_nor_is_any_if_all_are_slow():
    check(lambda _: 10 * BOUND_S)
