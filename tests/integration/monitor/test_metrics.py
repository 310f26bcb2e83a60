"""What /metrics, /ready and the console get from real nodes."""

import asyncio
import re
import subprocess
import sys
from collections import Counter
from dataclasses import replace

import httpx
import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families
from redis import ResponseError
from redis.asyncio import Redis

from cluster.monitor.monitor import OPENMETRICS, TEXT
from cluster.monitor.table import METRICS
from flo import App, DequeueOptions, FloClient, FloError, StreamGroupReadOptions
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Scrape, Watched, repeating
from tests.integration.nodes_here import LIMITS
from tests.support.promtool import promtool
from tests.support.systems import linux_only
from tests.support.waiting import until

ODD_NAMES = ['a"b', "a\nb", "a\\nb", "a\udcffb", "a\\xffb", "größe", "x" * 250, "x" * 251]


@pytest.fixture
async def client(one: Watched):
    await one.start(1)
    await one.ready()
    async with one.client() as connected:
        yield connected


async def shows(nodes: Watched, value: float, name: str, **labels: str) -> Scrape:
    """The first scrape of node 1 in which these series add up to `value`."""
    scrapes: list[Scrape] = []

    async def is_shown() -> bool:
        scrapes[:] = [await nodes.scrape()]
        return scrapes[0].sum(name, **labels) == value

    await eventually(f"{name} {labels} is {value}", is_shown)
    return scrapes[0]


def outcomes(scrape: Scrape, door: str) -> dict[tuple[str, str], float]:
    found = scrape.of("flo_requests_total", door=door)
    return {(s.labels["operation"], s.labels["outcome"]): s.value for s in found if s.value}


@linux_only
async def test_both_formats_have_every_metric_and_pass_the_checks(three: Watched) -> None:
    async with three.client() as client:
        for name in ODD_NAMES:
            await client.queue.enqueue(name, b"x")
            await client.queue.set_limits(name, max_messages=9, max_bytes=9)
        await client.namespaces.set_limit("default", max_bytes=1 << 30)
        await client.stream.append("events", b"x")
        await client.stream.group_create("events", "mail")
        await client.start(App(edition=2).function(name="welcome")(lambda: None))
    names: set[str] = set()
    rare = {"flo_copy_progress_ratio", "flo_certificate_expiry_timestamp_seconds"}
    rare.add("flo_backup_last_cut_timestamp_seconds")

    async def has_all() -> bool:
        queues = set()
        for node in three.running.values():
            body, kind = await node.monitor.metrics("application/openmetrics-text")
            assert kind == OPENMETRICS
            samples = [s for f in text_string_to_metric_families(body.decode()) for s in f.samples]
            names.update(re.sub("_(bucket|count|sum)$", "", each.name) for each in samples)
            queues |= {each.labels["queue"] for each in samples if "queue" in each.labels}
        lacking = {each.name for each in METRICS} - names
        return len(queues) == len(ODD_NAMES) and lacking == rare

    await eventually("all metrics are there, and no two queues share a label", has_all)
    assert {"process_cpu_seconds_total", "process_resident_memory_bytes"} <= names
    for node in three.running.values():
        body, _ = await node.monitor.metrics("")
        assert await asyncio.to_thread(promtool, "check", "metrics", given=body) == ""


async def test_the_format_is_the_one_that_the_client_likes_best(one: Watched) -> None:
    await one.start(1)
    for accept, wanted in {
        "*/*": TEXT,
        "text/html,;q=x;;": TEXT,
        "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5": OPENMETRICS,
        "application/openmetrics-text;q=0.2, text/plain": TEXT,
        "application/openmetrics-text;q=0": TEXT,
    }.items():
        body, kind = await one.running[1].monitor.metrics(accept)
        assert (kind, body.endswith(b"# EOF\n")) == (wanted, wanted == OPENMETRICS), accept


