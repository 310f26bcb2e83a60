"""`flo worker` as the supervisor of the processes that run an app."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from uuid import uuid4

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from flo.sync import FloClient
from tests.support.systems import linux_only
from tests.support.waiting import until_sync

pytestmark = linux_only

PATIENCE_S = 60
APP = """
import asyncio, ctypes, multiprocessing, os, pathlib, signal, subprocess, time
import flo

app = flo.App("mill", edition=2)
VERSION = 1
signal.signal(signal.SIGUSR1, lambda *_: note("signalled"))
kept = []

def note(name):
    with open(name, "a") as file:
        print(os.getpid(), file=file)

def wait_for(name):
    while not os.path.exists(name):
        time.sleep(0.01)

def hold_the_gil_until_fed(fifo):
    ctypes.PyDLL(None).open(fifo.encode(), os.O_RDONLY)

@app.function(attempts=1, lease="5s")
def whoami():
    return os.getpid()

@app.function(attempts=1)
def version():
    return VERSION

@app.function(attempts=1, lease="5s")
def native():
    note("native")
    hold_the_gil_until_fed("fifo")

@app.function(attempts=1, lease="5s")
async def blocking():
    note("blocking")
    pathlib.Path("fifo").read_text()

@app.function(attempts=1, lease="5s")
async def neighbour():
    note("neighbour")
    while not os.path.exists("go"):
        await asyncio.sleep(0.01)

@app.function(lease="10m")
def slow():
    note("slow")
    wait_for("go")

@app.function(timeout=1, lease="5s", attempts=5, backoff=0.01)
def hung(how: str):
    note(how)
    pids = pathlib.Path(how).read_text().split()
    if len(pids) > 1:
        return "overlap" if os.path.exists(f"/proc/{pids[0]}/fd/0") else "alone"
    hold_the_gil_until_fed("fifo") if how == "gil" else time.sleep(600)

@app.function(timeout=0.2, attempts=1)
async def offloaded():
    await asyncio.to_thread(time.sleep, 600)

def overlaps():
    # None in the first attempt.
    if not os.path.exists("program"):
        return None
    stat = pathlib.Path(f"/proc/{pathlib.Path('program').read_text().strip()}/stat")
    return "overlap" if stat.exists() and ") Z" not in stat.read_text() else "alone"

PROGRAM = "sh -c 'echo $$ > program; exec sleep 600'; true"

@app.function(timeout=1, lease="5s", attempts=2, backoff=0.01)
def program_of_thread():
    return overlaps() or subprocess.run(PROGRAM, shell=True).returncode

@app.function(timeout=1, lease="5s", attempts=2, backoff=0.01)
async def program_of_loop():
    if found := overlaps():
        return found
    program = await asyncio.create_subprocess_shell(PROGRAM)
    await program.wait()

@app.function(timeout=1, lease="5s", attempts=2, backoff=0.01)
async def program_that_blocks():
    return overlaps() or subprocess.run(PROGRAM, shell=True).returncode

@app.function(concurrency=1)
def exclusive():
    flo.functions._runtime.interruption.stopped_code.GRACE_S = 1
    return overlaps() or subprocess.run(PROGRAM, shell=True).returncode

@app.function(attempts=1, lease="5s", timeout=1)
async def blocking_too_long():
    note("blocking_too_long")
    time.sleep(600)

@app.function(attempts=1, lease="5s")
async def long_steps(ctx: flo.Context):
    async def send(number: int) -> None:
        time.sleep(1)

    for number in range(2):
        await ctx.step(send, number)

@app.function(attempts=1, lease="5s")
async def long_job():
    time.sleep(1)

@app.function
def grow():
    kept.append(b"x" * (200 << 20))
    return os.getpid()

@app.function(attempts=1)
def with_children(method: str):
    context = multiprocessing.get_context(method)
    with context.Pool(1) as pool:
        result = pool.apply(abs, (-3,))
        pool.apply_async(time.sleep, (600,))
    children = [context.Process(target=time.sleep, args=(s,)) for s in (0, 600)]
    for child in children:
        child.start()
    children[1].terminate()
    for child in children:
        child.join()
    return [result, *(child.exitcode for child in children)]
"""


WITH_CYCLE = """
import gc

class Cycle:
    def __del__(self, create=os.mkdir):
        create("finalized")

cycle = Cycle()
cycle.itself = cycle

@app.function
def is_walked():
    return any(each is cycle for each in gc.get_objects())
"""


IMPATIENT = """
import runpy
from flo.cli.runs import worker_child

worker_child.BLOCKED_MAX_S = worker_child.BESIDE_OVERDUE_S = 2.5
runpy.run_module("flo", run_name="__main__")
"""


def state_of(pid):
    """The letter by which Linux tells it, or Z for a process that has gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]
    except (FileNotFoundError, ProcessLookupError):
        return "Z"


