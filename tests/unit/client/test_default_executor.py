"""The pool of `asyncio.to_thread` grows for workers, unless the program has set its own."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier, Event

import pytest

from flo._util.default_executor import more_threads
from flo._util.system import new_event_loop

both_loops = pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, new_event_loop])


@both_loops
@pytest.mark.parametrize("was_used", [False, True])
def test_the_threads_of_several_workers_add_up(new_loop, was_used):
    async def main():
        if was_used:
            await asyncio.to_thread(int)
        everyone = Barrier(80, timeout=30)
        with more_threads(40), more_threads(40):
            await asyncio.gather(*[asyncio.to_thread(everyone.wait) for _ in range(80)])

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())


@both_loops
def test_a_pool_that_has_had_a_backlog_grows_too(new_loop):
    async def main():
        may_end = Event()
        backlog = [
            asyncio.get_running_loop().run_in_executor(None, may_end.wait) for _ in range(99)
        ]
        may_end.set()
        await asyncio.gather(*backlog)
        everyone = Barrier(40, timeout=30)
        with more_threads(40):
            await asyncio.gather(*[asyncio.to_thread(everyone.wait) for _ in range(40)])

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())


@both_loops
def test_a_pool_of_the_program_keeps_its_size_and_its_work(new_loop):
    async def main():
        asyncio.get_running_loop().set_default_executor(pool := ThreadPoolExecutor(1))
        with more_threads(40):
            await asyncio.to_thread(int)
            assert (pool._max_workers, len(pool._threads)) == (1, 1)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())
