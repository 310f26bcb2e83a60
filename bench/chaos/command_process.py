"""Gives a run a process group of its own.

A terminal sends Ctrl-C to all processes in its foreground. Nodes and workers must not get it, as
the run still has to heal and judge. And one signal to the group ends whatever a run has left.
"""

import asyncio
import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import NoReturn

import uvloop

from flo.cli.output import EXIT_FAILED, EXIT_INTERRUPTED

_SAME_S = 0.2
"""`timeout` and `make` pass on a signal that this process also gets directly."""


class Interrupts:
    """What the user has asked for."""

    def __init__(self) -> None:
        self.finish = asyncio.Event()
        """The present round shall be the last."""
        self.cancel = asyncio.Event()
        """The run shall end without a verdict."""

    def add(self) -> None:
        (self.cancel if self.finish.is_set() else self.finish).set()


Work = Callable[[Interrupts], Coroutine[None, None, int]]


def run_apart(work: Work) -> int:
    """The exit code of `work` in a child process. The third signal kills it."""
    numbers = [signal.SIGINT, signal.SIGTERM, signal.SIGQUIT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        numbers.append(signal.SIGHUP)
    hears, tells = os.pipe()
    child, count, last = 0, 0, -_SAME_S

    def pass_on(*_: object) -> None:
        nonlocal count, last
        if not child or time.monotonic() - last < _SAME_S:
            return
        count, last = count + 1, time.monotonic()
        with suppress(OSError):
            os.write(tells, b".") if count < 3 else os.killpg(child, signal.SIGKILL)

    sys.stdout.flush()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
    before = {number: signal.signal(number, pass_on) for number in numbers}
    child = os.fork()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    if not child:
        os.close(tells)
        _be_child(work, hears)
    # Until the child is reaped, no other process can get the id of its group.
    os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
    with suppress(OSError):
        os.killpg(child, signal.SIGKILL)
    for number, handler in before.items():
        signal.signal(number, handler)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os.close(hears)
    os.close(tells)
    if code < 0:
        sys.stderr.write("flo: the run was killed, and has neither healed nor judged\n")
        return EXIT_INTERRUPTED if count else EXIT_FAILED
    return code


def _be_child(work: Work, hears: int) -> NoReturn:
    code, parent = EXIT_FAILED, os.getppid()
    try:
        os.setsid()
        # Not `asyncio.run`, which would wait for threads that a cancelled run has left.
        code = uvloop.new_event_loop().run_until_complete(_listening(work, hears))
    except BaseException:
        traceback.print_exc()
    finally:
        with suppress(OSError):
            sys.stdout.flush()
        if os.getppid() != parent:
            os.killpg(os.getpid(), signal.SIGKILL)
        os._exit(code)


async def _listening(work: Work, hears: int) -> int:
    loop, interrupts = asyncio.get_running_loop(), Interrupts()

    def hear() -> None:
        if not os.read(hears, 1):
            # The parent was killed.
            loop.remove_reader(hears)
            interrupts.add()
        interrupts.add()

    loop.add_reader(hears, hear)
    return await work(interrupts)
