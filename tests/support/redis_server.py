"""A real Redis, to compare with and to import from."""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.prerequisites import require_program
from tests.support.processes import child_environment

START_SECONDS_MAX = 60
ATTEMPTS_MAX = 5


@contextmanager
def redis_server(*options: str) -> Iterator[int]:
    """Run an empty Redis on the loopback interface, and yield its port.

    `options` are those of `redis-server`, as `"--requirepass", "secret"`. Without the program the
    test is skipped, except in CI.
    """
    program = require_program("redis-server")
    environment = child_environment(LC_ALL="C")  # SORT ALPHA follows the locale.
    # Redis cannot choose a port itself, and another process may take a free one first.
    for _ in range(ATTEMPTS_MAX):
        port = _free_port()
        command = [program, "--bind", "127.0.0.1", "--port", str(port), "--save", "", *options]
        with TemporaryDirectory() as directory:
            log = Path(directory, "log")
            with log.open("wb") as output:
                process = subprocess.Popen(
                    command, cwd=directory, env=environment, stdout=output, stderr=output
                )
            try:
                if _becomes_ready(process, log):
                    yield port
                    return
            finally:
                process.kill()
                process.wait()
            printed = log.read_text()
        if "Address already in use" not in printed:
            break
    raise RuntimeError(f"redis-server did not start:\n{printed}")


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _becomes_ready(process: subprocess.Popen[bytes], log: Path) -> bool:
    deadline = time.monotonic() + START_SECONDS_MAX
    while process.poll() is None and time.monotonic() < deadline:
        if "Ready to accept connections" in log.read_text():
            return True
        time.sleep(0.01)
    return False
