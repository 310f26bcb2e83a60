"""Instances of examples/embedded_site, and a ledger of the requests that they get."""

import json
import os
import signal
import socket
from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from itertools import count, cycle
from pathlib import Path
from secrets import token_hex
from threading import Event, Lock, Thread

from flo import StreamReadOptions
from flo.sync import FloClient
from tests.support import web_servers
from tests.support.waiting import TIMEOUT_S, until_sync
from tests.support.web_servers import HOST, Program, child_pids, node_pid

EXAMPLE = Path(__file__).parents[2] / "examples" / "embedded_site"
WORKERS = 4
NOTES, MAILS = "/notes", "/mails"

_ACKNOWLEDGED = {NOTES: 201, MAILS: 202}
_CALLERS_PER_INSTANCE = 2
_CALLER_PAUSE_S = 0.1
"""Bounds the load."""
_GUNICORN_CONFIG = """
from pathlib import Path

control_socket_disable = True
# A held request lasts as long as a reload, which is slow on a busy machine.
timeout = graceful_timeout = 120

def post_worker_init(worker):
    Path(__file__).with_name(f"booted-{worker.pid}").touch()
"""


class Instance:
    """gunicorn, `flo worker`, and the node that they share."""

    def __init__(self, folder, number, port, cluster, *, preload):
        self.number, self.port, self.directory = number, port, folder / "data"
        self.web = self.jobs = None
        self._folder = folder
        self._options = ["--preload"] * preload
        self._variables = {
            "DJANGO_SETTINGS_MODULE": "mysite.settings",
            "SITE_DATA": str(self.directory),
            "SITE_ID": str(number),
            "SITE_CLUSTER": cluster,
        }
        folder.mkdir()
        (folder / "gunicorn.conf.py").write_text(_GUNICORN_CONFIG)

    def start_web(self):
        self.web = self._run(
            *("gunicorn", "mysite.wsgi", "--workers", WORKERS, "--bind", f"{HOST}:{self.port}"),
            *("--config", self._folder / "gunicorn.conf.py", *self._options),
        )

    def start_jobs(self):
        self.jobs = self._run("flo", "worker", "mysite.tasks:app", "--embedded", self.directory)

    def workers(self, *, without=frozenset()):
        """Waits until there are four, which serve, and returns their pids."""

        def booted():
            pids = child_pids(self.web.pid)
            ready = {pid for pid in pids - without if (self._folder / f"booted-{pid}").exists()}
            return ready if len(ready) == WORKERS else None

        return self.web.until(booted, f"instance {self.number} has {WORKERS} workers")

    def until_gone(self, workers):
        self.web.until(lambda: not workers & child_pids(self.web.pid))

    def kill(self):
        for program in filter(None, (self.web, self.jobs)):
            program.kill()
        web_servers.kill_node(self.directory)

    def client(self):
        assert node_pid(self.directory), f"instance {self.number} has no node"
        return FloClient.open(self.directory, timeout_ms=TIMEOUT_S * 1000)

    def _run(self, module, *arguments):
        log = self._folder / f"{module}.log"
        return Program(module, *arguments, cwd=EXAMPLE, log=log, **self._variables)


def settled_terms(instances):
    """Waits until every partition has its preferred leader, and returns all replicas' terms."""
    terms = {}
    for instance in instances:
        with instance.client() as client:
            rows = until_sync(lambda: _settled_rows(client), pause_s=0.1)
        terms |= {(instance.number, row["partition"]): row["term"] for row in rows}
    return terms


def _settled_rows(client):
    rows = client.cluster_status()["partitions"]
    is_settled = all(row["takes_part"] and row["leader"] == row["replicas"][0] for row in rows)
    return rows if is_settled else None


@dataclass(eq=False)
class Entry:
    """One request, which is never repeated."""

    instance: Instance
    path: str
    text: str
    connection: socket.socket
    local_port: int
    outcome: object = None
    """The status, or the error; None while it is in flight."""
    is_excused: bool = False
    """It was in flight at a process that the test has killed."""

    @property
    def is_acknowledged(self):
        return self.outcome == _ACKNOWLEDGED[self.path]

    def send_head(self, *headers):
        self.connection.connect((HOST, self.instance.port))
        lines = [f"POST {self.path} HTTP/1.1", f"Host: {HOST}", f"Content-Length: {len(self.text)}"]
        self.connection.sendall("\r\n".join([*lines, *headers, "", ""]).encode())

    def finish(self):
        try:
            self.connection.sendall(self.text.encode())
            with HTTPResponse(self.connection) as response:
                response.begin()
                response.read()
            self.outcome = response.status
        except (OSError, HTTPException) as error:
            self.outcome = error
        self.connection.close()


