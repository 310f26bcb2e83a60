"""Runs the engine as a child process; `cluster/engine/main.py` is the child's side.

Node and child share a socket, the child's stdin, for the messages of `ipc.py`. The node sends each
partition assignment and, once the API is called, the keys and the listening socket. The child sends
heartbeats, the messages of `ApiKeyReplica` (`key_replica.py`), and the sockets of its client. The
end of the node's messages tells the child to stop.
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

from cluster.engine.host.ipc import IpcMessage, IpcReceiver, Outbox
from cluster.engine.host.key_replica import ApiKeySender, answer_order
from cluster.protocols.client_connection import ClientConnection
from cluster.util.log_lines import is_json, log_level
from flo._util.processes import describe_exit
from flo._util.server_check import server_path

if TYPE_CHECKING:
    from cluster.engine.host.assignments import PartitionAssignment
    from cluster.engine.host.node_info import NodeInfo

MODULE = "cluster.engine.main"
STOP_S = 3.0
"""How long a child may take to stop before it is killed."""
_LOOK_S = 0.01


class SubprocessEngine:
    """An engine that runs in a child process. Implements `RunningEngine`."""

    def __init__(self, site: "NodeInfo") -> None:
        self._site = site
        self._loop = asyncio.get_running_loop()
        self._line: _ChildSocket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._ending: str | None = None
        self._thread: threading.Thread | None = None
        try:
            ours, theirs = socket.socketpair()
        except OSError as error:
            self._ending = f"could not be started: {error}"
            return
        self._line = _ChildSocket(site, ours)
        self._thread = threading.Thread(
            target=self._keep, args=(_command(site), theirs), name="flo-engine", daemon=True
        )
        try:
            self._thread.start()
        except RuntimeError as refused:
            theirs.close()
            self._ending = f"could not be started: {refused}"

    def assign(self, assignment: "PartitionAssignment") -> None:
        if self._line is not None:
            self._line.assign(assignment)

    def was_heard(self) -> bool:
        return self._line is not None and self._line.was_heard()

    def ending(self) -> str | None:
        ending = self._ending
        if ending is not None and self._line is not None:
            self._line.close()
            self._line = None
        return ending

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()

    async def stop(self) -> None:
        # Before its first heartbeat the child has taken no run.
        has_begun = self._line is not None and self._line.has_begun
        kill_at = self._loop.time() + (STOP_S if has_begun else 0)
        if self._line is not None:
            self._line.finish()
        while self.ending() is None or (self._thread is not None and self._thread.is_alive()):
            if self._loop.time() >= kill_at:
                self.kill()
            await asyncio.sleep(_LOOK_S)

    def _keep(self, command: list[str], theirs: socket.socket) -> None:
        """Starts the child and waits for its exit. Runs in a thread, as a start takes a while. The
        thread lives as long as the child, since the kernel kills the child when the thread that
        started it ends."""
        # The child inherits this, so a signal to the whole group cannot hit it before it is ready.
        signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        try:
            with theirs:
                self._process = subprocess.Popen(
                    command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL
                )
        except OSError as error:
            self._ending = f"could not be started: {error}"
        else:
            self._ending = describe_exit(self._process.wait())


class _ChildSocket:
    """The node's end of the socket to the engine's process."""

    def __init__(self, site: "NodeInfo", ours: socket.socket) -> None:
        ours.setblocking(False)
        self._site = site
        self._socket = ours
        self._loop = asyncio.get_running_loop()
        self._inbox, self._outbox = IpcReceiver(ours), Outbox(ours)
        self._keys = ApiKeySender(site.access, self._outbox)
        self._assignment: PartitionAssignment | None = None
        self._opening: set[asyncio.Task[None]] = set()
        self._was_heard = self.has_begun = False
        self._needs_listener = self._has_listener = False
        self._loop.add_reader(ours.fileno(), self._read)

    def assign(self, assignment: "PartitionAssignment") -> None:
        self._assignment, self._needs_listener = assignment, assignment.serves_api
        self._send()

    def was_heard(self) -> bool:
        self._send()
        was_heard, self._was_heard = self._was_heard, False
        return was_heard

    def finish(self) -> None:
        """Tells the child to stop, by closing the sending direction. The child may still open
        connections."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Reads the remaining messages and closes the socket, after the child has exited."""
        while self._read():  # It may have left records for the audit.
            pass
        self._loop.remove_reader(self._socket.fileno())
        self._keys.close()
        self._outbox.drop()
        self._socket.close()

    def _read(self) -> bool:
        received = self._inbox.read()
        if received is None:
            self._loop.remove_reader(self._socket.fileno())
        for each in received or ():
            if isinstance(each, socket.socket):
                task = self._loop.create_task(self._serve(each), name="flo engine connection")
                self._opening.add(task)
                task.add_done_callback(self._opening.discard)
            else:
                self._was_heard = self.has_begun = True
                self._keys.receive(each)
                if "order" in each:
                    answer_order(self._site.router, each, self._answer)
        return bool(received)

    def _answer(self, message: IpcMessage) -> None:
        if self._socket.fileno() >= 0:  # The child may have ended meanwhile.
            self._outbox.put(message)

    async def _serve(self, given: socket.socket) -> None:
        gateway = self._site.gateway
        own = self._site.access.gate.own_caller("flo")
        try:
            await self._loop.connect_accepted_socket(
                lambda: ClientConnection(gateway, caller=own), given
            )
        except OSError:
            given.close()

    def _send(self) -> None:
        """Sends the pending assignment, the API keys and the listening socket. A child that does
        not read gets only the latest partition assignment afterwards."""
        if self._assignment is not None and self._outbox.is_empty:
            bound_s = self._assignment.outage_bound_s
            self._outbox.put({"duty": self._assignment[:3], "outage_bound_s": bound_s})
            self._assignment = None
        # Not before its first heartbeat: until then it could outlive the node, and keep the port.
        if not (self._needs_listener and self.has_begun):
            return
        self._keys.send()
        listener = self._site.api.listener
        if self._keys.has_sent and not self._has_listener and listener is not None:
            with suppress(OSError):
                self._outbox.give(listener.dup())
                self._has_listener = True


def _command(site: "NodeInfo") -> list[str]:
    tls = site.config.tls
    files = () if tls is None else (tls.certificate, tls.key, tls.client_ca)
    settings = {
        "tls": [str(each) for each in files if each is not None],
        "worker": site.worker,
        "folder": str(site.folder),
        "memory_bytes": site.config.limits.memory_bytes_max * site.config.member_count,
        "parent": os.getpid(),
        "as_json": is_json(),
        "log_level": log_level(),
        "member": None if site.config.public_listen is None else site.config.member,
        "origins": site.config.http.origins,
        "hosts": site.config.host_names,
    }
    # With the node's own path, the child imports the same packages, wherever they came from.
    program = f"import sys; sys.path[:] = sys.argv[2:]; import {MODULE} as m; m.main(sys.argv[1])"
    return [sys.executable, "-P", "-c", program, json.dumps(settings), *server_path()]
