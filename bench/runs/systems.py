"""The compared systems: their servers, packages and tuning."""

import json
import os
import shutil
import signal
import sys
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench.harness.cluster_view import leader_of_database, wait_until_settled
from bench.harness.isolated_env import installed
from bench.harness.local_cluster import free_ports
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.installation import ROOT
from bench.peers.peer import version_of
from bench.peers.redis import RedisNode, start_with_replica
from bench.runs import celery_program, dbos_program, flo_program
from bench.runs.program import READY, ProgramArguments
from flo import __version__


class ServerSetup(NamedTuple):
    """Where servers keep their data, and the shape of Flo's cluster."""

    directory: Path | None
    nodes: int
    partitions: int
    settings: tuple[str, ...]


class BackendServers(NamedTuple):
    """The running servers of a system."""

    address: str
    about: str
    cpu_seconds: Callable[[], float]
    engine_cpu_seconds: Callable[[], float] = float


class ComparedSystem(NamedTuple):
    module: str
    """The program of its workers and its caller."""
    requirements: tuple[str, ...]
    serve: Callable[[ServerSetup], AbstractContextManager[BackendServers]]
    tuning: dict[str, tuple[object, object]]
    """For 1 outstanding, and for more. Without `workers`, the caller does the work."""
    variants: tuple[tuple[str, ...], tuple[str, ...]] = ((), ())
    """Changes of the tuning that may be faster on a machine, for 1 outstanding and for more."""
    workloads: tuple[str, ...] = ()
    """Those that it takes part in, if not all."""

    def tunings(self, outstanding: int) -> list[dict[str, str]]:
        """The usual tuning, then its variants."""
        usual = {name: str(values[outstanding > 1]) for name, values in self.tuning.items()}
        return [
            usual | dict(change.split("=") for change in variant.split())
            for variant in ("", *self.variants[outstanding > 1])
        ]

    def launch(self, processes: ServerProcesses, given: ProgramArguments) -> None:
        """Starts a worker or caller, and waits until it is ready. Installs packages if needed."""
        # Last, since an installed Flo has other versions of these packages beside it.
        paths = ":".join(map(str, (*map(installed, self.requirements), ROOT)))
        # -S leaves out the packages beside this interpreter.
        python = [sys.executable, "-S"] if self.requirements else [sys.executable]
        command = ("env", f"PYTHONPATH={paths}", *python, "-m", self.module, json.dumps(given))
        processes.start(given.name, *command)
        processes.wait_for_text(given.name, READY)


@contextmanager
def _flo(place: ServerSetup) -> Generator[BackendServers]:
    directory, nodes, partitions, settings = place
    with MeasuredCluster(nodes, partitions, directory, settings=settings) as cluster:
        uvloop.run(wait_until_settled(cluster))
        about = f"Flo {__version__}, nodes: {nodes}; a write is synced by a majority"
        yield BackendServers(
            cluster.endpoints, about, cluster.cpu_seconds, cluster.engine_cpu_seconds
        )


@contextmanager
def _redis(place: ServerSetup) -> Generator[BackendServers]:
    _require("redis-server", "Debian: apt-get install redis-server")
    with ServerProcesses("redis", place.directory) as servers:
        node = RedisNode(servers)
        about = f"Redis {node.version}, ONE node, appendfsync always"
        yield BackendServers(f"redis://127.0.0.1:{node.port}", about, node.cpu_seconds)


@contextmanager
def _flo_for_redis(place: ServerSetup) -> Generator[BackendServers]:
    directory, nodes, partitions, settings = place
    with MeasuredCluster(nodes, partitions, directory, settings=settings) as cluster:
        port = cluster.client_ports[uvloop.run(leader_of_database(cluster, 0))]
        about = f"Flo {__version__}, nodes: {nodes}, as Redis; a write is synced by a majority"
        yield BackendServers(f"redis://127.0.0.1:{port}", about, cluster.cpu_seconds)


