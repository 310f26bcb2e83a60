"""Runs with OpenTelemetry and with Sentry."""

import asyncio
import logging
from contextlib import contextmanager, suppress

import pytest
import sentry_sdk
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.integrations.logging import LoggingIntegration

import flo.sync
from flo import Context, FloClient, StepError
from flo.testing import record
from tests.integration.functions.kit import PATIENCE_S, error_of
from tests.integration.push.kit import Port
from tests.support.waiting import until


@pytest.fixture
def spans(node, monkeypatch):
    """Clients that connect from now on trace."""
    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    return exporter


@pytest.fixture
async def traced(node, spans):
    async with FloClient(node.endpoint) as client:
        yield client


@pytest.fixture
async def serve(traced):
    workers = []

    def serve(app):
        worker = traced.new_worker(app)
        workers.append((worker, asyncio.create_task(worker.start())))

    yield serve
    for worker, working in workers:
        worker.stop()
        await working


@contextmanager
def request():
    with trace.get_tracer("shop").start_as_current_span("request") as span:
        yield span.get_span_context().trace_id


def trace_id():
    return trace.get_current_span().get_span_context().trace_id


def named(spans, prefix):
    return [each for each in spans.get_finished_spans() if each.name.startswith(prefix)]


async def test_the_trace_reaches_steps_children_and_handlers(app, traced, serve, spans):
    found = []

    def note(_failure=None):
        found.append(trace_id())

    @app.function(attempts=1, on_failure=note)
    def child():
        note()
        raise OSError

    @app.function
    def order(ctx: flo.sync.Context):
        ctx.step(note)
        ctx.sleep(0.001)
        ctx.step(note)
        with suppress(StepError):
            ctx.call(child)
        ctx.start(child)

    serve(app)
    with request() as wanted:
        await traced.call(order, timeout=PATIENCE_S)
    await until(lambda: len(found) == 6 and len(named(spans, "run child")) == 4)
    assert set(found) == {wanted}
    tasks = {each.context.span_id for each in named(spans, "run order")}
    assert [each.parent.span_id in tasks for each in named(spans, "step note")] == [True, True]
    failed = [each for each in named(spans, "run ") if not each.status.is_ok]
    facts = [(each.name, each.attributes["error.type"], each.events[0].name) for each in failed]
    assert facts == [("run child", "OSError", "exception")] * 2


@pytest.mark.parametrize("way", ["blocking client", "transaction", "large baggage", "endpoint"])
async def test_every_start_carries_the_trace(node, app, traced, serve, way):
    job = app.function(name="job")(trace_id)

    def start_blocking():
        with flo.sync.FloClient(node.endpoint) as blocking:
            return blocking.start(job).id

    if way == "endpoint":
        port = Port()
        endpoint = traced.new_endpoint(app, url=port.url, unsigned=True)
        with port.socket, request() as wanted:
            async with port.serving(endpoint, lifespan="on"):
                assert await traced.call(job, timeout=PATIENCE_S) == wanted
        return
    serve(app)
    with request() as wanted:
        if way == "blocking client":
            run_id = await asyncio.to_thread(start_blocking)
        elif way == "transaction":
            async with traced.kv.transaction("order") as txn:
                run_id = txn.outbox.start(job)
        else:
            carried = baggage.set_baggage("b", "b" * 4000, baggage.set_baggage("a", "a" * 4000))
            token = context.attach(carried)
            run_id = (await traced.start(job)).id
            context.detach(token)
    assert await traced.runs.get(run_id).result(PATIENCE_S) == wanted


async def test_only_the_code_of_a_worker_makes_spans(node, app, traced, serve, spans):
    async def handle(ctx):
        await traced.kv.put("key", b"value")

    app.function(name="job", on_failure=lambda failure: None)(lambda: None)
    async with FloClient(node.endpoint, tracing=False) as plain:
        with request() as outer:
            serve(app)
        async with traced.new_queue_worker(queue="mail", handler=handle) as worker:
            working = asyncio.create_task(worker.start())
            await plain.queue.enqueue("mail", b"")
            await plain.call(app.functions["job"], timeout=PATIENCE_S)
            await until(lambda: named(spans, "kv.put") and named(spans, "run job"))
        await working
    (run,) = named(spans, "run job")
    roots = sorted(each.name for each in spans.get_finished_spans() if each.parent is None)
    assert roots == ["kv.put default", "request", "run job"]
    assert [each.name for each in named(spans, "") if each.context.trace_id == outer] == ["request"]
    assert run.kind is trace.SpanKind.CONSUMER


class Memory(sentry_sdk.Transport):
    def __init__(self):
        super().__init__()
        self.events = []

    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            self.events.append(event)


@pytest.fixture
def events():
    transport = Memory()
    # Without a DSN and the default integrations, nothing is sent and only logging is patched.
    sentry_sdk.init(
        transport=transport,
        default_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.ERROR)],
    )
    yield transport.events
    sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)


def innermost(event):
    return event["exception"]["values"][-1]["stacktrace"]["frames"][-1]["function"]


def render():
    sentry_sdk.set_tag("template", "receipt")
    return {}["locale"]


async def test_sentry_gets_one_event_for_each_failed_attempt(node, client, app, events):
    def release():
        raise OSError

    @app.function(attempts=2, backoff=0.001)
    async def order(ctx: Context):
        ctx.compensate(release)
        await ctx.step(render)

    node.serve(app)
    run = await client.start(order)
    await error_of(run)
    assert [innermost(each) for each in events] == ["render", "render", "release", "release"]
    tags = {"flo.function": "order", "flo.run.id": run.id, "flo.attempt": "2"}
    assert events[1]["tags"] == tags | {"flo.step": "render", "template": "receipt"}
    assert events[3]["tags"] == tags | {"flo.step": "release"}
    assert {each["transaction"] for each in events} == {"order"}


def test_a_job_has_its_own_sentry_scope(app, events):
    @app.function(attempts=1)
    async def body(ctx: Context):
        raise OSError

    @app.function(attempts=1, timeout=0.01)
    async def hang():
        await asyncio.Event().wait()

    sentry_sdk.add_breadcrumb(message="before the run")
    for each in (app.function(attempts=1)(render), body, hang):
        record(each)
    sentry_sdk.get_isolation_scope().clear_breadcrumbs()
    kinds = [each["exception"]["values"][-1]["type"] for each in events]
    assert kinds == ["KeyError", "OSError", "TimeoutError"]
    assert ["template" in each["tags"] for each in events] == [True, False, False]
    assert "before the run" not in repr([each["breadcrumbs"] for each in events])
