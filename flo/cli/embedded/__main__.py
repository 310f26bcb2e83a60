"""The process of a directory's node. Its arguments are the directory and a listening socket."""

import atexit
import logging
import os
import signal
import socket
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NoReturn

from flo._embedded.protocol import FOLDER
from flo._lazy import import_without
from flo._util.directory_lock import LOCK_FILE, DirectoryLock, process_locks
from flo._util.shutdown import StopSignals
from flo.cli.common.output import need_server
from flo.cli.config.errors import ConfigurationError
from flo.cli.embedded.openers import OpenerServer
from flo.cli.embedded.settings import node_config


def main() -> NoReturn:
    if os.fork():
        os._exit(0)
    # The opener's signal mask and ignored signals are inherited.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.chdir("/")
    sys.exit(_run(Path(sys.argv[1]), socket.socket(fileno=int(sys.argv[2]))))


def _run(directory: Path, listener: socket.socket) -> int:
    with StopSignals() as signals, ExitStack() as stack:
        server = OpenerServer(listener, directory / FOLDER)
        stack.callback(server.remove_sockets)
        # Before the first response, at which the opener releases `start.lock`.
        with suppress(OSError):  # The start reports it.
            process_locks[directory] = DirectoryLock(directory / LOCK_FILE).hold()
            atexit.register(process_locks[directory].close)
        # A service manager sends it to all processes, and the openers may have requests to finish.
        signal.signal(signal.SIGTERM, lambda *_: server.stop_after_openers())
        threading.Thread(target=server.run, name="flo openers", daemon=True).start()
        settings = server.settings.result()
        need_server()
        import_without("pysyncobj", "cryptography")  # It is for a transport that Flo replaces.
        from cluster.process import run
        from cluster.util.log_lines import log_to_stderr

        level = logging.getLevelNamesMapping()[str(settings.get("node.log_level", "info")).upper()]
        log_to_stderr(level=level, as_json=settings.get("node.log_format") == "json")
        try:
            config = node_config(directory, settings)
        except ConfigurationError as error:
            server.refuse_all(error.message)
            return 1
        # Not the exit code of `flo node`: as process 1, gunicorn gets it, and halts at a 3.
        return min(1, run(config, signals=signals, notify=server.notify, embedding=server))
