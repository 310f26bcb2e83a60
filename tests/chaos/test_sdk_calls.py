"""The loads that use Ironflow's SDK end when they are cancelled."""

import asyncio
from random import Random

import pytest

from tests.chaos.ironflow_traffic import Calls


async def test_a_cancellation_that_comes_with_the_response_is_not_lost():
    response = asyncio.get_running_loop().create_future()
    calling = asyncio.create_task(
        Calls([], Random(1)).insist(lambda: asyncio.wait_for(response, 60))
    )
    await asyncio.sleep(0)
    response.set_result(None)
    calling.cancel()
    with pytest.raises(asyncio.CancelledError):
        await calling
