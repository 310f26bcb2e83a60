"""`python -m bench redis` measures what it says."""

from itertools import repeat

import pytest
import redis
from click.testing import CliRunner

from bench.__main__ import main
from bench.harness.isolated_env import NotInstalledError
from bench.load.rows import row
from bench.load.window import MeasurementWindow, WindowResult
from bench.peers import PEERS, LoadParameters
from bench.resp import load
from bench.resp.cross_check import line
from bench.scenarios.results import load as load_results
from tests.support.prerequisites import require_packages
from tests.support.redis_server import redis_server


@pytest.fixture(autouse=True)
def few_keys(monkeypatch):
    monkeypatch.setattr(load, "KEYS", 100)


def test_all_systems_are_measured_in_one_run(tmp_path):
    with require_packages():
        if reason := PEERS["redis"].missing():
            raise NotInstalledError(reason)
    file = tmp_path / "redis.json"
    short = ["--outstanding=32", "--count=100", "--warmup=0", "--repetitions=1"]
    ended = CliRunner().invoke(main, ["redis", *short, f"--dir={tmp_path}", f"--json={file}"])
    assert ended.exit_code == 0, ended.output
    measured = {}
    for each in load_results(file)["rows"]:
        measured.setdefault(each["system"], []).append(each["operation"])
        assert each["errors"] == 0
        assert 0 < each["p50_ms"] <= each["p99_ms"]
        is_checked = each["system"] == "redis" and each["operation"] in load.SINGLE
        assert (each.get("redis_benchmark_ops_s", 0) > 0) == is_checked
    with_scripts = ["list", "lock", "set-locks"]
    assert measured == {
        "flo": ["set", "get", "incr", "zadd", "pipeline", *with_scripts, "set-endless"],
        "flo-other": ["set", "get"],
        "redis": ["set", "get", "incr", "zadd", "pipeline", *with_scripts],
        "redis-wait": ["set", "incr", "zadd", "pipeline", *with_scripts],
    }
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--operations pipeline --outstanding 1", "--outstanding 16 or more"),
        ("--outstanding 1001", "expected 1 to 1000"),
        ("--systems etcd", "choose from flo, flo-other, redis, redis-wait"),
    ],
)
def test_bad_options_are_refused(options, message):
    ended = CliRunner().invoke(main, ["redis", *options.split()])
    assert ended.exit_code == 2
    assert message in ended.output


async def test_every_zadd_changes_the_set():
    with redis_server() as port, redis.Redis("127.0.0.1", port) as client:
        await load.Endpoint("", port, float).sample(
            "zadd", LoadParameters(1, MeasurementWindow(0, 0, 500), 8)
        )
        info = client.info("all")
    assert info["rdb_changes_since_last_save"] == info["cmdstat_zadd"]["calls"] > 500


class Written(list):
    write = list.append


@pytest.mark.parametrize(
    ("replies", "errors"),
    [
        (b"+OK\r\n+OK\r\n:1\r\n", 0),
        (b"+OK\r\n-LOADING not run\r\n:1\r\n", 1),
        (b"$-1\r\n:7\r\n:1\r\n", 1),
        (b"+OK\r\n+OK\r\n:0\r\n", 2),
    ],
)
async def test_a_request_ends_with_its_last_reply(replies, errors):
    sample, written = WindowResult(), Written()
    link = load.RespPipelineConnection(sample, repeat(b"command "), b"+OK\r\n", waits=True)
    link.connection_made(written)
    link.begin(2)
    for byte in replies:
        assert len(written) == 1
        link.data_received(bytes([byte]))
    assert written == 2 * [b"command command *3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"]
    assert (len(sample.latencies), sample.errors) == (2 - errors, errors)


@pytest.mark.parametrize(
    ("cores", "other", "end"),
    [(0.5, 900, "0.50"), (0.95, 900, "0.50   ! the generator"), (0.5, 2000, "0.25   ! the")],
)
def test_a_generator_that_may_limit_redis_is_named(cores, other, end):
    flo, single = (
        row("", "set", "leaders", 64, [WindowResult(1, 0, [0.001] * count, client_cpu_s=cores)])
        for count in (500, 1000)
    )
    printed = line(single | {"redis_benchmark_ops_s": other}, flo)
    assert printed.split(maxsplit=5)[5].startswith(end)
    assert ("!" in printed) == ("!" in end)
