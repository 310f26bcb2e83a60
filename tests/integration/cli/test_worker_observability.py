"""Middleware, the lifespan, failure handlers, OpenTelemetry and Sentry under `flo worker`."""

import json
import subprocess
import sys

import pytest

from bench.harness.local_cluster import LocalCluster
from tests.support.processes import child_environment
from tests.support.systems import linux_only
from tests.support.waiting import TIMEOUT_S

pytestmark = linux_only

APP = """
import json, os, signal, threading
from contextlib import contextmanager

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter

import flo, flo.sync

def note(name, *values):
    with open(name, "a") as file:
        file.write(json.dumps(values) + "\\n")

class Spans(SpanExporter):
    def export(self, spans):
        for span in spans:
            note("spans", span.name, span.context.trace_id)

class Events(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            frames = event["exception"]["values"][-1]["stacktrace"]["frames"]
            note("events", frames[-1]["function"], event["tags"])

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(Spans(), schedule_delay_millis=600_000))
trace.set_tracer_provider(provider)
sentry_sdk.init(transport=Events(), auto_enabling_integrations=False)
client = flo.sync.FloClient.from_env(timeout_ms="50s")
local = threading.local()

@contextmanager
def lifespan():
    note("lifespan", "entered", os.getpid())
    yield os.getpid()
    note("lifespan", "left", os.getpid())

@contextmanager
def named(call):
    local.name = call.name
    yield

app = flo.App("shop", edition=2, middleware=[named], lifespan=lifespan)

def reserve():
    sentry_sdk.set_tag("stock", "low")
    note("steps", local.name, flo.current_run().state == os.getpid())

def render():
    password = "sesame" * 2
    return {}["locale"]

def alert(failure: flo.Failure):
    client.queue.enqueue("alerts", f"{failure.function} {failure.state} {failure.input}")

@app.function(attempts=1, on_failure=alert)
async def order(ctx: flo.Context, number: int):
    run = flo.current_run()
    run.logger.info("begins")
    await ctx.step(reserve)
    await ctx.sleep(0.1)
    run.set_progress(1, 2, "reserved")
    await ctx.step(render)

@app.function(attempts=1, on_failure=alert)
def crash(number: int):
    os.kill(os.getpid(), signal.SIGKILL)
"""
CALLER = """
import sys
from shop import app, client, trace

with trace.get_tracer("shop").start_as_current_span("request"):
    run = client.start(app.functions[sys.argv[1]], 7)
print(run.id, next(client.queue.consume("alerts")).payload.decode())
"""


class Shop:
    def __init__(self, folder, environment):
        self.folder = folder
        self._place = {"cwd": folder, "env": environment}
        (folder / "shop.py").write_text(APP)

    def python(self, *arguments):
        command = [sys.executable, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=200, **self._place)
        assert done.stdout, done.stderr
        return done.stdout.strip()

    def fail(self, function, *options):
        """Returns the run's id and what its handler has said, once the worker has stopped."""
        command = [sys.executable, "-m", "flo", "worker", "shop:app", *options]
        with (
            (self.folder / "log").open("w") as log,
            subprocess.Popen(command, stderr=log, **self._place) as worker,
        ):
            try:
                said = self.python("-c", CALLER, function)
            finally:
                worker.terminate()
            assert worker.wait(TIMEOUT_S) == 0
        return said.split(" ", 1)

    def noted(self, name):
        return [json.loads(line) for line in (self.folder / name).read_text().splitlines()]


@pytest.fixture(scope="module")
def host():
    with LocalCluster(nodes=1, partitions=2) as cluster:
        yield cluster.endpoints


@pytest.fixture
def shop(host, tmp_path):
    return Shop(tmp_path, child_environment(FLO_HOST=host, FLO_NAMESPACE=tmp_path.name))


def test_a_failed_step_is_reported_though_processes_are_replaced(shop):
    run, alert = shop.fail("order", "--max-runs", "1")
    assert alert == "order failed 7"
    assert shop.noted("steps") == [["reserve", True]]
    assert (shop.folder / "log").read_text().count(f"run {run}: begins") == 1

    ends = shop.noted("lifespan")
    entered = sorted(pid for what, pid in ends if what == "entered")
    assert len(entered) >= 2
    assert entered == sorted(pid for what, pid in ends if what == "left")

    # Only the end of a process exports its spans.
    spans = shop.noted("spans")
    names = {name for name, each in spans if each == dict(spans)["request"]}
    assert names >= {"run order", "step reserve", "step render", "run order.on_failure"}

    tags = {"flo.function": "order", "flo.step": "render", "flo.run.id": run, "flo.attempt": "1"}
    assert shop.noted("events") == [["render", tags]]

    shown = shop.python("-m", "flo", "run", "show", run)
    assert "1 of 2: reserved" in shown
    assert 'return {}["locale"]' in shown
    assert "sesame" not in shown


def test_a_killed_process_starts_the_handler_of_a_last_attempt(shop):
    assert shop.fail("crash")[1] == "crash timed_out 7"
