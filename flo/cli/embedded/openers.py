"""The node's side of the openers: admits them, and ends the node when they have gone."""

import logging
import os
import re
import selectors
import shutil
import signal
import socket
import time
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING

from flo._embedded import protocol
from flo._embedded.installation import current_fingerprint, own_fingerprint
from flo._embedded.protocol import MessageReader, NodeReport, OpenRequest, encode
from flo._util.processes import STOP_TIMEOUT_S
from flo._util.unix_sockets import bind_private
from flo._version import __version__
from flo.cli.config.errors import ConfigurationError
from flo.cli.embedded import settings as node_settings
from flo.cli.embedded.settings import NodeSettings

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.monitor.recovery import Recovery

SIGTERM_WAIT_S = 30.0
"""The time that gunicorn gives its workers to finish."""
LOG_BYTES_MAX = 16 << 20
_TICK_S = 0.1
_PIDS_SHOWN = 8

logger = logging.getLogger("flo.node")


@dataclass(slots=True)
class _OpenerConnection:
    socket: socket.socket
    reader: MessageReader
    pid: int = 0
    """0 until it is admitted."""
    has_settings: bool = False
    is_same_service: bool = False

    def send(self, report: NodeReport) -> None:
        with suppress(OSError):
            self.socket.sendall(encode(report))