class Ledger:
    """Sends notes and mails to all instances, and compares the responses with what is stored."""

    def __init__(self, instances):
        self._instances = instances
        self._served = set(instances)
        self._entries = []
        self._prefix, self._numbers = token_hex(4), count()
        self._interrupted_job_processes = set()
        self._lock, self._stopped = Lock(), Event()

    @contextmanager
    def load(self):
        callers = [
            Thread(target=self._call, args=(instance,))
            for instance in self._instances * _CALLERS_PER_INSTANCE
        ]
        for caller in callers:
            caller.start()
        try:
            self.progress()
            yield self
            self.progress()
        finally:
            self._stopped.set()
            for caller in callers:
                caller.join()
            for entry in self._entries:
                entry.connection.close()

    def progress(self):
        """Waits until each instance in service has acknowledged a further note and mail."""
        first = len(self._entries)
        wanted = {(instance, path) for instance in self._served for path in _ACKNOWLEDGED}

        def has_progressed():
            assert not self._failures()
            new = self._entries[first:]
            return wanted <= {(each.instance, each.path) for each in new if each.is_acknowledged}

        until_sync(has_progressed, "all instances acknowledge requests", pause_s=0.05)

    def hold(self, instance):
        """Returns a request that occupies a worker until its `finish`."""
        entry = self._new_entry(instance, NOTES)
        entry.send_head("Expect: 100-continue")
        with entry.connection.makefile("rb", buffering=0) as response:
            assert response.readline().startswith(b"HTTP/1.1 100")
            assert response.readline() == b"\r\n"
        return entry

    def kill_web_worker(self, instance, pid):
        """Excuses only the requests whose connections this worker has accepted."""
        web_servers.freeze(pid)
        with self._lock:
            ports = web_servers.remote_ports(pid)
            for entry in self._in_flight(instance):
                entry.is_excused |= entry.local_port in ports
        os.kill(pid, signal.SIGKILL)

    def kill_job_process(self, instance):
        """Returns when `flo worker` has replaced it."""
        # It would exit if its first process died before importing the app.
        instance.jobs.until(lambda: " serves send_mail" in instance.jobs.output())
        pids = instance.jobs.until(lambda: child_pids(instance.jobs.pid))
        self._interrupted_job_processes |= pids
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        instance.jobs.until(lambda: child_pids(instance.jobs.pid) - pids)

    def kill_node(self, instance):
        """Excuses no request, and returns when another node runs. Until that one serves, the
        leases of the instance's jobs may expire."""
        self._interrupted_job_processes |= child_pids(instance.jobs.pid)
        killed = node_pid(instance.directory)
        os.kill(killed, signal.SIGKILL)
        instance.web.until(lambda: node_pid(instance.directory) not in (None, killed))

    def kill_instance(self, instance):
        """Excuses its requests in flight. Like a load balancer, it sends it no further ones."""
        self._interrupted_job_processes |= child_pids(instance.jobs.pid)
        with self._lock:
            self._served.remove(instance)
            for entry in self._in_flight(instance):
                entry.is_excused = True
        instance.kill()

    def serve(self, instance):
        with self._lock:
            self._served.add(instance)

    def check(self):
        """After the load. Returns the counts."""
        assert not self._failures()
        for instance in self._instances:
            with instance.client() as client:
                until_sync(lambda: _has_only_completed_runs(client), pause_s=0.2)
                notes, mails = self._stored(client, NOTES), self._stored(client, MAILS)
                # No job was started twice. Both sides include those of earlier ledgers.
                assert len(_runs(client)) == len({each["text"] for each in _records(client, MAILS)})
            assert [text for text, records in notes.items() if len(records) > 1] == []
            for records in mails.values():
                assert {each["pid"] for each in records[:-1]} <= self._interrupted_job_processes
        acknowledged = Counter(each.path for each in self._entries if each.is_acknowledged)
        return {
            "notes": acknowledged[NOTES],
            "jobs": acknowledged[MAILS],
            "excused failures": len(self._entries) - acknowledged.total(),
            "jobs repeated after a kill": sum(len(records) > 1 for records in mails.values()),
        }

    def _stored(self, client, path):
        """This ledger's records by their texts: all that were acknowledged, and only sent ones."""
        found = defaultdict(list)
        for record in _records(client, path):
            if record["text"].startswith(self._prefix):
                found[record["text"]].append(record)
        sent = [each for each in self._entries if each.path == path]
        assert {each.text for each in sent if each.is_acknowledged} - found.keys() == set()
        assert found.keys() - {each.text for each in sent} == set()
        return found

    def _failures(self):
        """An excused request may lose its connection, but may not get an error response."""
        return [
            (each.instance.number, each.path, each.text, each.outcome)
            for each in self._entries
            if each.outcome is not None and not each.is_acknowledged
            if isinstance(each.outcome, int) or not each.is_excused
        ]

    def _in_flight(self, instance):
        return [
            each for each in self._entries if each.instance is instance and each.outcome is None
        ]

    def _new_entry(self, instance, path):
        """None while the instance is out of service."""
        with self._lock:
            if instance not in self._served:
                return None
            connection = socket.socket()
            connection.settimeout(TIMEOUT_S)
            connection.bind((HOST, 0))
            text = f"{self._prefix}-{next(self._numbers)}"
            entry = Entry(instance, path, text, connection, connection.getsockname()[1])
            self._entries.append(entry)
            return entry

    def _call(self, instance):
        paths = cycle(_ACKNOWLEDGED)
        while not self._stopped.wait(_CALLER_PAUSE_S):
            if entry := self._new_entry(instance, next(paths)):
                try:
                    entry.send_head()
                except OSError as error:
                    entry.outcome = error
                else:
                    entry.finish()


def _records(client, path):
    options = StreamReadOptions()
    while records := client.stream.read(path.lstrip("/"), options).records:
        yield from (json.loads(each.payload) for each in records)
        options = StreamReadOptions(start=records[-1].id.next())


def _runs(client):
    return client.runs.list(limit=100_000)


def _has_only_completed_runs(client):
    return all(run.state == "completed" for run in _runs(client))
