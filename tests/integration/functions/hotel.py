"""A saga that books a room."""

import threading

from flo import Context, NonRetryableError
from tests.integration.functions.kit import PATIENCE_S


class Hotel:
    def __init__(self):
        self.log = []
        self.may_answer = threading.Event()

    def book(self, room: str) -> str:
        self.log.append(f"+{room}")
        self.may_answer.wait(PATIENCE_S)
        return room

    async def unbook(self, room: str) -> None:
        self.log.append(f"-{room}")

    async def trip(self, ctx: Context, room: str) -> None:
        if room == "sold out":
            await ctx.receive("fail", timeout=60, default=None)
            raise NonRetryableError(room)
        ctx.compensate(self.unbook, room)
        await ctx.receive("paid")
