"""The process of `flo worker MODULE:APP`: its log, its event loop and its signals."""

import asyncio
import io
import json
import logging
import signal
import sys
from contextlib import suppress
from typing import TypedDict

from flo._util.display import EscapingFormatter
from flo._util.signals import listening, watching
from flo._util.stdio import ignore_write_errors
from flo._util.system import new_event_loop
from flo.cli.common import output
from flo.cli.common.connecting import access_hint
from flo.cli.common.settings import Settings
from flo.cli.runs.worker_app import load_app
from flo.client import FloClient
from flo.exceptions import FloError
from flo.functions._editions import NEWEST
from flo.functions.app import App

_CONNECT_EVERY_S = 0.5
_TRIES_PER_WARNING = 60
_OF_EDITION = (
    "the app %r has edition %d; App(edition=%d) selects rules and defaults that are safe through"
    " deploys and outages"
)

_logger = logging.getLogger("flo.worker")


class WorkerOptions(TypedDict):
    """The arguments of `client.new_worker`."""

    concurrency: int
    labels: dict[str, object]
    worker_id: str | None


def serve(settings: Settings, target: str, log_level: str, options: WorkerOptions) -> int:
    """Works until a signal or a drain, and returns the exit code."""
    try:
        app = load_app(target)
        _open_log(settings, log_level)
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            # After a KeyboardInterrupt, Python would wait for the threads of functions.
            signal.signal(signal.SIGINT, signal.SIG_DFL)
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(_serve(settings, app, options))
    except FloError as error:
        output.print_error(error, settings.output_format, hint=access_hint(settings, error))
        return output.exit_code(error)
    finally:
        # Not earlier: a function learns that its own `print` has failed.
        ignore_write_errors(sys.stdout)
    _logger.info("stopped")
    return output.EXIT_OK


async def _serve(settings: Settings, app: App, options: WorkerOptions) -> None:
    client = settings.client()
    worker = client.new_worker(app, **options)
    loop = asyncio.get_running_loop()
    connecting = loop.create_task(_connect(client))

    def stop() -> None:
        _logger.info("stopping after the work that has begun; a second signal ends it at once")
        connecting.cancel()
        worker.stop()

    def stop_soon() -> None:
        loop.call_soon_threadsafe(stop)

    with listening(stop_soon), watching(signal.SIGTERM, signal.SIGINT):
        try:
            with suppress(asyncio.CancelledError):
                await connecting
                _logger.info("worker %s serves %s", worker.id, _summary(settings, app, options))
                if app.edition < NEWEST:
                    _logger.info(_OF_EDITION, app.name, app.edition, NEWEST)
            await worker.start()
        finally:
            await client.close()


def _summary(settings: Settings, app: App, options: WorkerOptions) -> str:
    served = [(name, each.version) for name, each in app.functions.items()]
    served += [(f"projection {name}", each.version) for name, each in app.projections.items()]
    names = ", ".join(f"{name} (version {version})" for name, version in served)
    labels = f", labels {json.dumps(options['labels'])}" if options["labels"] else ""
    place = f"namespace {settings.namespace} at {settings.host}"
    return f"{names}; {place}, concurrency {options['concurrency']}{labels}"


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


def _open_log(settings: Settings, level: str) -> None:
    """Leaves the log alone if the app's module has configured it."""
    handler = logging.StreamHandler()
    text = EscapingFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s")
    handler.setFormatter(_Json() if settings.output_format == "json" else text)
    logging.basicConfig(level=level.upper(), handlers=[handler])
    if level == "info" and handler in logging.root.handlers:
        # At this level the client tells of every try to connect.
        logging.getLogger("flo").setLevel(logging.WARNING)
        _logger.setLevel(logging.INFO)
    if isinstance(sys.stdout, io.TextIOWrapper):
        # What functions print reaches a pipe in step with the log.
        with suppress(OSError):  # It flushes what the app's module has printed.
            sys.stdout.reconfigure(line_buffering=True)


class _Json(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        fields = {
            "at_ms": int(record.created * 1000),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            "traceback": self.formatException(record.exc_info) if record.exc_info else None,
        }
        return json.dumps(fields)
