"""Runs the engine as a child process; `main.py` is the other side.

They share a socket, the child's stdin. The node writes each duty as a line of JSON, and the child a
byte for each heartbeat. The end of the node's lines tells the child to stop. An empty line carries
the listening socket of Ironflow's API.
"""

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from typing import TYPE_CHECKING

from cluster.log_lines import is_json

if TYPE_CHECKING:
    from cluster.engine.duties import Duty
    from cluster.engine.site import Site

MODULE = "cluster.engine.main"
STOP_S = 3.0
"""How long a child may take to stop before it is killed."""
_LOOK_S = 0.01
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}


class ChildEngine:
    """Implements `Running`."""

    def __init__(self, site: "Site") -> None:
        self._site = site
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._ending: str | None = None
        self._duty: Duty | None = None
        self._unsent = b""
        self._has_begun = False
        self._needs_listener = self._has_listener = False
        self._thread = threading.Thread(
            target=self._keep, args=(_command(site),), name="flo-engine", daemon=True
        )
        try:
            self._thread.start()
        except RuntimeError as error:
            self._ending = f"could not be started: {error}"

    def assign(self, duty: "Duty") -> None:
        self._duty, self._needs_listener = duty, duty.serves_api
        self._send()

    def was_heard(self) -> bool:
        self._send()
        with suppress(OSError):
            if self._socket is not None and self._socket.recv(4096):
                self._has_begun = True
                self._send()
                return True
        return False

    def ending(self) -> str | None:
        if self._ending is not None and self._socket is not None:
            self._socket.close()
        return self._ending

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()

    async def stop(self) -> None:
        loop = asyncio.get_running_loop()
        self.was_heard()
        # Before its first heartbeat it has taken no run.
        kill_at = loop.time() + (STOP_S if self._has_begun else 0)
        while self.ending() is None or self._thread.is_alive():
            if loop.time() >= kill_at:
                self.kill()
            elif self._socket is not None:
                with suppress(OSError):
                    self._socket.shutdown(socket.SHUT_WR)
            await asyncio.sleep(_LOOK_S)

    def _send(self) -> None:
        """A child that does not read gets only the latest duty afterwards."""
        if not self._unsent and self._duty is not None:
            self._unsent, self._duty = json.dumps(self._duty[:2]).encode() + b"\n", None
        if self._unsent and self._socket is not None:
            with suppress(OSError):
                self._unsent = self._unsent[self._socket.send(self._unsent) :]
        # Not before its first heartbeat: until then it could outlive the node, and keep the port.
        if self._needs_listener and self._has_begun and not (self._has_listener or self._unsent):
            self._lend(self._site.api.listener)

    def _lend(self, listener: socket.socket | None) -> None:
        if listener is not None and self._socket is not None:
            with suppress(OSError):
                socket.send_fds(self._socket, [b"\n"], [listener.fileno()])
                self._has_listener = True

    def _keep(self, command: list[str]) -> None:
        """In a thread, as a start takes a while. The thread lives as long as the child, since the
        kernel kills the child when the thread that started it ends."""
        # The child inherits this, so a signal to the whole group cannot hit it before it is ready.
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        try:
            ours, theirs = socket.socketpair()
            with theirs:
                ours.setblocking(False)
                self._socket = ours
                self._process = subprocess.Popen(
                    command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL
                )
        except OSError as error:
            self._ending = f"could not be started: {error}"
        else:
            self._ending = _ending(self._process.wait())


def _command(site: "Site") -> list[str]:
    host = site.config.listen.host
    host = _LOOPBACK.get(host, host)
    settings = {
        "endpoint": f"[{host}]:{site.client_port}" if ":" in host else f"{host}:{site.client_port}",
        "worker": site.worker,
        "parent": os.getpid(),
        "as_json": is_json(),
        "origins": site.config.http.origins,
        "hosts": site.config.host_names,
    }
    # With the node's own path, it imports the same packages, wherever they came from.
    program = f"import sys; sys.path[:] = sys.argv[2:]; import {MODULE} as m; m.main(sys.argv[1])"
    return [sys.executable, "-P", "-c", program, json.dumps(settings), *map(str, sys.path)]


def _ending(code: int) -> str:
    if code >= 0:
        return f"ended with exit code {code}"
    with suppress(ValueError):
        return f"was killed by {signal.Signals(-code).name}"
    return f"was killed by signal {-code}"
