"""Workers that take their jobs over one stream: the calls."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from cluster.engine.ironflow.calls import ApiError, BidiStream, Call, Message, Route, invalid
from cluster.engine.ironflow.streaming.session import WorkerSession

REGISTER_S = 30


async def connect(call: Call, requests: AsyncIterator[Message]) -> AsyncGenerator[Message, None]:
    try:
        async with asyncio.timeout(REGISTER_S):
            first = await anext(requests, Message())
    except TimeoutError:
        raise ApiError(
            "deadline_exceeded",
            f"the worker did not send its register message within {REGISTER_S} s",
        ) from None
    if "register" not in first:
        raise invalid("the first message of a worker must be register")
    async with aclosing(WorkerSession(call, first["register"]).run(requests)) as replies:
        async for reply in replies:
            yield reply


ROUTES: tuple[Route, ...] = (BidiStream("WorkerService/Connect", connect),)
