"""Code that goes on after a cancel or timeout, and functions that run it."""

import asyncio
import sys
import threading
from contextlib import suppress

import flo.sync
from flo import Context, current_run

WAITS_FOR_INPUT = (sys.executable, "-S", "-c", "input()")


class Work:
    """The first call lasts until `end`."""

    def __init__(self):
        self.log = []
        self.has_seen_cancel = False
        self._end = threading.Event()
        self._program = None

    def block(self) -> None:
        self.log.append("begin")
        if len(self.log) == 1:
            while not self._end.wait(0.005):
                self.has_seen_cancel = current_run().is_cancelled
            self.log.append("end")

    async def offload(self) -> None:
        await asyncio.to_thread(self.block)

    async def clean_up_slowly(self) -> None:
        self.log.append("begin")
        while len(self.log) == 1 and not self._end.is_set():
            self.has_seen_cancel = current_run().is_cancelled
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0.005)
        self.log += ["end"] * (len(self.log) == 1)

    async def run_program(self) -> None:
        if self.log:
            self.log += ["begin"] if self._program.returncode is None else ["end", "begin"]
            return
        program = await asyncio.create_subprocess_exec(*WAITS_FOR_INPUT, stdin=-1)
        self._program = program
        self.log.append("begin")
        try:
            await program.wait()
        finally:
            self.has_seen_cancel = current_run().is_cancelled

    async def gather_programs(self) -> None:
        await asyncio.gather(self.run_program())

    def end(self):
        if self._program is not None and not self._end.is_set():
            self._program.stdin.write(b"\n")
        self._end.set()


def define(app, work, kind, **options):
    def job() -> None:
        work.block()

    def blocking(ctx: flo.sync.Context) -> None:
        work.block()

    async def step(ctx: Context) -> None:
        await ctx.step(work.block)

    async def program_step(ctx: Context) -> None:
        await ctx.step(work.run_program)

    code = {"job": job, "blocking": blocking, "step": step, "program_step": program_step}.get(kind)
    return app.function(name=kind, **options)(code or getattr(work, kind))
