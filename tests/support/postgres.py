"""A PostgreSQL server on a free port, in a temporary directory."""

import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psycopg

from cluster.testing import HOST, HeldPorts
from tests.support.prerequisites import require
from tests.support.waiting import TIMEOUT_S, until_sync


class Postgres:
    """Its user and its database are `postgres`."""

    def __init__(self, programs, directory, port, account):
        self._programs, self._directory, self._port = programs, directory, port
        self._account = account
        self._process = None
        self.variables = {
            "PGHOST": HOST,
            "PGPORT": str(port),
            "PGUSER": "postgres",
            "PGDATABASE": "postgres",
        }

    def create(self):
        arguments = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"]
        assert self._spawn("initdb", *arguments).wait() == 0

    def start(self):
        arguments = ["-h", HOST, "-p", str(self._port), "-k", "", "-F", "-c", "shared_buffers=16MB"]
        self._process = self._spawn("postgres", *arguments)
        until_sync(self._answers, pause_s=0.05)

    def stop(self):
        """Ends all sessions, as `pg_ctl stop` does."""
        if self._process is not None:
            self._process.send_signal(signal.SIGINT)
            self._process.wait(TIMEOUT_S)

    def connect(self):
        return psycopg.connect(
            host=HOST, port=self._port, user="postgres", dbname="postgres", autocommit=True
        )

    def _answers(self):
        assert self._process.poll() is None, "PostgreSQL has ended"
        with suppress(psycopg.OperationalError), self.connect():
            return True
        return False

    def _spawn(self, program, *arguments):
        command = [self._programs / program, "-D", self._directory, *arguments]
        return subprocess.Popen(command, cwd=self._directory, **self._account)


@contextmanager
def postgres():
    # Debian keeps the server's programs off the PATH.
    found = [*sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb")), shutil.which("initdb")]
    initdb = next(filter(None, found), None)
    require(initdb, "PostgreSQL")
    with ExitStack() as stack:
        # Not below pytest's directory, which only its owner can enter.
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="flo-pg-", dir="/tmp"))
        account = {}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            shutil.chown(directory, "nobody")
            account = {"user": "nobody", "group": 65534, "extra_groups": []}
        ports = HeldPorts(1)
        stack.callback(ports.close)
        server = Postgres(Path(initdb).resolve().parent, directory, ports.numbers[0], account)
        stack.callback(server.stop)
        server.create()
        server.start()
        yield server