async def test_requests_are_counted_once_by_their_outcome(one: Watched, client: FloClient) -> None:
    await client.kv.put("key", b"text")
    assert await client.kv.get("nothing") is None
    await client.kv.mget(["a", "b", "c"])
    with pytest.raises(FloError):
        await client.kv.incr("key")
    await client.queue.dequeue("empty", 1, DequeueOptions(block_ms=10))
    # The node makes further requests of this one.
    await client.worker.register("worker", ["action"])
    scrape = await one.scrape()
    counted = outcomes(scrape, "flo")
    assert {key: n for key, n in counted.items() if not re.match("cluster|ping", key[0])} == {
        ("kv.put", "ok"): 1,
        ("kv.get", "ok"): 1,
        ("kv.mget", "ok"): 1,
        ("kv.incr", "refused"): 1,
        ("queue.dequeue", "ok"): 1,
        ("worker.register", "ok"): 1,
    }
    assert {each.labels["door"] for each in scrape.of("flo_requests_total")} == {"flo"}
    assert scrape.sum("flo_request_duration_seconds_count", operation="kv.put") == 1
    assert scrape.sum("flo_request_duration_seconds_sum", operation="kv.put") > 0
    assert scrape.sum("flo_request_duration_seconds_count", operation="queue.dequeue") == 0
    assert scrape.sum("flo_partition_wait_seconds_count") >= 2
    assert scrape.sum("flo_refused_total") == 0


async def test_redis_commands_are_counted_by_name(one: Watched, client: FloClient) -> None:
    async with Redis(host="127.0.0.1", port=one.ports[1]) as redis:
        await asyncio.gather(*(redis.set(f"key-{n}", "text") for n in range(8)))
        pipeline = redis.pipeline(transaction=False)
        await pipeline.get("key-0").incr("key-0").get("nothing").echo("x").execute(False)
        await redis.pipeline().incr("n").incr("n").execute()
        await redis.dbsize()
        with pytest.raises(ResponseError):
            await redis.execute_command("MADE-UP")
        scrape = await one.scrape()
    counted = outcomes(scrape, "resp")
    assert counted.pop(("unknown", "refused")) >= 1
    assert {key: n for key, n in counted.items() if not re.match("client|hello", key[0])} == {
        ("set", "ok"): 8,
        ("get", "ok"): 2,
        ("incrby", "refused"): 1,
        ("echo", "ok"): 1,
        ("multi", "ok"): 1,
        ("incrby", "ok"): 2,
        ("exec", "ok"): 1,
        ("dbsize", "ok"): 1,
    }
    assert scrape.sum("flo_request_duration_seconds_count", door="resp", operation="set") == 8
    assert scrape.sum("flo_connections", door="resp") >= 1
    assert not [each for each in scrape.samples if "redis" in each.labels.get("operation", "")]


async def test_waiting_requests_and_refused_connections(one: Watched) -> None:
    await one.start(1, limits=replace(LIMITS, connections_max=1))
    async with one.client() as client:
        waiting = asyncio.create_task(
            client.queue.dequeue("mail", 1, DequeueOptions(block_ms=60_000))
        )
        await shows(one, 1, "flo_waiting_requests", door="flo")
        _, writer = await asyncio.open_connection("127.0.0.1", one.ports[1])
        await shows(one, 1, "flo_refused_total", reason="connections")
        writer.close()
        await client.queue.enqueue("mail", b"x")
        await waiting
        await shows(one, 0, "flo_waiting_requests")


async def test_queues_groups_and_runs(one: Watched, client: FloClient) -> None:
    for _ in range(3):
        await client.queue.enqueue("mail", b"x")
        await client.stream.append("events", b"x")
    await client.queue.dequeue("mail", 1)
    await client.stream.group_create("events", "audit")
    await client.stream.group_read("events", "audit", "me", StreamGroupReadOptions(count=1))
    app = App(edition=2)

    @app.function
    async def welcome(ctx) -> None: ...

    await client.start(welcome)
    scrape = await shows(one, 1, "flo_runs", state="ready")
    mail = scrape.of("flo_queue_messages", namespace="default", queue="mail")
    states = {each.labels["state"]: each.value for each in mail}
    assert states == {"ready": 2, "delayed": 0, "leased": 1, "dead": 0}
    group = {"namespace": "default", "stream": "events", "group": "audit"}
    assert scrape.sum("flo_group_lag_records", **group) == 2
    assert scrape.sum("flo_group_pending_records", **group) == 1
    await client.stream.delete("events", force=True)
    await shows(one, 0, "flo_group_lag_records")


