"""The compared systems: their servers, packages and tuning."""

from collections.abc import Generator
from contextlib import contextmanager

from bench.harness.isolated_env import installed_from_conda, installed_from_npm
from bench.harness.local_cluster import free_ports
from bench.harness.servers import ServerProcesses
from bench.runs import systems as runs
from bench.runs.systems import BackendServers, ComparedSystem, ServerSetup
from bench.workflows import dbos_program, flo_program, restate_program, temporal_program

_UVLOOP = "uvloop==0.24.0"
_TEMPORAL_CLI = "1.7.0"
_TEMPORAL_SETTINGS = (
    "frontend.enableServerVersionCheck=false",
    "system.enableActivityEagerExecution=true",
)
_RESTATE = "1.3.2"
"""1.8.1 asks GitHub for the newest release at each start, and has no switch for that."""
_RESTATE_CONFIG = """
disable-telemetry = true
log-filter = "warn"
default-num-partitions = {partitions}
bind-address = "127.0.0.1:{0}"
advertised-address = "http://127.0.0.1:{0}/"
ingress.bind-address = "127.0.0.1:{1}"
admin.bind-address = "127.0.0.1:{2}"
admin.query-engine.pgsql-bind-address = "127.0.0.1:{3}"
admin.disable-web-ui = true
tokio-console-bind-address = "127.0.0.1:{4}"
"""


@contextmanager
def temporal_server(place: ServerSetup, *settings: str) -> Generator[BackendServers]:
    program = installed_from_conda(f"temporalio-cli={_TEMPORAL_CLI}") / "temporal"
    with ServerProcesses("temporal", place.directory) as servers:
        port = free_ports(1)[0]
        servers.start(
            "temporal",
            *("env", "TEMPORAL_VERSION_CHECK_DISABLED=1", str(program), "server", "start-dev"),
            *("--headless", "--ip", "127.0.0.1", "--port", str(port), "--db-filename", "data"),
            *("--sqlite-pragma", "journal_mode=WAL", "--sqlite-pragma", "synchronous=FULL"),
            *(f"--dynamic-config-value={each}" for each in (*_TEMPORAL_SETTINGS, *settings)),
        )
        servers.wait_for_text("temporal", f":{port}")
        about = f"development server of Temporal CLI {_TEMPORAL_CLI}, ONE node, SQLite, synced WAL"
        yield BackendServers(f"127.0.0.1:{port}", about, servers.cpu_seconds)


@contextmanager
def _restate(place: ServerSetup) -> Generator[BackendServers]:
    packages = installed_from_npm(f"@restatedev/restate-server@{_RESTATE}")
    program = next(packages.glob("@restatedev/restate-server-*/bin/restate-server"), None)
    if program is None:
        raise RuntimeError("npm has no restate-server for this platform")
    with ServerProcesses("restate", place.directory) as servers:
        worker, *ports = free_ports(6)
        ingress, admin = ports[1:3]
        config = _RESTATE_CONFIG.format(*ports, partitions=place.partitions)
        (servers.directory / "config.toml").write_text(config)
        servers.start("restate", str(program), "--config-file", "config.toml")
        for port in (admin, ingress):
            servers.wait_for_port("restate", port)
        about = f"Restate {_RESTATE}, ONE node, partitions: {place.partitions}; its log is synced"
        yield BackendServers(f"{ingress},{admin},{worker}", about, servers.cpu_seconds)


_DBOS = runs.SYSTEMS["dbos"]._replace(module=dbos_program.__name__)

SYSTEMS = {
    "flo": runs.SYSTEMS["flo-library"]._replace(module=flo_program.__name__),
    "dbos": _DBOS._replace(workloads=("event",)),
    "dbos-queues": _DBOS._replace(
        tuning=_DBOS.tuning
        | {
            "workers": (2, 2),
            "threads": (4, 64),
            "poll_s": (0.003, 0.05),
            "result_poll_s": (0.003, 0.2),
        },
        variants=(
            ("poll_s=0.001 result_poll_s=0.001", "poll_s=0.01"),
            ("threads=16 result_poll_s=0.05", "workers=3", "result_poll_s=0.5"),
        ),
        workloads=("steps",),
    ),
    "dbos-direct": runs.SYSTEMS["dbos-direct"]._replace(
        module=dbos_program.__name__, workloads=("local",)
    ),
    "temporal": ComparedSystem(
        temporal_program.__name__,
        ("temporalio==1.35.0", _UVLOOP),
        temporal_server,
        {"workers": (1, 1), "pollers": (5, 16)},
        ((), ("pollers=5", "workers=2")),
        ("steps", "event"),
    ),
    "restate": ComparedSystem(
        restate_program.__name__,
        ("restate-sdk==1.2.0", "granian==2.8.10", _UVLOOP),
        _restate,
        {"workers": (1, 1)},
        workloads=("steps", "local", "start", "event"),
    ),
}
