"""One process of `flo worker MODULE:APP`: it imports the app, and runs its functions."""

import asyncio
import atexit
import gc
import json
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from flo._util.process_tree import kill_descendants
from flo._util.stdio import ignore_write_errors
from flo._util.system import (
    IS_POSIX,
    die_with_parent,
    make_forks_plain,
    new_event_loop,
    use_utf8_output,
)
from flo.cli.common import output
from flo.cli.common.connecting import access_hint
from flo.cli.common.settings import Settings
from flo.cli.runs.worker_app import load_app
from flo.cli.runs.worker_django import open_project_directory, unserved_project_directory
from flo.cli.runs.worker_log import open_log
from flo.cli.runs.worker_monitor import ProcessMonitor, run_in
from flo.cli.runs.worker_options import WorkerOptions, take_assignment
from flo.cli.runs.worker_state import (
    PASSED_SIGNALS,
    ExitCause,
    SharedMemoryField,
    WorkerSharedMemory,
    tag_of,
)
from flo.client import FloClient
from flo.exceptions import FloError
from flo.functions._editions import NEWEST
from flo.functions.app import App

_CONNECT_EVERY_S = 0.5
_TRIES_PER_WARNING = 60
_LOOK_EVERY_S = 0.25
_LOOKS_TO_FREEZE = 8
_LOOKS_TO_EXIT = 40
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_OF_EDITION = (
    "the app %r has edition %d; use App(edition=%d) for rules and defaults that are safer during "
    "deploys and outages"
)
_OF_DIRECTORY = (
    "Django's settings have FLO_EMBEDDED, but this worker uses %s: to serve the project's runs, "
    "pass --embedded %s"
)

_logger = logging.getLogger("flo.worker")


def main() -> int:
    """Works until a signal or an order, and returns the exit code."""
    die_with_parent()
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    use_utf8_output()
    ignore_write_errors(sys.stderr)
    settings, options, address, supervisor = take_assignment()
    state = WorkerSharedMemory.open(address)
    threading.Thread(target=_follow, args=(state, supervisor), daemon=True).start()
    try:
        app = load_app(options.target)
        if settings.embedded is not None:
            open_project_directory()
        open_log(settings.output_format, options.log_level)
        if directory := unserved_project_directory(settings.embedded):
            _logger.warning(_OF_DIRECTORY, settings.embedded or settings.host, directory)
        # Each full collection would walk through all that has been imported, and stop the loop.
        gc.collect()
        gc.freeze()
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            monitor = runner.run(_serve(settings, app, options, state))
            ignore_write_errors(sys.stdout)
            if monitor.is_stopped:
                _logger.info("stopped")
            if monitor.has_timed_out:
                ends_programs = bool(state.fields[SharedMemoryField.ENDS_PROGRAMS])
                _exit_without_threads(ends_programs=ends_programs and monitor.has_running_code)
    except FloError as error:
        state.fields[SharedMemoryField.HAS_FAILED] = True
        output.print_error(error, settings.output_format, hint=access_hint(settings, error))
        return output.exit_code(error)
    finally:
        gc.unfreeze()  # So that the app's objects are finalized at exit.
        # Not earlier: a function learns that its own `print` has failed.
        ignore_write_errors(sys.stdout)
    return output.EXIT_OK


