"""The RESP handler without sockets: requests that it makes, and what it says when they are
refused."""

from random import Random

import pytest

from cluster.config.node import NodeConfig
from cluster.gate import refusals
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.gate import AccessGate
from cluster.gate.grants import Grant
from cluster.levels import BARRED_CHANNELS
from cluster.primitives.redis.replies import bulks
from cluster.protocols.handler import DirectReply
from cluster.protocols.resp.client import RespServerState
from cluster.protocols.resp.errors import not_served
from cluster.protocols.resp.handler import RespHandler
from cluster.protocols.resp.table import GROUPS
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.access import WRITE
from flo.wire.messages.core import KvGet
from flo.wire.messages.redis import RedisRead, RedisReplies, RedisWrite
from flo.wire.resp import decode_reply
from flo.wire.status import Ran, Reason, Refusal
from scripts.generate_redis_commands import PAGE, page
from tests.support.absent_commands import ABSENT, EXCEPTIONS, is_absent
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.redis_bench import words_of

NO_LEADER = refusals.no_leader(3, 3, [])
UNKNOWN = refusals.no_answer_in_time(3)
FULL = Refusal(Reason.WRITES_STOPPED, Ran.NO, "the disk is full")


class Connection:
    """Implements `FramedPeerConnection`. `instead` has answers for the next requests; None lets one
    run."""

    def __init__(self):
        self.cluster = SmallCluster(wal_config=WalConfig(segment_bytes=8 << 20))
        config = NodeConfig("unused", partition_count=4, redis_databases={5: "cache"})
        self.caller = AccessGate().enter("resp", ConnectionOrigin("127.0.0.1"))
        self.server = RespServerState(config, self.cluster.clock, Random(0))
        self.handler = RespHandler(self.server, self.cluster.nodes[1].router, self)
        self.room = 1 << 30

    def address(self, end):
        return "127.0.0.1:9000"

    def has_capacity(self, nbytes):
        return nbytes <= self.room

    def __call__(self, *commands, instead=()):
        data, replies = b"".join(bulks(words_of(each)) for each in commands), b""
        instead, self.requests = iter(instead), []
        self.handler.begin_anew()
        while data or self.handler.has_backlog:
            for item in self.handler.receive(data):
                if isinstance(item, DirectReply):
                    replies += item.answer
                else:
                    self.requests.append(type(item.body))
                    replies += item.encode(next(instead, None) or self.cluster.run(item.body))
            data = b""
        decoded = decode_reply(b"*%d\r\n" % len(commands) + replies)
        return [getattr(each, "message", each) for each in decoded]


@pytest.fixture
def send():
    return Connection()


def heads(replies):
    return [each.partition(":")[0] if isinstance(each, str) else each for each in replies]


def test_a_pipeline_shares_requests_and_reads_need_no_entry(send):
    replies = send("GET a", "INCR a", "GET a", "PING", "GET a", "TTL a")
    assert replies == [None, 1, b"1", b"PONG", b"1", -1]
    assert send.requests == [RedisWrite, RedisRead]


def test_what_a_partition_puts_off_is_sent_again(send):
    later = [RedisReplies(())] * 2
    assert send("INCR a", "INCR a", "INCR a", instead=later) == [1, 2, 3]
    assert send("MULTI", "INCR a", "ECHO x", "EXEC", instead=later)[-1] == [4, b"x"]


@pytest.mark.parametrize(
    ("refusal", "head"),
    [
        (NO_LEADER, "LOADING not run"),
        (refusals.TOO_MANY_CALLS, "LOADING not run"),
        (refusals.no_session(UNKNOWN), "LOADING not run"),
        (UNKNOWN, "ERR outcome unknown"),
        (FULL, "MISCONF not run"),
        (refusals.not_served("this"), "ERR not run"),
    ],
)
def test_the_first_word_says_whether_to_try_again(send, refusal, head):
    long = ["SET", "a", b"1" * 9000]
    assert heads(send(long, instead=[refusal])) == [head]
    assert heads(send("MULTI", long, "EXEC", instead=[refusal]))[-1] == head
    assert send("INCR a") == [1]


def test_a_pipeline_that_may_be_repeated_has_published_nothing(send):
    assert heads(send("PUBLISH a 1", "INCR a", instead=[NO_LEADER])) == [0, "TRYAGAIN not run"]
    behind = send("INCR a", "PUBLISH a 1", "PUBLISH a 2", instead=[NO_LEADER])
    assert heads(behind) == ["LOADING not run"] * 3
    behind = send("INCR a", "MULTI", "PUBLISH a 1", "EXEC", instead=[NO_LEADER])
    assert heads(behind)[-1] == "LOADING not run"


def test_only_a_pipeline_of_which_nothing_ran_may_be_repeated(send):
    pipeline = "INCR a", "PING", "INCR a"
    assert heads(send(*pipeline, instead=[NO_LEADER]))[::2] == ["LOADING not run"] * 2
    assert heads(send(*pipeline, instead=[None, NO_LEADER]))[::2] == [1, "TRYAGAIN not run"]
    after_unknown = heads(send(*pipeline, instead=[UNKNOWN]))[::2]
    assert after_unknown == ["ERR outcome unknown", "TRYAGAIN not run"]
    assert set(heads(send(*["INCR a"] * 1000, instead=[NO_LEADER]))) == {"TRYAGAIN not run"}
    assert send("GET a") == [b"1"]