def _job(name: str):
    return App(edition=2).function(name=name)(lambda: None)


@pytest.mark.nightly
async def test_each_run_and_end_of_a_function_is_counted_by_one_node(three: Watched) -> None:
    app = App(edition=2)

    @app.function(attempts=1)
    async def divide(divisor: int) -> float:
        return 1 / divisor

    async def summed(name: str, label: str) -> dict[str, float]:
        sums = Counter()
        for node in three.running:
            for each in (await three.scrape(node)).of(name, namespace="default", function="divide"):
                sums[each.labels[label]] += each.value
        return dict(+sums)

    async def are_counted() -> bool:
        return await summed("flo_function_runs", "state") == {"completed": 20, "failed": 10}

    async with three.client() as client, client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        for number in range(30):
            await client.start(divide, number % 3)
        await eventually("all runs have ended", are_counted)
        worker.stop()
        await working
    ends = await summed("flo_function_ends_total", "outcome")
    # An end in the first entries of a new leader is not counted.
    assert 0 < ends["completed"] <= 20
    assert 0 < ends["failed"] <= 10
    await three.running[1].monitor.hand_over()
    await eventually("the new leaders count the runs", are_counted)
    assert await summed("flo_function_ends_total", "outcome") == ends


async def test_a_restarted_node_counts_no_earlier_end(one: Watched, client: FloClient) -> None:
    for _ in range(3):
        await (await client.start(_job("welcome"))).cancel()
    await shows(one, 3, "flo_function_ends_total", function="welcome", outcome="cancelled")
    await one.stop(1)
    await one.start(1)
    scrape = await shows(one, 3, "flo_function_runs", function="welcome")
    assert scrape.sum("flo_function_ends_total") == 0


async def test_the_wait_of_the_oldest_ready_run(one: Watched, client: FloClient) -> None:
    async def waited(function: str, least: float) -> float:
        found = []

        async def is_reached() -> bool:
            scrape = await one.scrape()
            found[:] = scrape.of("flo_function_oldest_ready_seconds", function=function)
            is_ready = scrape.sum("flo_function_runs", function=function, state="ready")
            return bool(is_ready and found[0].value >= least)

        await eventually(f"{function} has waited {least} s", is_reached)
        return found[0].value

    oldest = await client.start(_job("welcome"))
    await client.start(_job("remind"), delay="1h")
    one.clocks[1].skipped_s += 3600
    for _ in range(24):  # They go first, in every partition.
        await client.start(_job("welcome"), priority=200)
    assert await waited("welcome", 3600) < 4200
    assert await waited("remind", 0) < 600, "a delay is no wait for a worker"
    one.clocks[1].skipped_s += 1200
    assert await waited("remind", 1200) < 1800
    await oldest.cancel()
    await shows(one, 24, "flo_function_runs", function="welcome", state="ready")
    assert await waited("welcome", 1200) < 1800


