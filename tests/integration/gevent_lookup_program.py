"""Connects under gevent while the lookup of the node's name hangs."""

import _socket
import _thread
import sys

answered = _thread.allocate_lock()
answered.acquire()


def hanging_lookup(*_):
    with answered:
        raise _socket.gaierror(_socket.EAI_AGAIN, "no answer")


_socket.getaddrinfo = hanging_lookup

from gevent import monkey  # noqa: E402

monkey.patch_all()

from flo.exceptions import ConnectionFailedError  # noqa: E402
from flo.sync import FloClient  # noqa: E402

try:
    FloClient("localhost:1", timeout_ms=200).connect()
except ConnectionFailedError:
    answered.release()
    sys.stdout.write("done\n")
