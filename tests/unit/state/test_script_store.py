"""The replicated texts of scripts."""

from hashlib import sha1

import pytest

from cluster.primitives.redis.scripts.store import SCRIPTS_MAX, STORE_BYTES_MAX
from cluster.state.store import Table
from flo.wire.messages.redis import SCRIPTED, TAGGED
from tests.unit.state.helpers import START_MS
from tests.unit.state.redis_bench import RedisBench, in_round, native, redis
from tests.unit.state.stream_kit import Bounds, create


@pytest.fixture
def bench():
    return RedisBench()


def stored(bench, *texts):
    return bench(["SCRIPT", "EXISTS", *[sha1(each.encode()).hexdigest() for each in texts]])


def test_effects_find_a_record_that_retention_removes_in_their_entry(bench):
    bench.one(native(create(bounds=Bounds(max_age_s=1), stream=b"s")))
    old = bench("XADD s * n old")
    bench("XADD s * n new", at_ms=900)
    bench("XGROUP CREATE s g 0", at_ms=900)
    script = "return redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', 1, 'STREAMS', 's', '>')"
    with bench.replica.view() as (txn, _):
        effects = bench.replica.begin_round(txn, START_MS + 1500).run(
            redis(["EVAL", script, 0], flags=TAGGED | SCRIPTED)
        )
    assert old in bench.one(effects, at_ms=1500)[2][0]
    ((_, ((_, fields),)),) = bench("XREADGROUP GROUP g c STREAMS s >", at_ms=1500)
    assert (fields, bench("XLEN s", at_ms=1500)) == ([b"n", b"new"], 1)


def test_the_oldest_scripts_of_eval_go_first(bench):
    in_round(bench, "EVAL return(1) 0", "SCRIPT LOAD return(2)", "EVAL return(3) 0")
    in_round(bench, "SCRIPT LOAD return(1)")
    bench.run(*[redis(f"FLO.SCRIPT --{each} e") for each in range(SCRIPTS_MAX - 1)])
    assert stored(bench, "return(1)", "return(2)", "return(3)", "--0", "--1") == [1, 1, 0, 0, 1]
    assert len(bench.rows(Table.ELEMENTS)) == 3 * SCRIPTS_MAX
    bench.audit()


def test_the_bytes_of_the_store_are_bounded(bench):
    texts = [f"--{each}".ljust(1 << 20) for each in range((STORE_BYTES_MAX >> 20) + 2)]
    for text in texts:
        bench(["FLO.SCRIPT", text, "l"])
    assert stored(bench, *texts) == [0, 0] + [1] * (len(texts) - 2)
    assert "at most 1048576" in in_round(bench, ["EVAL", texts[0] + " ", 0])[0].message
    bench.audit()


def test_scripts_outlast_their_keys_and_a_restart_until_they_are_flushed(bench):
    sha = in_round(bench, "SCRIPT LOAD return(7)")[0]
    bench("FLUSHDB")
    bench.crash()
    assert in_round(bench, ["EVALSHA", sha, 0]) == [7]
    assert bench("SCRIPT FLUSH") == b"OK"
    assert in_round(bench, ["EVALSHA", sha, 0])[0].message.startswith("NOSCRIPT")
    bench.audit()
    assert not bench.rows(Table.ELEMENTS)


def test_a_log_entry_runs_no_lua(bench):
    assert "SCRIPTED" in bench("EVAL return(1) 0").message
    sha = bench("FLO.SCRIPT ( l")
    assert "Error compiling" in in_round(bench, ["EVALSHA", sha, 0])[0].message
