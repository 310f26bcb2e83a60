"""Holds a directory open: keeps a connection to its node, and starts one whenever there is none."""

import asyncio
import logging
import os
import socket
import time
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Any

from flo._embedded import launch
from flo._embedded.installation import own_fingerprint
from flo._embedded.protocol import (
    FOLDER,
    LOG_FILE,
    QUIESCE_S,
    MessageReader,
    NodeReport,
    OpenerKind,
    OpenRequest,
    encode,
    own_cgroup,
)
from flo._util import uwsgi
from flo._util.processes import STOP_TIMEOUT_S, Backoff
from flo._version import __version__
from flo.exceptions import ConnectionFailedError, FloError, ValidationError

ANSWER_S = STOP_TIMEOUT_S + 10
"""For the first response, which may have to wait until a former node has stopped."""
START_WAIT_S = 10.0
"""A start can take longer, as with a long log. It then continues, and calls wait for it."""
_FIRST_ATTEMPTS = 3

_logger = logging.getLogger("flo")


class Opener:
    """Belongs to one process. A thread does its work, from the constructor to `close`."""

    def __init__(
        self, directory: Path, settings: dict[str, Any], cwd: str, kind: OpenerKind
    ) -> None:
        self.pid = os.getpid()
        self.opened: Future[None] = Future()
        """Done when the node serves and has its data, or when the wait for either has expired.
        After an error the thread ends."""
        self.opened.set_running_or_notify_cancel()  # No waiter can cancel it for the others.
        self.problem = ""
        """Why the node does not serve."""
        self._directory = directory
        self._folder = directory / FOLDER
        self._may_bootstrap = kind is not OpenerKind.COMMAND
        self._awaits_recovery = kind is not OpenerKind.COMMAND  # `flo doctor` must not wait.
        self._began_at = time.monotonic()
        self._request = OpenRequest(
            version=__version__,
            pid=self.pid,
            cgroup=own_cgroup(),
            cwd=cwd,
            settings=settings,
            inherits=kind is not OpenerKind.PROGRAM,
            is_reconnect=False,
        )
        self._closed = Event()
        self._ended: Future[None] = Future()
        self._ended.set_running_or_notify_cancel()
        self._connection: socket.socket | None = None
        self._waits_at_close = False
        self._thread = Thread(target=self._run, name="flo embedded", daemon=True)
        self._thread.start()

    @property
    def has_failed(self) -> bool:
        return self.opened.done() and self.opened.exception() is not None

    def close(self) -> None:
        """Does not block. In a forked child it leaves the parent's connection open."""
        if self.pid != os.getpid():
            self._disconnect()
            return
        self._closed.set()
        if (connection := self._connection) is not None:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_WR)

    def wait_closed(self) -> None:
        """Until the node has noted it, so that the directory can be deleted or opened again."""
        if self.pid == os.getpid():
            self._thread.join(self._close_wait_s())

    async def await_closed(self) -> None:
        """The same. It uses no executor, which takes no work once the interpreter is exiting."""
        if self.pid == os.getpid():
            with suppress(TimeoutError):
                async with asyncio.timeout(self._close_wait_s()):
                    await asyncio.wrap_future(self._ended)

    def _close_wait_s(self) -> float:
        return ANSWER_S if self._waits_at_close else QUIESCE_S + 1.0

    def _run(self) -> None:
        backoff, attempts = Backoff(), 0
        try:
            while not self._closed.is_set():
                attempts += 1
                try:
                    self._hold_open(is_last_attempt=attempts >= _FIRST_ATTEMPTS)
                except FloError as error:
                    if not self.opened.done():
                        self.opened.set_exception(error)
                        return
                    self.problem = str(error)
                if self.pid != os.getpid():
                    # Under gevent a forked child inherits this greenlet, but not its `Thread`,
                    # without which it cannot end cleanly.
                    Event().wait()
                if self.opened.done() and not self._closed.is_set():
                    pause_s = backoff.note_crash()
                    _logger.warning("%s; starting it again in %g s", self.problem, pause_s)
                    self._closed.wait(pause_s)
        finally:
            if not self.opened.done():
                closed = f"{self._directory} was closed while its node was starting"
                self.opened.set_exception(ConnectionFailedError(closed))
            self._ended.set_result(None)

    def _hold_open(self, *, is_last_attempt: bool) -> None:
        """Returns when the node has ended. Raises FloError."""
        log = self._folder / LOG_FILE
        try:
            self.problem = f"the node of {self._directory} is still starting; its log is {log}"
            self._follow(*self._connect())
        except TimeoutError:
            raise ConnectionFailedError(
                f"the node of {self._directory} did not respond within {ANSWER_S:g} s: see {log}"
            ) from None
        except OSError as error:
            remedy = ". Use a directory that this user owns" * isinstance(error, PermissionError)
            cause = error.strerror if isinstance(error, BlockingIOError) else error
            raise ConnectionFailedError(
                f"cannot open {self._directory}: {cause}{remedy}"
            ) from error
        finally:
            self._disconnect()
        self.problem = f"the node of {self._directory} has ended; its log is {log}"
        if is_last_attempt and not self.opened.done():
            raise ConnectionFailedError(f"{self.problem}: {launch.last_log_line(self._folder)}")

    def _connect(self) -> tuple[MessageReader, NodeReport | None]:
        """Returns with the node's first response."""
        request = self._request
        request["fingerprint"] = own_fingerprint()
        request["is_reconnect"] = self.opened.done()
        if not request["is_reconnect"]:  # A directory that was deleted must not return empty.
            launch.create(self._directory, may_bootstrap=self._may_bootstrap)
        deadline = time.monotonic() + ANSWER_S
        with launch.start_lock(self._folder, deadline, self._closed):
            while True:
                connection, is_new = launch.connect_or_start(
                    self._folder, may_bootstrap=self._may_bootstrap
                )
                self._connection, reader = connection, MessageReader(connection)
                connection.settimeout(max(1.0, deadline - time.monotonic()))
                with suppress(ConnectionError):
                    connection.sendall(encode(request))
                if self._closed.is_set():
                    self.close()
                report: NodeReport | None = reader.read()
                if report is None or report["state"] != "stopping" or self._closed.is_set():
                    return reader, report
                # With the lock, so that the next node has this opener's release and settings.
                while reader.read() is not None:
                    continue
                if is_new:
                    return reader, None
                self._disconnect()

    def _follow(self, reader: MessageReader, report: NodeReport | None) -> None:
        assert self._connection is not None, "there is no connection to the node"
        while report is not None:
            if report["state"] == "refused":
                raise ValidationError(report["error"])
            if report["state"] == "failed":
                raise ConnectionFailedError(
                    f"the node of {self._directory} has failed: {report['error']}"
                )
            self._waits_at_close = report.get("waits_at_close", self._waits_at_close)
            wait_s = START_WAIT_S
            if report["state"] == "ready":
                self.problem = f"the node of {self._directory} is restarting"
            is_recovering = "recovery" in report and self._awaits_recovery
            if is_recovering:
                wait_s = self._recovery_left_s(report)
            elif report["state"] == "ready":
                self._note_opened()
            if self.opened.done() and uwsgi.is_master_without_threads():
                self._closed.wait()  # Its workers restart the node.
            self._connection.settimeout(None if self.opened.done() else wait_s)
            try:
                report = reader.read()
            except TimeoutError:
                if not is_recovering:
                    _logger.warning("%s", self.problem)
                    self._note_opened()

    def _recovery_left_s(self, report: NodeReport) -> float:
        """Completes the opening, or returns how long it still waits for the member's data."""
        if not self.opened.done():
            least_s = 0 if report["state"] == "ready" else START_WAIT_S
            left_s = self._began_at + max(least_s, report["recovery_wait_s"]) - time.monotonic()
            if left_s > 0:
                return left_s
            _logger.warning(
                "the node of %s does not have its data yet: %s. Stop no other member until"
                " `flo cluster wait` has ended",
                *(self._directory, report["recovery"]),
            )
        self._note_opened()
        return 0.0

    def _note_opened(self) -> None:
        if not self.opened.done():
            self.opened.set_result(None)

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()