@contextmanager
def _redis_with_replica(place: ServerSetup) -> Generator[BackendServers]:
    _require("redis-server", "Debian: apt-get install redis-server")
    with ServerProcesses("redis", place.directory) as servers:
        port = start_with_replica(servers)
        about = "Redis with a replica, both appendfsync always; WAIT 1 follows each write"
        yield BackendServers(f"redis://127.0.0.1:{port}", about, servers.cpu_seconds)


@contextmanager
def _postgres(place: ServerSetup) -> Generator[BackendServers]:
    for name in ("initdb", "postgres"):
        _require(name, "Debian: apt-get install postgresql, and add /usr/lib/postgresql/*/bin")
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL does not run as root.
    with ServerProcesses("postgres", place.directory) as servers:
        if user:
            shutil.chown(servers.directory, user)
        create = ("initdb", "-D", "data", "-U", "bench", "-A", "trust", "-E", "UTF8", "--no-locale")
        servers.start("initdb", *create, user=user)
        servers.finish("initdb")
        port = free_ports(1)[0]
        serve = ("postgres", "-D", "data", "-h", "127.0.0.1", "-p", str(port), "-k", "")
        servers.start("postgres", *serve, user=user)
        servers.wait_for_text("postgres", "ready to accept connections")
        about = f"PostgreSQL {version_of('postgres', '--version')}, ONE node, synchronous commits"
        try:
            yield BackendServers(
                f"postgresql://bench@127.0.0.1:{port}/bench", about, servers.cpu_seconds
            )
        finally:
            servers.finish("postgres", signal.SIGQUIT)  # A kill would leave shared memory behind.


def _require(name: str, advice: str) -> None:
    if not shutil.which(name):
        raise RuntimeError(f"{name} is not on the PATH ({advice})")


_CELERY = ("celery[redis]==5.7.0", "hiredis==3.5.0")
_DBOS = ("dbos==3.9.0",)
_SHARED = ("job", "function", "call")
"""The workloads that other systems have too."""

SYSTEMS = {
    "flo": ComparedSystem(
        flo_program.__name__,
        (),
        _flo,
        {"workers": (1, 1), "processes": (1, 1), "concurrency": (100, 100)},
        ((), ("workers=2",)),
    ),
    "flo-library": ComparedSystem(
        flo_program.__name__,
        (),
        _flo,
        {"workers": (1, 1), "concurrency": (100, 100)},
        ((), ("workers=2",)),
    ),
    "celery": ComparedSystem(
        celery_program.__name__,
        _CELERY,
        _redis,
        {
            "workers": (1, 2),
            "pool": ("solo", "solo"),
            "concurrency": (1, 1),
            "prefetch": (64, 64),
            "caller_threads": (1, 1),
        },
        (
            ("pool=prefork concurrency=2",),
            (
                "workers=4 caller_threads=4",
                "workers=1 pool=prefork concurrency=4",
                "pool=threads concurrency=8",
            ),
        ),
        _SHARED,
    ),
    "dbos": ComparedSystem(
        dbos_program.__name__,
        _DBOS,
        _postgres,
        {
            "workers": (1, 1),
            "threads": (4, 4),
            "connections": (20, 20),
            "poll_s": (0.001, 0.02),
            "result_poll_s": (0.001, 0.02),
            "caller_threads": (1, 1),
        },
        (
            ("poll_s=0.003 result_poll_s=0.003", "poll_s=0.01"),
            ("workers=2", "workers=2 caller_threads=4 poll_s=0.05", "threads=16 caller_threads=4"),
        ),
        _SHARED,
    ),
    "dbos-direct": ComparedSystem(
        dbos_program.__name__,
        _DBOS,
        _postgres,
        {"threads": (4, 16), "connections": (20, 20), "caller_threads": (1, 4)},
        ((), ("caller_threads=256", "threads=4 caller_threads=1")),
        _SHARED,
    ),
}
SYSTEMS["celery-flo"] = SYSTEMS["celery"]._replace(serve=_flo_for_redis)
SYSTEMS["celery-wait"] = SYSTEMS["celery"]._replace(
    serve=_redis_with_replica, tuning=SYSTEMS["celery"].tuning | {"replicas": (1, 1)}
)
