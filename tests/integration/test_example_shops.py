"""The Django and FastAPI examples on PostgreSQL and three nodes: every job outlives every fault."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
import pytest

from flo.sync import FloClient
from flo.wire.messages.run_ids import parse_id, slot_of_id
from flo.wire.routing import partition_of_slot
from tests.support.led_cluster import led_cluster
from tests.support.postgres import postgres
from tests.support.processes import child_environment
from tests.support.waiting import TIMEOUT_S, until_sync

ROOT = Path(__file__).parents[2]
ORDERS = 3
"""For each fault."""
COMMANDS = {
    "django_shop": {
        "migrate": "django migrate --run-syncdb",
        "worker": "flo worker shop.background:app",
        "web": "gunicorn shop.wsgi --preload --workers 2 --bind fd://{fd}",
    },
    "fastapi_shop": {
        "migrate": "shop.database",
        "worker": "flo worker shop.tasks:app",
        "web": "uvicorn shop.web:api --fd {fd}",
    },
}


class Shop:
    """A copy of an example. Its web servers share one listening socket, as behind a balancer."""

    def __init__(self, name, directory, database, endpoints, stack):
        self.code = shutil.copytree(ROOT / "examples" / name, directory / name)
        self.orders = []
        self._commands, self._database, self._stack = COMMANDS[name], database, stack
        self._environment = child_environment(
            FLO_HOST=endpoints, FLO_TIMEOUT_MS="25s", PYTHONPATH=str(ROOT), **database.variables
        )
        self._environment["XDG_RUNTIME_DIR"] = self._environment["HOME"] = str(directory)
        if name == "django_shop":
            self._environment["DJANGO_SETTINGS_MODULE"] = "shop.settings"
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._url = f"http://127.0.0.1:{self._listener.getsockname()[1]}/orders"
        once = httpx.Limits(max_keepalive_connections=0)
        self._http = stack.enter_context(
            httpx.Client(timeout=TIMEOUT_S, limits=once, trust_env=False)
        )

    def start(self, what):
        descriptor = self._listener.fileno()
        process = subprocess.Popen(
            [sys.executable, "-m", *self._commands[what].format(fd=descriptor).split()],
            cwd=self.code,
            env=self._environment,
            pass_fds=[descriptor] * (what == "web"),
            start_new_session=True,
        )
        self._stack.callback(_end, process)
        return process

    @contextmanager
    def jobs_in_a_query(self):
        """Places orders, whose jobs wait for a lock in the database until the block ends."""
        with self._database.connect() as connection:
            connection.execute("begin; lock table progress in share mode")
            for _ in range(ORDERS):
                answer = self._http.post(self._url, json={"item": "book"})
                self.orders.append(answer.raise_for_status().json()["id"])
            waiting = "select from pg_locks where not granted"
            until_sync(lambda: connection.execute(waiting).rowcount >= 2)
            yield
            connection.close()

    def done(self, order):
        return self._http.get(f"{self._url}/{order}").raise_for_status().json()["done"]


def _end(process):
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def child_of(worker):
    (pid,) = Path(f"/proc/{worker.pid}/task/{worker.pid}/children").read_text().split()
    return int(pid)


def leader_of(run, client):
    status = client.cluster_status()
    partition = partition_of_slot(slot_of_id(parse_id(run.id)), status["partition_count"])
    return next(each["leader"] for each in status["partitions"] if each["partition"] == partition)


def wait_for_all_jobs(shop, client):
    def has_ended():
        runs = client.runs.list()
        return len(runs) == 2 * len(shop.orders) and all(run.ended for run in runs) and runs

    runs = until_sync(has_ended, timeout_s=2 * TIMEOUT_S, pause_s=0.1)
    assert [run for run in runs if run.state != "completed"] == []
    return runs


@pytest.mark.early
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("name", COMMANDS)
def test_every_job_completes(name, tmp_path):
    with ExitStack() as stack:
        database = stack.enter_context(postgres())
        cluster = stack.enter_context(led_cluster(tmp_path))
        client = stack.enter_context(FloClient(cluster.endpoints, timeout_ms="25s"))
        shop = Shop(name, tmp_path, database, cluster.endpoints, stack)
        assert shop.start("migrate").wait() == 0
        worker, web = shop.start("worker"), shop.start("web")

        with shop.jobs_in_a_query():
            child = child_of(worker)
            database.stop()
        database.start()
        runs = wait_for_all_jobs(shop, client)
        # `fulfil` is taken twice even without a failure, because it sleeps.
        assert any(run.attempt > 1 + (run.function == "fulfil") for run in runs)
        assert child_of(worker) == child  # A new process would have new connections anyway.

        with shop.jobs_in_a_query():
            tasks = shop.code / "shop" / "tasks.py"
            tasks.write_text(tasks.read_text().replace('"receipt"', '"receipt in colour"'))
            old_worker, old_web = worker, web
            worker, web = shop.start("worker"), shop.start("web")
            until_sync(lambda: len(client.worker.list().workers) == 2)
            old_worker.terminate()
            old_web.terminate()
        assert old_worker.wait(TIMEOUT_S) == 0
        old_web.wait(TIMEOUT_S)
        before_deploy = len(shop.orders)

        with shop.jobs_in_a_query():
            os.kill(child_of(worker), signal.SIGKILL)
        with shop.jobs_in_a_query():
            cluster.kill(leader_of(client.runs.list()[0], client))
        with shop.jobs_in_a_query():
            assert worker.poll() is None
        wait_for_all_jobs(shop, client)

        for at, order in enumerate(shop.orders):
            charged, receipt, shipped = shop.done(order)
            assert (charged, shipped) == ("charged", "shipped")
            assert receipt == "receipt in colour" or (receipt == "receipt" and at < before_deploy)