def test_the_late_end_of_a_long_pipeline_may_not_be_repeated(send):
    send(*["INCR a"] * 300)
    assert heads(send("INCR a", instead=[NO_LEADER])) == ["TRYAGAIN not run"]
    assert heads(send("INCR a", instead=[NO_LEADER])) == ["LOADING not run"]


@pytest.mark.parametrize("keys", ["a", "a b\x00"], ids=["refused", "invalid"])
def test_nothing_runs_after_a_watch_that_failed(send, keys):
    send(f"WATCH {keys}", instead=[NO_LEADER])
    assert send("MULTI", "INCR a", "EXEC", "GET a")[2:] == [None, None]


def test_info_needs_no_leader(send):
    assert send("SET a 1 EX 9", "INFO keyspace")[1].endswith(b"db0:keys=1,expires=1,avg_ttl=0\r\n")
    assert b"loading:0" in send("INFO", instead=[NO_LEADER] * 16)[0]


def test_reads_are_refused_and_writes_run_when_too_much_is_unread(send):
    send.room = 0
    assert heads(send("INCR a") + send("GET a")) == [1, "LOADING not run"]


def test_a_number_may_stand_for_a_namespace_with_spread_keys(send):
    assert send("SELECT 5", "MSET a 1 b 2 c 3 d 4", "DBSIZE")[2] == 4
    assert send.cluster.run(KvGet(b"cache", b"c")).value == b"3"
    assert send("MSETNX a 1 b 2 c 3 d 4")[0].startswith("CROSSSLOT 'a' and '")
    assert "numbered databases only" in send("FLUSHDB")[0]
    assert heads(send("DEL a b c d", instead=[None, NO_LEADER])) == ["ERR outcome unknown"]


@pytest.mark.parametrize(("level", "left"), [(BARRED_CHANNELS, None), (BARRED_CHANNELS - 1, b"1")])
def test_leaders_at_other_nodes_refuse_a_scripts_message_if_all_know_how(send, level, left):
    send.server.level = lambda: level
    send.caller.grant = Grant("app", 0, {b"cache": WRITE})
    script = "EVAL redis.call('publish',ARGV[1],'m');redis.call('set',KEYS[1],1) 1"
    send("SELECT 5")
    for key in "abcd":
        reply, value = send(f"{script} {key} __keyevent@0__:del", f"GET {key}")
        assert (reply.split()[0], value) == ("NOPERM", left)
        assert send(f"{script} {key} __keyevent@5__:del", f"GET {key}") == [None, b"1"]


@pytest.mark.parametrize(("database", "then"), [("5", "0"), ("default", "default")])
def test_flushall_empties_the_databases_and_skips_spread_namespaces(send, database, then):
    send("SET flushed 1", f"SELECT {database}", "SET kept 1", f"SELECT {then}")
    assert send("FLUSHALL", "SELECT 0", "DBSIZE") == [b"OK", b"OK", 0]
    assert send(f"SELECT {database}", "GET kept") == [b"OK", b"1"]


@pytest.mark.parametrize(
    ("commands", "runs"),
    [
        (["GET a"] * 9999, True),
        (["GET a"] * 10_000, False),
        ([["SET", "b", bytes(1 << 20)]], True),
        ([["SET", "b", bytes(600_000)]] * 2, False),
    ],
)
def test_limits_of_a_transaction_below_level_19(send, commands, runs):
    send.cluster.nodes[1].router.admission.large_redis.level = lambda: 18
    *_, done, value = send("MULTI", "INCR a", *commands, "EXEC", "GET a")
    assert (value == b"1") == runs
    assert runs or done.startswith("ERR not run: a transaction has at most 10000 commands")
    assert runs or done.endswith("after the upgrade of all nodes to Flo 0.17.0")


@pytest.mark.extended
def test_randomkey_reaches_all_of_many_keys(send):
    keys = [f"user:{number}" for number in range(40)]
    send(*(f"SET {key} 1" for key in keys))
    assert set(send(*["RANDOMKEY"] * 2500)) == {key.encode() for key in keys}


def test_commands_that_are_not_served_name_a_remedy(send):
    script, setting, module = send("FCALL x 0", "config set a b", "JSON.GET a")
    assert script.startswith("ERR 'FCALL' is not served by Flo: ")
    assert setting.startswith("ERR 'CONFIG SET a' is not served by Flo: it sets only notify-")
    assert module.startswith("ERR 'JSON.GET' is not served")
    served = [row.name for rows in GROUPS.values() for row in rows if not row.is_sub]
    assert not [name for name in served if not_served((name.encode(),))]


def test_the_documentation_lists_the_table():
    assert PAGE.read_text() == page(), "run make generate"


def test_what_the_manual_lists_as_absent_is_not_served():
    served = {row.name for rows in GROUPS.values() for row in rows}
    assert not [name for name in served if is_absent(name)], "see docs/compatibility/redis.md"
    assert served >= EXCEPTIONS
    assert not [name for name in ABSENT if not not_served(tuple(name.encode().split(b"|")))]
