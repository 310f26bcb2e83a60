"""Web servers that open a directory, and the processes that they leave behind. Needs Linux."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from tests.support.processes import child_environment
from tests.support.waiting import TIMEOUT_S, until_sync

HOST = "127.0.0.1"


class Program:
    """Runs `python -m` with `arguments`, in a session of its own."""

    def __init__(self, *arguments, cwd, log, **variables):
        with log.open("ab") as output:
            self._log, self._log_start = log, output.tell()
            self._process = subprocess.Popen(
                [sys.executable, "-m", *map(str, arguments)],
                cwd=cwd,
                env=child_environment(**variables),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        self.pid = self._process.pid

    def output(self):
        return self._log.read_bytes()[self._log_start :].decode(errors="replace")

    def check_running(self):
        assert self._process.poll() is None, f"it has ended: {self.output()[-4000:]}"

    def until(self, condition, what=None):
        """Like `until_sync`, but fails at once if the program ends."""
        return until_sync(lambda: self.check_running() or condition(), what, pause_s=0.05)

    def stop(self):
        """Returns the exit code after a SIGTERM."""
        self._process.terminate()
        return self._process.wait(TIMEOUT_S)

    def kill(self):
        """Also its children, but not a node, which has another session."""
        if self._process.returncode is None:
            kill_session(self.pid)
            self._process.wait()


def request(port, method, path, body=None):
    """The status and the body of the response; (0, b"") without one."""
    connection = HTTPConnection(HOST, port, timeout=TIMEOUT_S)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read()
    except (OSError, HTTPException):
        return 0, b""
    finally:
        connection.close()


def node_pid(directory):
    """None unless the directory's node runs."""
    with suppress(OSError, ValueError):
        pid = int((directory / "embedded" / "node.pid").read_text())
        if os.fsencode(directory.resolve()) in Path(f"/proc/{pid}/cmdline").read_bytes():
            return pid
    return None


def kill_node(directory):
    """With its engine. A process that has the directory open starts another one."""
    with suppress(ProcessLookupError):
        if pid := node_pid(directory):
            kill_session(os.getsid(pid))


def kill_session(session):
    def kill_members():
        members = [pid for pid, fields in _processes() if int(fields[3]) == session]
        for pid in members:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return members

    until_sync(lambda: not kill_members())


def child_pids(parent):
    return {pid for pid, fields in _processes() if int(fields[1]) == parent}


def freeze(pid):
    os.kill(pid, signal.SIGSTOP)
    until_sync(lambda: _fields_of(pid)[0] == "T")


def remote_ports(pid):
    """Those of the TCP connections that a frozen process has."""
    files = {os.readlink(each) for each in Path(f"/proc/{pid}/fd").iterdir()}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return {int(row[2].split(":")[1], 16) for row in rows if f"socket:[{row[9]}]" in files} - {0}


def _processes():
    """Without zombies."""
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError):
            if (fields := _fields_of(name))[0] != "Z":
                yield int(name), fields


def _fields_of(pid):
    """The state, the parent, the process group, the session, and more."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