class OpenerServer:
    """Implements `Embedding`. `run` needs a thread: it responds while the data is being opened."""

    def __init__(self, listener: socket.socket, folder: Path) -> None:
        self.settings: Future[NodeSettings] = Future()
        """Those of the first opener."""
        self.quiesce: Callable[[float], Future[None]] | None = None
        self._fingerprints = {None, own_fingerprint()}
        """Of the openers that would start this same code; earlier releases send none."""
        self._listener = listener
        self._folder = folder
        self._socket_file = (folder / protocol.OPENERS_SOCKET).stat()
        self._selector = selectors.DefaultSelector()
        self._lock = Lock()
        self._connections: list[_OpenerConnection] = []
        self._report = NodeReport(state="starting")
        self._recovery: Recovery | None = None
        self._linger_s = 0.0
        self._idle_since = inf
        self._stop_at = self._exit_at = inf
        listener.setblocking(False)
        self._selector.register(listener, selectors.EVENT_READ)

    def run(self) -> None:
        try:
            with suppress(OSError):
                (self._folder / protocol.PID_FILE).write_text(f"{os.getpid()}\n")
            while True:
                events = self._selector.select(_TICK_S)
                with self._lock:
                    for key, _ in events:
                        if key.data is None:
                            self._accept()
                        else:
                            self._read(key.data)
                    self._tick()
                self._rotate_log()
        except Exception:
            logger.exception("the node cannot serve its openers")
            os._exit(1)

    # --- for the main thread ---

    def listen(self) -> socket.socket:
        return bind_private(self._folder / protocol.CLIENTS_SOCKET)

    def remove_sockets(self) -> None:
        """At the node's end, since `shutil.copytree` fails at a socket."""
        if not self._is_deleted():
            # In this order: without the second one, a successor can start.
            for name in (protocol.CLIENTS_SOCKET, protocol.OPENERS_SOCKET):
                with suppress(OSError):
                    (self._folder / name).unlink()

    def is_closed(self) -> bool:
        return not self._connections

    def notify(self, state: str) -> None:
        is_ready = state == "READY=1"
        if is_ready:
            try:
                node_settings.store_last(self._folder, self.settings.result())
            except OSError as error:
                logger.warning("cannot store the settings for openers that pass none: %s", error)
        with self._lock:
            if not is_ready:
                self._note_stop()
            elif self._exit_at == inf:
                self._announce_recovery("ready")

    def report_recovery(self, recovery: "Recovery | None") -> None:
        with self._lock:
            has_changed, self._recovery = recovery != self._recovery, recovery
            if has_changed and self._report["state"] in ("starting", "ready"):
                self._announce_recovery(self._report["state"])

    def report_failure(self, error: Exception) -> None:
        self._end_with(NodeReport(state="failed", error=str(error)))

    def refuse_all(self, problem: str) -> None:
        logger.error("%s", problem)
        self._end_with(NodeReport(state="refused", error=problem))

    def stop_after_openers(self) -> None:
        """For a signal handler, so it takes no lock."""
        self._stop_at = min(self._stop_at, time.monotonic() + SIGTERM_WAIT_S)

    def _end_with(self, report: NodeReport) -> None:
        with self._lock:
            self._announce(report)
            self._note_stop()

    # --- with the lock ---

    def _accept(self) -> None:
        try:
            accepted, _ = self._listener.accept()
        except OSError:  # No file descriptor is left.
            time.sleep(_TICK_S)
            return
        accepted.setblocking(False)
        connection = _OpenerConnection(accepted, MessageReader(accepted))
        self._connections.append(connection)
        self._selector.register(accepted, selectors.EVENT_READ, connection)

    def _read(self, connection: _OpenerConnection) -> None:
        try:
            request: OpenRequest | None = connection.reader.read()
            if request is not None:
                connection.send(self._admit(connection, request))
                return
        except BlockingIOError:
            return
        except ConfigurationError as error:
            connection.send(NodeReport(state="refused", error=error.message))
            return
        except Exception as error:  # It must not end the node for the others.
            logger.warning("invalid request of an opener: %r", error)
        self._selector.unregister(connection.socket)
        self._connections.remove(connection)
        if not connection.pid or self._openers():
            connection.socket.close()
        elif not self._linger_s or self._exit_at < inf:
            connection.socket.detach()  # It closes with this process, for which the opener waits.
            self._stop("the last opener has closed the directory")
        elif self.quiesce is None or node_settings.has_peers(self.settings.result()):
            connection.socket.close()
        else:
            self.quiesce(protocol.QUIESCE_S).add_done_callback(lambda _: connection.socket.close())

    def _admit(self, connection: _OpenerConnection, request: OpenRequest) -> NodeReport:
        """Raises ConfigurationError."""
        if self._exit_at < inf:
            return self._report
        wanted = self._wanted_by(request)
        if not self.settings.done():
            self._linger_s = node_settings.linger_s(wanted)
            self._fingerprints.add(request.get("fingerprint"))
            self.settings.set_result(wanted)
        elif reason := self._why_replace(request, wanted):
            self._stop(f"process {request['pid']} replaces this node: {reason}")
            return self._report
        connection.is_same_service = request["cgroup"] == protocol.own_cgroup()
        connection.pid = request["pid"]
        connection.has_settings = bool(request["settings"]) and wanted == self.settings.result()
        return self._report

    def _wanted_by(self, request: OpenRequest) -> NodeSettings:
        if request["settings"]:
            return node_settings.checked(request["settings"], request["cwd"])
        is_running = self.settings.done()
        last = self.settings.result() if is_running else node_settings.load_last(self._folder)
        return last if request["inherits"] or request["is_reconnect"] else node_settings.kept(last)

    def _why_replace(self, request: OpenRequest, wanted: NodeSettings) -> str:
        """Empty if this node can serve the opener. Raises ConfigurationError for a conflict."""
        running, openers = self.settings.result(), self._openers()
        holders = sorted({each.pid for each in openers if each.has_settings})
        if wanted != running and not holders:
            return "it has other settings"
        if request["is_reconnect"]:
            return ""
        if wanted != running and request["settings"]:
            raise ConfigurationError(
                f"{self._folder.parent} is open with other settings in process"
                f" {', '.join(map(str, holders[:_PIDS_SHOWN]))}:"
                f" {node_settings.differences(running, wanted)}. Pass the same settings or none;"
                " to change them, first stop the processes that passed the former ones"
            )
        theirs, own = _release(request["version"]), _release(__version__)
        if theirs > own or (theirs != own and not openers):
            return f"it has Flo {request['version']}"
        if theirs == own and request.get("fingerprint") not in self._fingerprints:
            if not openers:
                return "it has another installation of Flo"
            if current_fingerprint() != own_fingerprint():
                return "the node's installation has changed"
        return "" if os.path.exists(__file__) else "the node's installation was deleted"

    def _tick(self) -> None:
        now = time.monotonic()
        if now >= self._exit_at or self._is_deleted():
            # Not a clean stop, which could write into a new directory at the same path.
            os._exit(1)
        if self._openers():
            self._idle_since = inf
        elif self.settings.done() or not self._connections:
            self._idle_since = min(self._idle_since, now)
        # The openers of another service are not stopping, and would hold up this one's restart.
        is_awaiting = now < self._stop_at and any(each.is_same_service for each in self._openers())
        if self._stop_at < inf and not is_awaiting:
            self._stop("the node has received SIGTERM")
        elif now >= self._idle_since + self._linger_s:
            self._stop("no process has the directory open")

    def _is_deleted(self) -> bool:
        try:
            found = (self._folder / protocol.OPENERS_SOCKET).stat()
        except OSError as error:
            return isinstance(error, FileNotFoundError | NotADirectoryError)
        return not os.path.samestat(found, self._socket_file)

    def _stop(self, reason: str) -> None:
        if self._exit_at == inf:
            logger.info("%s", reason)
            if self._report["state"] == "starting":  # The signal then ends the process at once.
                self.remove_sockets()
            self._note_stop()
            os.kill(os.getpid(), signal.SIGINT)

    def _note_stop(self) -> None:
        self._report = NodeReport(state="stopping")
        self._exit_at = min(self._exit_at, time.monotonic() + STOP_TIMEOUT_S)

    def _announce_recovery(self, state: protocol.NodeState) -> None:
        report = NodeReport(state=state, waits_at_close=not self._linger_s)
        if self._recovery is not None:
            wait_s = node_settings.recovery_wait_s(self.settings.result())
            report["recovery"] = self._recovery.problem
            report["recovery_wait_s"] = wait_s if self._recovery.is_advancing else 0.0
        self._announce(report)

    def _announce(self, report: NodeReport) -> None:
        self._report = report
        for each in self._openers():
            each.send(report)

    def _openers(self) -> list[_OpenerConnection]:
        return [each for each in self._connections if each.pid]

    def _rotate_log(self) -> None:
        """By copying, since the engine has the file open too."""
        log = self._folder / protocol.LOG_FILE
        with suppress(OSError):
            if log.stat().st_size > LOG_BYTES_MAX:
                try:
                    shutil.copyfile(log, f"{log}.1")
                finally:
                    os.truncate(log, 0)


def _release(version: str) -> list[int]:
    return [int(each) for each in re.findall(r"[0-9]+", version)[:3]]
