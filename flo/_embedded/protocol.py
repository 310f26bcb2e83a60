"""The files in a directory's folder `embedded`, and the messages between an opener and its node.

Releases meet here during an upgrade: add fields, but change none. DESIGN.md has the exchange.
"""

import json
import socket
from enum import Enum, auto
from pathlib import Path
from typing import Any, Literal, NotRequired, TypedDict

FOLDER = "embedded"
OPENERS_SOCKET = "openers.sock"
CLIENTS_SOCKET = "clients.sock"
START_LOCK = "start.lock"
SETTINGS_FILE = "settings.json"
LOG_FILE = "node.log"
PID_FILE = "node.pid"

FOUNDING_FILE = "founding.json"
"""In the directory itself, once it belongs to a cluster."""

MESSAGE_BYTES_MAX = 64 << 10
QUIESCE_S = 5.0
"""How long the last `close` of a lone node waits for the files that are being written."""


class OpenerKind(Enum):
    PROGRAM = auto()
    """`FloClient.open`, which states the settings."""
    ENVIRONMENT = auto()
    """`FloClient.from_env`, which uses those of the last start."""
    COMMAND = auto()
    """The same, but it bootstraps no cluster: the program may be about to join one."""


class OpenRequest(TypedDict):
    version: str
    fingerprint: NotRequired[int]
    """Of its installation."""
    pid: int
    cgroup: str
    cwd: str
    """Relative paths in the settings begin here."""
    settings: dict[str, Any]
    inherits: bool
    """Without settings, whether it asks for all those of the last start, including ports."""
    is_reconnect: bool


NodeState = Literal["starting", "ready", "stopping", "refused", "failed"]


class NodeReport(TypedDict):
    state: NodeState
    error: NotRequired[str]
    waits_at_close: NotRequired[bool]
    """The connection of the last opener ends only with the node."""
    recovery: NotRequired[str]
    """With `starting` or `ready`: why the member does not have its data yet."""
    recovery_wait_s: NotRequired[float]
    """How long after its beginning an `open` waits for a report without `recovery`."""


def own_cgroup() -> str:
    """It tells the processes of one service from those of another. Empty without cgroups."""
    try:
        return Path("/proc/self/cgroup").read_text(errors="replace")
    except OSError:
        return ""


def encode(message: OpenRequest | NodeReport) -> bytes:
    return json.dumps(message).encode() + b"\n"


class MessageReader:
    """Reads JSON objects, one on each line."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._buffer = b""

    def read(self) -> Any:  # noqa: ANN401
        """The next message; None at the end. Raises TimeoutError or BlockingIOError as the socket
        does, and ValueError."""
        while b"\n" not in self._buffer:
            if len(self._buffer) > MESSAGE_BYTES_MAX:
                raise ValueError(f"a message has more than {MESSAGE_BYTES_MAX} bytes")
            try:
                received = self._connection.recv(MESSAGE_BYTES_MAX)
            except ConnectionError:
                return None
            if not received:
                return None
            self._buffer += received
        line, _, self._buffer = self._buffer.partition(b"\n")
        return json.loads(line)
