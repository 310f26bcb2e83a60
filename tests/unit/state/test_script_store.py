"""The replicated texts of scripts."""

from hashlib import sha1

import pytest

from cluster.primitives.redis.script_store import SCRIPTS_MAX, STORE_BYTES_MAX
from cluster.state.store import Table
from flo.wire.redis_messages import SCRIPTED, TAGGED
from flo.wire.resp import decode_reply
from tests.unit.state.redis_bench import RedisBench, redis


@pytest.fixture
def bench():
    return RedisBench()


def in_round(bench, *commands):
    with bench.replica.view() as (txn, stamp_ms):
        effects = bench.replica.begin_round(txn, stamp_ms).run(
            redis(*commands, flags=TAGGED | SCRIPTED)
        )
    return [decode_reply(each) for each in bench.one(effects)[2]]


def stored(bench, *texts):
    return bench(["SCRIPT", "EXISTS", *[sha1(each.encode()).hexdigest() for each in texts]])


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