class Worker:
    def __init__(self, process, folder):
        self.process, self.folder = process, folder

    @property
    def log(self):
        return (self.folder / "log").read_text()

    def says(self, text):
        until_sync(lambda: text in self.log or self.process.poll() is not None)
        assert text in self.log

    def pids(self, name, count=1):
        """The processes in which the app has noted this name, once there are so many."""
        path = self.folder / name
        until_sync(lambda: path.exists() and path.read_text().count("\n") >= count)
        return [int(each) for each in path.read_text().split()]

    def end(self):
        return self.process.wait(PATIENCE_S)


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    parent = tmp_path_factory.mktemp("node")
    with LocalCluster(nodes=1, partitions=2, parent_dir=parent, keep=True) as cluster:
        asyncio.run(wait_until_led(cluster))
        yield cluster.endpoints


@pytest.fixture
def client(host):
    with FloClient(host, namespace=uuid4().hex) as client:
        yield client


@pytest.fixture
def start(host, client, tmp_path):
    (tmp_path / "mill.py").write_text(APP)
    os.mkfifo(tmp_path / "fifo")

    def kill_group(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def start(*options, waits=True, is_impatient=False):
        """An impatient supervisor also gives the worker its random id."""
        program = ("-c", IMPATIENT) if is_impatient else ("-m", "flo")
        command = [sys.executable, "-B", "-P", *program, "--host", host, "-n", client.namespace]
        options = options if is_impatient else ("--id", "w", *options)
        with (tmp_path / "log").open("wb") as log:
            process = subprocess.Popen(
                [*command, "worker", "mill:app", *options],
                cwd=tmp_path,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        stack.enter_context(process)
        stack.callback(kill_group, process)
        worker = Worker(process, tmp_path)
        stack.callback(lambda: sys.stderr.write(worker.log))
        if waits:
            until_sync(lambda: client.worker.list().workers or process.poll() is not None)
        return worker

    with ExitStack() as stack:
        yield start


def call(client, function, value=None):
    return client.start(function, value).result(PATIENCE_S)


@pytest.mark.parametrize("blocker", ["native", "blocking"])
def test_code_that_blocks_the_process_costs_no_run_its_lease(client, start, tmp_path, blocker):
    worker = start()
    runs = [client.start("neighbour")]
    worker.pids("neighbour")
    runs.append(client.start(blocker))
    (pid,) = worker.pids(blocker)
    # A waiting take gets this run, which the blocked process cannot even read.
    runs.append(client.start("whoami"))
    heartbeat_ms = client.worker.list().workers[0].last_heartbeat_ms
    marker = client.start("version", delay="6s")  # A lease later, by the cluster's clock.
    until_sync(lambda: marker.status().state != "delayed", pause_s=0.1)
    assert client.worker.list().workers[0].last_heartbeat_ms > heartbeat_ms
    (tmp_path / "go").touch()
    (tmp_path / "fifo").write_text("")
    assert [run.result(PATIENCE_S) for run in runs] == [None, None, pid]


def test_processes_are_one_worker_and_a_killed_one_is_replaced(client, start, tmp_path):
    worker = start("--processes", "2", "--concurrency", "1")
    runs = [client.start("slow") for _ in range(2)]
    first, second = worker.pids("slow", 2)
    assert len({first, second, worker.process.pid}) == 3
    (listed,) = client.worker.list().workers
    assert (listed.worker_id, listed.max_concurrency) == ("w", 2)
    worker.process.send_signal(signal.SIGUSR1)
    assert set(worker.pids("signalled", 2)) == {first, second}
    os.kill(first, signal.SIGKILL)
    worker.says(f"process {first} was killed by SIGKILL")
    assert worker.pids("slow", 3)[2] not in (first, second)  # Long before the lease would end.
    os.killpg(worker.process.pid, signal.SIGTERM)
    worker.says("stopping")
    (tmp_path / "go").touch()
    assert worker.end() == 0
    assert sorted((it.status().state, it.status().attempt) for it in runs) == [
        ("completed", 1),
        ("completed", 2),
    ]
    assert not client.worker.list().workers


def test_a_process_is_frozen_and_killed_with_its_supervisor(client, start):
    worker = start()
    pid = call(client, "whoami")
    worker.process.send_signal(signal.SIGSTOP)
    until_sync(lambda: state_of(pid) == "T")
    worker.process.send_signal(signal.SIGCONT)
    assert call(client, "whoami") == pid
    client.start("native")
    worker.pids("native")
    worker.process.kill()
    until_sync(lambda: state_of(pid) == "Z")


def test_a_process_is_replaced_after_its_runs(client, start):
    start("--max-runs", "2")
    runs = [client.start("whoami") for _ in range(4)]
    pids = sorted(run.result(PATIENCE_S) for run in runs)
    assert pids[0] == pids[1] != pids[2] == pids[3]


def test_a_process_is_replaced_when_it_has_grown(client, start):
    worker = start("--max-memory", "200MiB")
    pid = call(client, "whoami")
    assert call(client, "grow") == pid
    worker.says("the process exceeded --max-memory")
    assert call(client, "whoami") != pid


def test_after_the_grace_period_a_run_keeps_its_attempt(client, start):
    worker = start("--grace", "100ms")
    run = client.start("slow")
    worker.pids("slow")
    worker.process.terminate()
    assert worker.end() == 0
    status = run.status()
    assert (status.state, status.attempt, status.failures) == ("ready", 0, 0)


def test_a_hung_job_ends_with_its_process_after_the_healthy_jobs(client, start, tmp_path):
    worker = start()
    healthy = client.start("neighbour")
    (pid,) = worker.pids("neighbour")
    hung = client.start("hung", "sleep")
    worker.says("is replaced: timed-out code has not returned")
    assert call(client, "whoami") != pid
    (tmp_path / "go").touch()
    assert healthy.result(PATIENCE_S) is None
    assert hung.result(PATIENCE_S) == "alone"


def test_a_timed_out_call_that_holds_the_gil_is_killed_before_its_retry(client, start):
    worker = start("--processes", "2", "--concurrency", "1")
    assert call(client, "hung", "gil") == "alone"
    worker.says("was killed: run")


@pytest.mark.parametrize("job", ["program_of_thread", "program_of_loop", "program_that_blocks"])
def test_the_program_of_a_timed_out_job_is_killed_before_its_retry(client, start, job):
    start()
    assert call(client, job) == "alone"


def test_cancelled_code_that_holds_its_key_ends_with_its_process(client, start):
    worker = start()
    run = client.start("exclusive")
    worker.pids("program")
    run.cancel()
    assert call(client, "exclusive") == "alone"
    worker.says("is replaced: cancelled code has not returned")
    assert "ERROR" not in worker.log


@pytest.mark.parametrize("blocker", ["blocking", "blocking_too_long"])
def test_only_the_run_that_blocks_a_process_loses_an_attempt(client, start, tmp_path, blocker):
    worker = start(is_impatient=True)
    bystander = client.start("neighbour")
    (pid,) = worker.pids("neighbour")
    guilty = client.start(blocker)
    worker.pids(blocker)
    unread = client.start("whoami")
    worker.says("was killed")
    (tmp_path / "go").touch()
    assert bystander.result(PATIENCE_S) is None
    assert unread.result(PATIENCE_S) != pid
    until_sync(lambda: guilty.status().ended)
    assert [run.status().failures for run in (bystander, unread, guilty)] == [0, 0, 1]


@pytest.mark.parametrize("function", ["long_steps", "long_job"])
def test_a_process_that_finishes_blocking_work_is_not_killed(client, start, function):
    worker = start(is_impatient=True)
    runs = [client.start(function, delay="1s") for _ in range(9)]
    assert [run.result(PATIENCE_S) for run in runs] == [None] * 9
    assert "killed" not in worker.log


def test_timed_out_code_does_not_delay_the_exit(client, start):
    worker = start()
    run = client.start("offloaded")
    until_sync(lambda: run.status().ended)
    worker.process.terminate()
    assert worker.end() == 0
    assert "killed" not in worker.log


def test_collections_skip_what_was_imported_until_the_exit(client, start, tmp_path):
    (tmp_path / "mill.py").write_text(APP + WITH_CYCLE)
    worker = start()
    assert call(client, "is_walked") is False
    worker.process.terminate()
    assert worker.end() == 0
    assert (tmp_path / "finalized").exists()


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_job_uses_multiprocessing(client, start, method):
    start()
    assert call(client, "with_children", method) == [3, 0, -signal.SIGTERM]


def test_changed_code_is_loaded_also_after_an_error(client, start, tmp_path):
    worker = start("--reload")
    assert call(client, "version") == 1
    (tmp_path / "mill.py").write_text("import missing")
    worker.says("waiting for a file to change")
    (tmp_path / "mill.py").write_text(APP.replace("VERSION = 1", "VERSION = 2"))
    until_sync(lambda: call(client, "version") == 2)


def test_a_crash_loop_has_a_backoff(client, start, tmp_path):
    worker = start()
    pid = call(client, "whoami")
    (tmp_path / "mill.py").write_text("import os; os._exit(7)")
    os.kill(pid, signal.SIGKILL)
    worker.says("ended with exit code 7")
    worker.says("the next worker process starts in")
    (tmp_path / "mill.py").write_text(APP)
    assert call(client, "whoami") != pid


@pytest.mark.parametrize(("code", "ending"), [("import missing", 2), ("import os; os._exit(7)", 7)])
def test_an_app_that_cannot_start_is_tried_once(start, tmp_path, code, ending):
    (tmp_path / "mill.py").write_text(f"print('tried', flush=True); {code}")
    worker = start("--processes", "3", waits=False)
    assert (worker.end(), worker.log.count("tried\n")) == (ending, 1)
