"""Connects a client to the node of a directory."""

import asyncio
import json
import os
import socket
import weakref
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Lock
from typing import Any

from flo._embedded.opener import Opener
from flo._embedded.protocol import CLIENTS_SOCKET, FOLDER, MESSAGE_BYTES_MAX, OpenerKind
from flo._rpc.connection import connect_socket
from flo._rpc.endpoints import Endpoint
from flo._rpc.pool import CONNECT_TIMEOUT_S
from flo._rpc.transport import Channel, LostCallback
from flo._util.greenlets import holding
from flo._util.unix_sockets import connect_private
from flo.exceptions import ValidationError

_POLL_S = 0.02
_SETTINGS_BYTES_MAX = MESSAGE_BYTES_MAX // 2


class DirectoryConnector:
    """Implements `Connector`, while it holds the directory open. Raises ValidationError."""

    def __init__(self, directory: object, settings: Mapping[str, object], kind: OpenerKind) -> None:
        self._directory = _resolved(directory)
        self.endpoint = Endpoint(str(self._directory), 0)
        self._settings = _as_json(settings)
        self._kind = kind
        self._cwd = _working_directory()
        self._opener: Opener | None = None
        self._locks: dict[int, Lock] = {}
        """By process: after a fork, no thread would release the parent's."""

    def open(self) -> Opener:
        """Begins to open the directory, unless this process has it open."""
        with holding(self._locks.setdefault(os.getpid(), Lock())):
            opener = self._opener
            if opener is None or opener.pid != os.getpid() or opener.has_failed:
                self.close()
                opener = Opener(self._directory, self._settings, self._cwd, self._kind)
                self._opener, self._finalizer = opener, weakref.finalize(self, opener.close)
                # At an exit the kernel closes the connection, unless a forked child still has it.
                self._finalizer.atexit = False
            return opener

    @asynccontextmanager
    async def opening(self) -> AsyncIterator[None]:
        """Opens the directory for a block that connects; a failure leaves it as it was. Raises
        FloError."""
        former, opener = self._opener, self.open()
        try:
            await asyncio.wrap_future(opener.opened)
            yield
        except BaseException:
            if opener is not former:
                self.close()
            raise

    def close(self) -> Opener | None:
        """Returns the opener that it has closed."""
        opener, self._opener = self._opener, None
        if opener is not None:
            self._finalizer()
        return opener

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        # It waits for a restart itself, as the pool's pauses would soon be longer than that.
        clock = asyncio.get_running_loop().time
        until = clock() + 0.75 * CONNECT_TIMEOUT_S
        while clock() < until:
            with suppress(FileNotFoundError, ConnectionRefusedError, BlockingIOError):
                connection = await connect_socket(await _dial(self._directory), endpoint, on_lost)
                connection.dial = partial(_dial, self._directory)
                return connection
            await asyncio.sleep(_POLL_S)
        raise OSError("it is closed" if self._opener is None else self._opener.problem)


async def _dial(directory: Path) -> socket.socket:
    return connect_private(directory / FOLDER / CLIENTS_SOCKET)


def _resolved(directory: object) -> Path:
    path = os.fspath(directory) if isinstance(directory, os.PathLike) else directory
    if not isinstance(path, str) or not path or "\0" in path:
        raise ValidationError(f"invalid directory {directory!r}: expected a path, such as 'data'")
    return Path(os.path.realpath(os.path.expanduser(path)))


def _working_directory() -> str:
    try:
        return os.getcwd()
    except FileNotFoundError:  # A deploy has deleted it.
        return "/"


def _as_json(settings: Mapping[str, object]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in settings.items():
        try:
            found[name] = json.loads(json.dumps(value, default=os.fspath))
        except (TypeError, ValueError):
            raise ValidationError(
                f"the setting {name} has the type {type(value).__name__}: pass text, a number, a"
                " path, or a list or dict of them"
            ) from None
    if len(json.dumps(found)) > _SETTINGS_BYTES_MAX:
        raise ValidationError(f"the settings are too long: at most {_SETTINGS_BYTES_MAX} bytes")
    return found
