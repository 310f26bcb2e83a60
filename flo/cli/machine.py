"""`flo node --processes N` itself: keeps the members of one machine running, and has no data.

It imports the server late, as the command line also runs on systems without one.
"""

import asyncio
import logging
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from cluster.errors import StartError
from flo._util.processes import Backoff, describe_exit
from flo._util.shutdown import StopSignals
from flo._util.stdio import ignore_write_errors
from flo.cli.common.node_process import EXIT_WITH_PARENT, READY_LINE, NodeProcess, flo_program
from flo.cli.common.output import EXIT_FAILED
from flo.cli.common.terminal import echo

if TYPE_CHECKING:
    from cluster.assembly.machine import LocalMemberIndexes
    from cluster.config.node import NodeConfig

logger = logging.getLogger("flo.node")


def supervise(
    config: "NodeConfig",
    roster: "LocalMemberIndexes",
    arguments: Sequence[str],
    signals: StopSignals,
    notify: Callable[[str], None],
) -> int:
    """Like `cluster.process.run`. `arguments` are those of this process; members get them too."""
    from cluster.process import say_why_it_ends

    ignore_write_errors(sys.stdout)
    ignore_write_errors(sys.stderr)
    try:
        return asyncio.run(NodeProcessSupervisor(config, roster, arguments, notify).run(signals))
    except StartError as error:
        say_why_it_ends(error, config)
        return EXIT_FAILED


class NodeProcessSupervisor:
    """The machine has started when member 0 and all members with data serve. Until then the failure
    of one ends all; afterwards it is started again. New members come last, as they may have to wait
    for the other machines."""

    def __init__(
        self,
        config: "NodeConfig",
        roster: "LocalMemberIndexes",
        arguments: Sequence[str],
        notify: Callable[[str], None],
    ) -> None:
        self._config = config
        self._roster = roster
        self._arguments = arguments
        self._notify = notify
        self._members = {number: NodeProcess() for number in roster.numbers}
        """Without removed ones."""
        self._awaited = set(roster.present)
        self._admitted = set(roster.present)
        """Those that are known to be members of the cluster."""
        self._ready_line = ""
        self._has_started = False
        self._stopping = asyncio.Event()
        self._tasks = asyncio.TaskGroup()
        self._code = 0

    async def run(self, signals: StopSignals) -> int:
        """Raises StartError."""
        from cluster.assembly.machine import check_distinct, check_free

        loop = asyncio.get_running_loop()

        def stop_soon() -> None:
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(self._stop, 0)

        signals.tell(stop_soon)
        check_distinct(self._config.data_dir, self._roster.present)
        await check_free(self._config, self._roster.numbers)
        async with self._tasks:
            for number in self._roster.present:
                self._tasks.create_task(self._keep(number))
        return self._code

    async def _keep(self, number: int) -> None:
        from cluster.process import EXIT_REMOVED

        member, backoff = self._members[number], Backoff()
        while not self._stopping.is_set():
            try:
                await self._run_once(number, member)
                code, ending = member.exit_code, describe_exit(member.exit_code)
            except (OSError, StartError) as error:
                code, ending = EXIT_FAILED, f"cannot be started: {error}"
            if code == EXIT_REMOVED:
                self._forget(number, code)
                return
            if code == -signal.SIGTERM and self._stopping.is_set():
                return  # It was already exiting, and had no handler any more.
            if self._stopping.is_set() or not self._has_started:
                if code:
                    logger.error("member %d %s", number, ending)
                # A signal may come before the member has its handler.
                is_asked = self._stopping.is_set() and not member.ready
                self._stop(0 if is_asked else code if code >= 0 else EXIT_FAILED)
                return
            pause_s = backoff.note_crash()
            logger.error("member %d %s: restarting it in %g s", number, ending, pause_s)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._stopping.wait()

    async def _run_once(self, number: int, member: NodeProcess) -> None:
        from cluster.assembly.machine import make_room

        if number:
            make_room(self._config)
        place = ("--member", str(number), str(len(self._members)))
        await member.spawn((*flo_program(), *self._arguments, EXIT_WITH_PARENT, *place))
        if self._stopping.is_set():
            member.terminate()
        async for line in member.lines():
            if line.startswith(READY_LINE):
                text = line.decode(errors="replace").strip()
                logger.info(
                    "member %d is process %d:%s", number, member.pid, text.partition(":")[2]
                )
                if number == self._roster.present[0] or not self._ready_line:
                    self._ready_line = text
                self._admitted.add(number)
                self._await_no_more(number)

    def _await_no_more(self, number: int) -> None:
        self._awaited.discard(number)
        if self._awaited or self._has_started or self._stopping.is_set():
            return
        self._has_started = True
        with suppress(OSError):  # The disk may be full.
            echo(f"{self._ready_line}, {len(self._members)} processes")
        self._notify("READY=1")
        for new in self._roster.new:
            self._tasks.create_task(self._keep(new))

    def _forget(self, number: int, code: int) -> None:
        del self._members[number]
        self._admitted.discard(number)
        if self._admitted:
            self._await_no_more(number)
        else:
            self._stop(code)

    def _stop(self, code: int) -> None:
        """All together, so that none gets the leaderships of another. As for a single node, the
        service manager decides how long that may take."""
        self._code = self._code or code
        if not self._stopping.is_set():
            self._stopping.set()
            self._notify("STOPPING=1")
            for member in self._members.values():
                member.terminate()