async def test_functions_beyond_the_limit_have_no_series_of_their_own(
    one: Watched, client: FloClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.monitor.function_metrics.FUNCTIONS_MAX", 2)
    for name, ready in {"a": 0, "b": 1, "c": 3, "d": 2}.items():
        await (await client.start(_job(name))).cancel()
        await one.scrape()
        for _ in range(ready):
            await client.start(_job(name))
    scrape = await shows(one, 5, "flo_function_runs", state="ready")
    assert {each.labels["function"] for each in scrape.of("flo_function_runs")} == {"c", "d"}
    assert scrape.sum("flo_metrics_omitted", kind="function") == 2

    async def ends() -> dict[str, float]:
        found = (await one.scrape()).of("flo_function_ends_total", outcome="cancelled")
        return {each.labels["function"]: each.value for each in found}

    assert await ends() == {"a": 1, "b": 1, "": 2}
    one.clocks[1].skipped_s += 3600
    await (await client.start(_job("d"))).cancel()
    assert await ends() == {"b": 1, "d": 1, "": 2}


async def test_a_scrape_for_some_namespaces_names_no_other_function(
    one: Watched, client: FloClient
) -> None:
    await (await client.start(_job("welcome"))).cancel()
    async with one.client(namespace="secret") as other:
        await (await other.start(_job("payroll"))).cancel()
    await shows(one, 2, "flo_function_runs")
    body, _ = await one.running[1].monitor.metrics("", frozenset([b"default"]))
    assert b"payroll" not in body
    assert b"secret" not in body
    for name in ("flo_function_runs", "flo_function_ends_total"):
        assert Scrape(body).sum(name, function="welcome") == 1


async def test_only_the_largest_queues_are_shown(
    one: Watched, client: FloClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.monitor.survey.SHOWN_MAX", 2)
    names = [f"queue-{n}" for n in range(600)] + ["queue-77", "queue-301"]
    await asyncio.gather(*(client.queue.enqueue(name, b"x") for name in names))
    # A scrape that cannot wait gets what an earlier one has begun.
    monkeypatch.setattr("cluster.monitor.survey.WAIT_S", 0.0)
    scrape = await shows(one, 598, "flo_metrics_omitted", kind="queue")
    ready = scrape.of("flo_queue_messages", state="ready")
    assert {each.labels["queue"]: each.value for each in ready} == {"queue-77": 2, "queue-301": 2}


async def test_scrapes_share_their_work_and_outlive_a_client_that_leaves(one: Watched) -> None:
    await one.start(1)
    monitor = one.running[1].monitor
    leaving, *staying = [asyncio.create_task(monitor.metrics("")) for _ in range(3)]
    await asyncio.sleep(0)
    leaving.cancel()
    first, second = await asyncio.gather(*staying)
    assert first[0] is second[0]


async def test_a_node_that_stops_is_not_ready(one: Watched, client: FloClient) -> None:
    node = one.running[1]
    assert (await one.scrape()).sum("flo_ready") == 1
    await node.hand_over()
    assert one.issues(1) == ["this node is stopping"]
    await one.stop(1)
    after = Scrape((await node.monitor.metrics(""))[0])
    assert [each.value for each in after.of("flo_ready")] == [0]


@pytest.mark.nightly
async def test_rates_are_those_of_all_nodes(three: Watched, monkeypatch) -> None:
    monkeypatch.setattr("cluster.monitor.monitor.SAMPLE_EVERY_S", 0.2)
    for clock in three.clocks.values():
        clock.skipped_s += 5
    monitor = three.running[1].monitor
    async with (
        Redis(host="127.0.0.1", port=three.ports[2]) as redis,
        repeating(lambda: redis.get("key")),
    ):
        await until(lambda: any(each["p99_ms"] for each in monitor.rates()), "node 1 knows")
    assert not outcomes(await three.scrape(1), "resp")
    sample = next(each for each in monitor.rates() if each["p99_ms"])
    assert sample["requests_per_s"] > 0
    assert 0 < sample["p50_ms"] <= sample["p99_ms"]


@pytest.mark.nightly
async def test_leaderships_that_were_handed_over_come_back_later(
    three: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.membership.leadership._STABLE_S", 0.2)
    preferred = three.running[1].partitions[0].group.config.replicas[0]
    monitor = three.running[preferred].monitor

    async def leads_nothing() -> bool:
        return await monitor.hand_over() == []

    def who_knows() -> int:
        return sum(preferred in each._parts.leadership.resting for each in three.running.values())

    await eventually("it has handed over", leads_nothing)
    await until(lambda: who_knows() == 2, "the others know that it rests")
    three.clocks[preferred].skipped_s += 60
    three.clocks[preferred].wall_ahead_s -= 60
    await until(lambda: not who_knows() and 0 in three.leads(preferred), "it leads again")


def test_a_node_that_is_not_scraped_does_not_load_the_library() -> None:
    script = "import sys, cluster.process; sys.exit('prometheus_client' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", script], check=False).returncode == 0


async def test_http_requests_count_as_their_operations(one: Watched, client: FloClient) -> None:
    base_url = f"http://{one.endpoints}"
    async with httpx.AsyncClient(base_url=base_url, timeout=30, trust_env=False) as http:
        assert (await http.put("/v1/kv/key", content=b"value")).is_success
        assert (await http.get("/ready")).is_success
        counted = outcomes(Scrape((await http.get("/metrics")).content), "http")
    assert {key: n for key, n in counted.items() if not re.match("cluster|ping", key[0])} == {
        ("kv.put", "ok"): 1
    }
