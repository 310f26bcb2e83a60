"""`flo worker MODULE:APP` itself: keeps the processes that run the app, and their leases.

It never imports the app, so no user code can block it.
"""

import asyncio
import logging
import os
import signal
from math import inf
from time import monotonic

from flo._util.processes import ProcessGroup, describe_exit
from flo._util.signals import listening, watching
from flo._util.system import new_event_loop
from flo.cli.common import output
from flo.cli.common.connecting import access_hint
from flo.cli.common.settings import Settings
from flo.cli.runs.worker_child import ChildProcess
from flo.cli.runs.worker_cluster import SupervisorClusterClient
from flo.cli.runs.worker_log import open_log
from flo.cli.runs.worker_options import ProcessConfig, WorkerOptions
from flo.cli.runs.worker_reload import check_reload, on_changes
from flo.cli.runs.worker_state import (
    PASSED_SIGNALS,
    TICK_S,
    ExitCause,
    SharedMemoryField,
    SupervisorCommand,
    WorkerSharedMemory,
)
from flo.exceptions import FloError

_CAUSES = {
    ExitCause.SIGNAL: "the process received a signal",
    ExitCause.RUNS: "the process reached --max-runs",
    ExitCause.MEMORY: "the process exceeded --max-memory",
    ExitCause.TIMEOUT: "timed-out code has not returned",
    ExitCause.CANCEL: "cancelled code has not returned",
}

_logger = logging.getLogger("flo.worker")


def supervise(settings: Settings, options: WorkerOptions) -> int:
    """Works until a signal or a drain, and returns the exit code."""
    open_log(settings.output_format, options.log_level)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        if options.reload:
            check_reload()
        supervisor = WorkerProcessSupervisor(settings, options)
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            return runner.run(supervisor.run())
    except FloError as error:
        output.print_error(error, settings.output_format, hint=access_hint(settings, error))
        return output.exit_code(error)


