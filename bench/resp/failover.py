"""How long Sentinel clients stall when the node that they use is killed."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.harness.cluster_view import leader_of_database
from bench.harness.isolated_env import NotInstalledError, installed, installed_from_npm
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import Row, TablePrinter
from bench.resp import sentinel_program
from bench.resp.secured_cluster import SecuredCluster
from cluster.primitives.redis.running import homes
from flo.wire.messages.redis import DATABASES

OF_PYTHON = ("redis-py", "redis-py-asyncio", "celery", "django-redis")
OF_JAVASCRIPT = ("ioredis", "ioredis5", "node-redis")
CLIENTS = OF_PYTHON + OF_JAVASCRIPT
PYTHON_PACKAGES = (
    *("celery==5.7.0", "kombu==5.7.0", "redis==8.2.1"),
    *("django==5.2.20", "django-redis==7.0.0"),
)
NPM_PACKAGES = ("ioredis@6.2.0", "ioredis5@npm:ioredis@5.11.1", "redis@6.4.0")

_PROGRAM = Path(sentinel_program.__file__).with_suffix("")
_PARTITIONS = 8
_SUCCESSES = 20
"""Of each client, before the kill and after it."""
_PATIENCE_S = 120
_COLUMNS = {"median_s": "median s", "longest_s": "longest s", "errors": "errors", "wrong": "wrong"}


class ClientOutcome(NamedTuple):
    """Of one client in one trial."""

    stall_s: float
    errors: list[str]
    wrong: int
    """Answers that lack an acknowledged write."""


class FailoverTrial(NamedTuple):
    packages: Mapping[str, Path]
    """The clients, each with the directory that has its library."""
    is_secured: bool
    directory: Path | None = None
    settings: tuple[str, ...] = ()
    timeout_s: float = 1.0
    """For the response of a sentinel, and for the result of a Celery task."""


class _TimedCall(NamedTuple):
    began: float
    ended: float
    outcome: str


def measure(
    clients: Sequence[str], trials: int, directory: Path | None, settings: tuple[str, ...]
) -> list[Row]:
    tables, packages = TablePrinter(2 * trials), dict[str, Path]()
    for name in clients:
        try:
            packages[name] = _install(name)
        except NotInstalledError as error:
            tables.say(f"left out: {name} ({error})")
    for title, is_secured in (("plain", False), ("key and TLS", True)) if packages else ():
        found: list[dict[str, ClientOutcome]] = []
        for _ in range(trials):
            tables.progress.doing(title)
            found.append(run_trial(FailoverTrial(packages, is_secured, directory, settings)))
        tables.begin(title, _COLUMNS)
        for name in packages:
            tables.add(name, _row_of([each[name] for each in found]))
    return tables.rows


def _install(client: str) -> Path:
    if client in OF_PYTHON:
        # kombu imports `packaging` without requiring it.
        return installed(*PYTHON_PACKAGES, "packaging==26.4")
    return installed_from_npm(*NPM_PACKAGES)


def _row_of(outcomes: list[ClientOutcome]) -> Row:
    stalls = [round(each.stall_s, 2) for each in outcomes]
    return {
        "median_s": round(median(stalls), 2),
        "longest_s": max(stalls),
        "errors": sum(len(each.errors) for each in outcomes),
        "wrong": sum(each.wrong for each in outcomes),
        "stalls_s": stalls,
    }


def run_trial(trial: FailoverTrial) -> dict[str, ClientOutcome]:
    """Kills the node that is the clients' master, their first sentinel, and the leader of their
    database. Raises RuntimeError if a client does not continue."""
    # Not database 0, which the sentinel connections have selected: the key has no right there.
    home = homes(_PARTITIONS)
    database = max(at for at, each in enumerate(DATABASES) if home[each] == home[DATABASES[0]])
    with ExitStack() as stack:
        cluster = stack.enter_context(_cluster_for(trial))
        master = asyncio.run(leader_of_database(cluster, 0))
        order = sorted(cluster.addresses, key=lambda node: node != master)
        given: dict[str, object] = {"db": database, "timeout_s": trial.timeout_s}
        given |= {"nodes": [cluster.addresses[node] for node in order], "key": None, "ca": None}
        if isinstance(cluster, SecuredCluster):
            given |= {"key": cluster.require_key(DATABASES[database])}
            given |= {"ca": str(cluster.certificate)}
        for name, packages in trial.packages.items():
            for program in (name, "celery-worker") if name == "celery" else (name,):
                stack.enter_context(_running(program, packages, given, cluster.directory))
        files = {name: cluster.directory / f"{name}.out" for name in trial.packages}
        for path in files.values():
            _wait_for_successes(path, 0.0)
        killed_at = time.time()
        cluster.kill(master)
        gone_at = time.time()
        for path in files.values():
            _wait_for_successes(path, gone_at)
        return {name: _outcome_of(_records(path), killed_at) for name, path in files.items()}


def _cluster_for(trial: FailoverTrial) -> MeasuredCluster:
    if trial.is_secured:
        return SecuredCluster(_PARTITIONS, trial.directory, trial.settings)
    return MeasuredCluster(3, _PARTITIONS, trial.directory, settings=trial.settings)


@contextmanager
def _running(
    name: str, packages: Path, given: Mapping[str, object], directory: Path
) -> Generator[None]:
    command = [f"NODE_PATH={packages}", "node", f"{_PROGRAM}.cjs"]
    if name not in OF_JAVASCRIPT:
        command = [f"PYTHONPATH={packages}", sys.executable, "-S", "-P", f"{_PROGRAM}.py"]
    with (directory / f"{name}.out").open("w") as out, (directory / f"{name}.log").open("w") as log:
        words = ["env", *command, name, json.dumps(given)]
        process = subprocess.Popen(words, stdout=out, stderr=log, start_new_session=True)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # Celery's worker has a child.
        process.wait()


def _records(path: Path) -> list[_TimedCall]:
    lines = [line.split(" ", 2) for line in path.read_text().split("\n")[:-1]]
    return [_TimedCall(float(began), float(ended), outcome) for began, ended, outcome in lines]


def _wait_for_successes(path: Path, since: float) -> None:
    deadline = time.monotonic() + _PATIENCE_S
    while True:
        outcomes = [each.outcome for each in _records(path) if each.began >= since]
        if outcomes.count("ok") >= _SUCCESSES:
            return
        if time.monotonic() > deadline:
            said = outcomes[-1:] or path.with_suffix(".log").read_text()[-2000:]
            raise RuntimeError(
                f"the client {path.stem} made no progress for {_PATIENCE_S} s: {said}"
            )
        time.sleep(0.1)


def _outcome_of(records: list[_TimedCall], killed_at: float) -> ClientOutcome:
    later = [each for each in records if each.ended > killed_at]
    ends = [killed_at, *(each.ended for each in later if each.outcome == "ok")]
    return ClientOutcome(
        max(after - before for before, after in pairwise(ends)),
        [each.outcome for each in later if each.outcome not in ("ok", "wrong")],
        sum(each.outcome == "wrong" for each in records),
    )