def _follow(state: WorkerSharedMemory, supervisor: int) -> NoReturn:
    """Ends this process when the supervisor has ended, and freezes it while that is frozen.
    Also tells it which run blocks the event loop."""
    fields, seen, silent, own = state.fields, 0, 0, 0
    while True:
        time.sleep(_LOOK_EVERY_S)
        is_blocked, own = (
            own == fields[SharedMemoryField.HEARTBEAT],
            fields[SharedMemoryField.HEARTBEAT],
        )
        run = run_in(threading.main_thread()) if is_blocked and own else None
        fields[SharedMemoryField.BLOCKER] = 0 if run is None else tag_of(run)
        heartbeat = fields[SharedMemoryField.SUPERVISOR_HEARTBEAT]
        seen, silent = heartbeat, (silent + 1 if heartbeat == seen else 0)
        # On Windows a process keeps the id of its parent, which may be a mere launcher.
        if os.getppid() != supervisor if IS_POSIX else silent >= _LOOKS_TO_EXIT:
            os._exit(output.EXIT_FAILED)
        if IS_POSIX and silent >= _LOOKS_TO_FREEZE:
            fields[SharedMemoryField.IS_FROZEN] = True
            signal.raise_signal(signal.SIGSTOP)  # Unlike `kill`, it stops this thread first.
            fields[SharedMemoryField.IS_FROZEN] = silent = 0


def _exit_without_threads(*, ends_programs: bool) -> NoReturn:
    """Python would wait for the threads of timed-out code."""
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError, AttributeError):
            stream.flush()
    if ends_programs:
        kill_descendants(os.getpid())
    os._exit(output.EXIT_OK)


async def _serve(
    settings: Settings, app: App, options: WorkerOptions, state: WorkerSharedMemory
) -> ProcessMonitor:
    client = settings.client()
    worker = client.new_worker(
        app, concurrency=options.concurrency, labels=options.labels, worker_id=options.worker_id
    )
    connecting = asyncio.create_task(_connect(client))

    def stop() -> None:
        connecting.cancel()
        worker.stop()

    monitor = worker._monitor = ProcessMonitor(state, options, app, stop)
    _handle_signals(lambda: monitor.leave(ExitCause.SIGNAL))
    handled = [each for each in PASSED_SIGNALS if callable(signal.getsignal(each))]
    state.fields[SharedMemoryField.SIGNALS] = sum(1 << each for each in handled)
    state.fields[SharedMemoryField.IS_LOADED] = True
    monitoring = asyncio.create_task(monitor.run())
    try:
        with suppress(asyncio.CancelledError):
            await connecting
            if state.fields[SharedMemoryField.IS_FIRST]:
                _logger.info("worker %s serves %s", worker.id, _summary(settings, app, options))
                if app.edition < NEWEST:
                    _logger.info(_OF_EDITION, app.name, app.edition, NEWEST)
        await worker.start()
    finally:
        await client.close()
        monitoring.cancel()
    return monitor


def _handle_signals(stop: Callable[[], None]) -> None:
    """A signal to the whole process group also comes through the supervisor, so only the supervisor
    can tell a second one. What the app handles itself is left alone."""
    loop = asyncio.get_running_loop()

    def stop_soon(*_: object) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(stop)

    ours = [each for each in _STOP_SIGNALS if signal.getsignal(each) == signal.SIG_DFL]
    for each in ours:
        signal.signal(each, stop_soon)
    make_forks_plain(ours)


def _summary(settings: Settings, app: App, options: WorkerOptions) -> str:
    served = [(name, each.version) for name, each in app.functions.items()]
    served += [(f"projection {name}", each.version) for name, each in app.projections.items()]
    names = ", ".join(f"{name} (version {version})" for name, version in served)
    labels = f", labels {json.dumps(options.labels)}" if options.labels else ""
    place = f"namespace {settings.namespace} at {settings.host}"
    each = f" in each of {options.processes} processes" if options.processes > 1 else ""
    return f"{names}; {place}, concurrency {options.concurrency}{each}{labels}"


async def _connect(client: FloClient) -> None:
    tries = 0
    while True:
        try:
            await client.connect()
        except FloError as error:
            if not error.retryable:
                raise
            if tries % _TRIES_PER_WARNING == 0:
                _logger.warning("waiting for the cluster: %s", error)
        else:
            return
        tries += 1
        await asyncio.sleep(_CONNECT_EVERY_S)


if __name__ == "__main__":
    sys.exit(main())