class WorkerProcessSupervisor:
    def __init__(self, settings: Settings, options: WorkerOptions) -> None:
        self._settings = settings
        self._options = options
        self._client = settings.client()
        self._group = ProcessGroup(options.processes, self._start)
        self._cluster = SupervisorClusterClient(
            self._client, options.worker_id, self._group.members, self._drain
        )
        self._has_loaded = False
        """A process has imported the app, at any time."""
        self._is_proven = False
        """A process has imported the present code. Until then there is only one, so that an error
        is printed once."""
        self._awaits_change = False
        self._is_stopping = False
        self._kill_at = inf
        self._code = output.EXIT_OK

    async def run(self) -> int:
        loop = asyncio.get_running_loop()

        def stop_soon() -> None:
            loop.call_soon_threadsafe(self._stop, SupervisorCommand.STOP)

        with listening(stop_soon), watching(signal.SIGTERM, signal.SIGINT):
            try:
                async with asyncio.TaskGroup() as tasks:
                    beside = [tasks.create_task(self._cluster.run())]
                    if self._options.reload:
                        beside.append(tasks.create_task(on_changes(self._reload)))
                    while self._tick():  # noqa: ASYNC110
                        await asyncio.sleep(TICK_S)
                    await self._cluster.leave()
                    for each in beside:
                        each.cancel()
            finally:
                self._group.kill()
                await self._client.close()
        return self._code

    def _tick(self) -> bool:
        """Returns whether there is more to do."""
        for child in self._group.members:
            self._look_at(child)
        for child in self._group.reap():
            self._ended(child)
        if not (self._is_stopping or self._awaits_change):
            try:
                self._group.fill(None if self._is_proven else 1)
            except OSError as error:
                _logger.error("cannot start a worker process: %s", error)
                self._crashed(output.EXIT_FAILED, is_fatal=not self._has_loaded)
        return bool(self._group.members) or not self._is_stopping

    def _start(self) -> ChildProcess:
        state = WorkerSharedMemory.create()
        state.fields[SharedMemoryField.IS_FIRST] = not self._is_proven
        try:
            return ChildProcess(
                ProcessConfig(self._settings, self._options, state.address, os.getpid()), state
            )
        except OSError:
            state.close()
            raise

    def _look_at(self, child: ChildProcess) -> None:
        child.look()
        if child.is_loaded and not (child.is_retiring or self._is_proven):
            self._has_loaded = self._is_proven = True
            self._pass_signals(child)
        if not child.is_retiring:
            if cause := _CAUSES.get(ExitCause(child.state.fields[SharedMemoryField.LEAVES])):
                _logger.info("%s is replaced: %s", child, cause)
                child.is_retiring = True
            elif reason := child.overdue():
                _logger.warning("%s is replaced when its other runs have ended: %s", child, reason)
                child.order(SupervisorCommand.RETIRE)
        if monotonic() >= self._kill_at:
            child.kill("the --grace period expired")
        elif reason := child.hangs():
            child.kill(reason)

    def _ended(self, child: ChildProcess) -> None:
        code, fields, now = child.process.returncode, child.state.fields, monotonic()
        rows = child.state.held()
        held = [each for each in rows if each.overdue_at > now and not each.is_cancelled]
        has_failed, is_loaded = fields[SharedMemoryField.HAS_FAILED], child.is_loaded
        has_left = child.is_retiring or fields[SharedMemoryField.LEAVES]
        child.state.close()
        spared = {each for each in held if now >= self._kill_at or child.is_bystander(each)}
        self._cluster.end([each for each in held if each not in spared], counts=True)
        self._cluster.end([*spared, *(each for each in rows if each.is_cancelled)], counts=False)
        if child.kill_reason and child.is_blocked and self._options.has_unique_id:
            self._cluster.release_unread(child, rows)
        if child.kill_reason:
            _logger.warning("%s was killed: %s", child, child.kill_reason)
        elif has_failed and (is_loaded or not self._has_loaded):
            self._crashed(code, is_fatal=True)
        elif has_failed and self._options.reload and not has_left:
            _logger.warning("waiting for a file to change")
            self._awaits_change = True
        elif held or not has_left:
            _logger.error("%s %s", child, describe_exit(code))
            if not has_left:
                is_fatal = not self._has_loaded or (code > 0 and not self._cluster.has_served)
                self._is_proven &= is_loaded
                self._crashed(code if code > 0 else 128 - code, is_fatal=is_fatal)

    def _crashed(self, code: int, *, is_fatal: bool) -> None:
        if is_fatal:
            self._code = self._code or code
            self._stop(SupervisorCommand.RETIRE)
        elif pause_s := self._group.backoff.note_crash():
            _logger.warning("the next worker process starts in %g s", pause_s)

    def _drain(self) -> None:
        self._stop(SupervisorCommand.DRAIN)

    def _stop(self, order: SupervisorCommand) -> None:
        if not self._is_stopping and self._options.grace is not None:
            self._kill_at = monotonic() + self._options.grace / 1000
        self._is_stopping = self._cluster.is_stopping = True
        for child in self._group.members:
            child.order(order)

    def _reload(self, path: str) -> None:
        if not self._is_stopping:
            _logger.info("reloading: %s has changed", path)
            self._is_proven = self._awaits_change = False
            self._group.backoff.end()
            for child in self._group.members:
                child.order(SupervisorCommand.RETIRE)

    def _pass_signals(self, child: ChildProcess) -> None:
        """Those for which the app has a handler, as for a rotation of its log."""

        def pass_on(number: int, _frame: object) -> None:
            asyncio.get_running_loop().call_soon_threadsafe(send, number)

        def send(number: int) -> None:
            for each in self._group.members:
                each.pass_signal(number)

        for number in PASSED_SIGNALS:
            if child.state.fields[SharedMemoryField.SIGNALS] >> number & 1:
                signal.signal(number, pass_on)
