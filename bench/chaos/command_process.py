"""Gives a run a process group of its own.

A terminal sends Ctrl-C to all processes in its foreground. Nodes and workers must not get it, as
the run still has to heal and judge. In the end one signal ends the group. Nodes and workers have
groups of their own; the kernel kills them when the run ends.
"""

import asyncio
import faulthandler
import math
import os
import select
import signal
import sys
import time
import traceback
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import NoReturn

import uvloop

from flo.cli.common.output import EXIT_FAILED, EXIT_INTERRUPTED

_SAME_S = 0.2
"""`timeout` and `make` pass on a signal that this process also gets directly."""


class InterruptState:
    """What the user has asked for."""

    def __init__(self) -> None:
        self.finish = asyncio.Event()
        """The present round shall be the last."""
        self.cancel = asyncio.Event()
        """The run shall end without a verdict."""

    def add(self) -> None:
        (self.cancel if self.finish.is_set() else self.finish).set()


Work = Callable[[InterruptState], Coroutine[None, None, int]]


def run_apart(work: Work) -> int:
    """The exit code of `work` in a child process. The third signal kills it."""
    numbers = {signal.SIGINT, signal.SIGTERM, signal.SIGQUIT}
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        numbers.add(signal.SIGHUP)
    awaited = {*numbers, signal.SIGCHLD}
    hears, tells = os.pipe()
    sys.stdout.flush()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    child = os.fork()
    if not child:
        os.close(tells)
        for number in numbers:
            # Only the parent counts them. SIG_IGN would be inherited by the nodes.
            signal.signal(number, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        _be_child(work, hears)
    count = _pass_on(awaited, child, tells)
    # Until the child is reaped, no other process can get the id of its group.
    with suppress(OSError):
        os.killpg(child, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os.close(hears)
    os.close(tells)
    while signal.sigtimedwait(awaited, 0):
        pass
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    if code < 0:
        sys.stderr.write(
            f"flo: the run was killed by signal {-code} before it could undo its faults and check "
            "the results. If you used --hurt, check run-*/hooks.log in the output folder for "
            "commands that were not undone\n"
        )
        return EXIT_INTERRUPTED if count else EXIT_FAILED
    return code


def _pass_on(awaited: set[signal.Signals], child: int, tells: int) -> int:
    """Returns the number of interrupts when the child has ended."""
    count, last = 0, -math.inf
    while not os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT | os.WNOHANG):
        if signal.sigwait(awaited) == signal.SIGCHLD or time.monotonic() - last < _SAME_S:
            continue
        count, last = count + 1, time.monotonic()
        if count < 3:
            os.write(tells, b".")
        else:
            os.kill(child, signal.SIGKILL)
    return count


def _be_child(work: Work, hears: int) -> NoReturn:
    code = EXIT_FAILED
    try:
        os.setsid()
        faulthandler.enable(file=2)
        # Not `asyncio.run`, which would wait for threads that a cancelled run has left.
        code = uvloop.new_event_loop().run_until_complete(_listening(work, hears))
    except BaseException:
        traceback.print_exc()
    finally:
        with suppress(OSError):
            sys.stdout.flush()
        parent_is_gone = select.poll()
        parent_is_gone.register(hears, select.POLLHUP)
        if parent_is_gone.poll(0):
            os.killpg(os.getpid(), signal.SIGKILL)
        os._exit(code)


async def _listening(work: Work, hears: int) -> int:
    loop, interrupts = asyncio.get_running_loop(), InterruptState()

    def hear() -> None:
        if not os.read(hears, 1):
            # The parent was killed.
            loop.remove_reader(hears)
            interrupts.add()
        interrupts.add()

    loop.add_reader(hears, hear)
    return await work(interrupts)
