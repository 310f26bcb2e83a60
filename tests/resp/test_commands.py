"""The table of commands, and what random scenarios do not compare."""

import time

import pytest

from tests.resp.areas import AREAS
from tests.resp.comparison import Comparison
from tests.resp.connection import words
from tests.resp.differences import DIFFERENCES
from tests.resp.grammar_pubsub import random_steps
from tests.resp.scenarios import Scenario, Step
from tests.support.absent_commands import ABSENT, is_absent

SCRIPTS = (
    "TIME; HELLO; HELLO 3; GET a; HELLO 2 SETNAME mine; GET a; CLIENT GETNAME",
    "HELLO 4; HELLO x; HELLO 3 X; HELLO 3 AUTH default; GET a",
    "AUTH default any; AUTH a b c",
    "CLIENT NO-EVICT ON; CLIENT NO-EVICT X",
    "CLIENT KILL ID 99999999; CLIENT LIST ID 99999999",
    "CONFIG GET databases; CONFIG GET maxmemory-pol*; CONFIG GET nothing; INFO nothing",
    "CONFIG SET notify-keyspace-events q; CONFIG SET notify-keyspace-events E x",
    "COMMAND GETKEYS MSET a 1 b 2; COMMAND GETKEYS PING a; COMMAND GETKEYS GET a b",
    "COMMAND INFO nothing; COMMAND DOCS nothing",
    "ROLE; WAIT 0 0; WAIT x 0; FUNCTION FLUSH; MODULE LIST; SLOWLOG GET 0",
    "OBJECT ENCODING a; MEMORY USAGE a",
    "SET a 1; COPY a b DB 0; COPY a b DB 16; COPY a b DB x; COPY a b DB",
    "ZADD z 1 a 2 b; MULTI; SELECT 0; SCAN 0; ZSCAN z 0; TIME; EXEC",
    "MSET a 1 b 2 c 3; MULTI; SCAN 0 COUNT 100000; EXEC",
    "SET a 1; WATCH a; SET a 2; SET a 1; MULTI; EXEC",
    "WATCH a; SET a 1; DEL a; MULTI; EXEC; WATCH a; MULTI; EXEC",
    "WATCH a; SET a 1; FLUSHDB; MULTI; EXEC; WATCH a; FLUSHDB; MULTI; EXEC",
    "MULTI; SET a 1; FLUSHDB; SET a 2; DEL a; EXEC; WATCH a; MULTI; EXEC",
    "SET a 1; WATCH a; FLUSHALL; SET a 1; MULTI; EXEC",
    "ZADD z 1 a; WATCH z; RENAME z y; RENAME y z; MULTI; EXEC",
    "ZADD z 1 a; MULTI; COPY z y; FLUSHDB; ZADD z 2 b; FLUSHDB; ZADD y 3 c; DBSIZE; EXEC",
    "MULTI; SET a 1; QUIT",
    f"NOTHING a\0b {'k' * 130} c",
    *(script for area in AREAS for script in area.scripts),
)
TESTED_BELOW = words("client|id client|info command|count command|list")
MOSTLY_UNSERVED = words("object memory slowlog function module")
OF_REDIS_7_2 = {b"zrank": -3, b"zrevrank": -3, b"client|setinfo": 4, b"client|no-touch": 3}
"""Arities that are new in that version."""


def table_of(client, but=b"sentinel"):
    """Only a sentinel has that command: see test_sentinel.py."""
    rows = [row for row in client.call("COMMAND").items if row.items[0].text != but]
    subcommands = [each for row in rows for each in row.items[9].items]
    return {row.items[0].text: row.items for row in (*rows, *subcommands)}


@pytest.mark.parametrize("script", SCRIPTS)
def test_same_replies(ports, protocol, script):
    Comparison(ports, protocol).check([Step(0, words(each)) for each in script.split(";")])


def test_a_scan_in_a_transaction_may_end_early_in_a_sparse_table(ports):
    keys = [f"k{each}" for each in range(2000)]
    script = [f"MSET {' 1 '.join(keys)} 1", "MULTI", f"DEL {' '.join(keys[1:])}", "SCAN 0", "EXEC"]
    Comparison(ports, 2).check([Step(0, words(each)) for each in script])


def test_every_command_is_tested(flo):
    scripts = [*SCRIPTS, *(script for cases in DIFFERENCES.values() for script, _ in cases)]
    commands = [words(line) for script in scripts for line in script.split(";")]
    for seed in range(20):
        commands += [step.command for step in Scenario(seed, 2, is_spread=False).steps]
    commands += [command for _, pipeline in random_steps(0) for command in pipeline]
    tested = {b"|".join(each[:size]).lower() for each in commands for size in (1, 2)}
    assert not table_of(flo).keys() - tested - set(TESTED_BELOW)


def test_the_manual_lists_every_absent_command(redis, flo):
    theirs, ours = ({name.decode() for name in table_of(client)} for client in (redis, flo))
    assert theirs >= ABSENT
    assert not [name for name in theirs - ours if not is_absent(name) and "|help" not in name]


def test_arity_access_and_key_positions(redis, flo):
    def facts(row):
        access = {b"write", b"readonly"}.intersection(row[2].texts) if int(row[3].text) else None
        return access, [int(row[place].text) for place in (1, 3, 4, 5)]

    theirs, ours = table_of(redis), table_of(flo)
    for name in words("spublish ssubscribe sunsubscribe"):  # Redis Cluster routes them like keys.
        assert facts(ours.pop(name)) == (None, [int(theirs[name][1].text), 0, 0, 0])
    assert {name: int(ours.pop(name)[1].text) for name in OF_REDIS_7_2} == OF_REDIS_7_2
    assert {name: facts(ours[name]) for name in ours} == {
        name: facts(theirs[name]) for name in ours
    }


def test_wrong_number_of_arguments(ports, flo):
    steps = []
    for name, row in table_of(flo).items():
        arity, head = int(row[1].text), tuple(name.split(b"|"))
        if name not in (*OF_REDIS_7_2, *MOSTLY_UNSERVED):
            counts = (abs(arity) - 1 - len(head), arity + 1 - len(head))
            steps += [Step(0, head + (b"x",) * count) for count in counts if count >= 0]
    Comparison(ports, 2).check(steps)


def test_server_describes_itself_and_the_client(redis, flo):
    for client in (redis, flo):
        assert int(client.call("COMMAND COUNT").text) == len(client.call("COMMAND").items)
        assert set(client.call("COMMAND LIST").texts) == set(table_of(client, but=None))
        assert client.call("CLIENT INFO").text.startswith(b"id=%b " % client.call("CLIENT ID").text)
        fields = client.call("CLIENT INFO").text.split()
        assert set(words("name= db=0 flags=N sub=0 psub=0 multi=-1 resp=2")) <= set(fields)


@pytest.mark.parametrize("size", [3, 200])
def test_random_draws_come_from_the_data(redis, flo, size):
    scores = {b"m%d" % each: b"%d" % each for each in range(size)}
    for client in (redis, flo):
        client.call("MSET", *(word for pair in scores.items() for word in pair))
        keys = {client.call("RANDOMKEY").text for _ in range(60)}
        client.call("ZADD z", *(word for pair in scores.items() for word in reversed(pair)))
        members = {client.call("ZRANDMEMBER z").text for _ in range(60)}
        assert min(len(keys), len(members)) > 1
        assert keys | members <= scores.keys()
        for count in (2, size - 1, size + 1, -2 * size):
            texts = client.call(f"ZRANDMEMBER z {count} WITHSCORES").texts
            pairs = list(zip(texts[::2], texts[1::2], strict=True))
            assert set(pairs) <= scores.items()
            assert len(set(pairs) if count > 0 else pairs) == abs(min(count, size))


def test_expired_keys_leave_nothing_behind(redis, flo):
    def replies(client):
        for line in ("SET a 1", "ZADD z 1 old", "PEXPIRE a 20", "PEXPIRE z 20"):
            client.call(line)
        while client.call("EXISTS a z").text != b"0":
            time.sleep(0.005)
        script = "KEYS *; RANDOMKEY; INCR a; TTL a; ZADD z 2 new; ZRANGE z 0 -1; DBSIZE"
        return [client.call(line).raw for line in script.split(";")]

    assert replies(flo) == replies(redis)


def test_expiry_of_a_watched_key_aborts(redis, flo):
    for client in (redis, flo):
        while client.call("EXISTS a").text == b"0":  # Again if it expired before WATCH.
            for line in ("UNWATCH", "SET a 1 PX 200", "WATCH a"):
                client.call(line)
        while client.call("EXISTS a").text == b"1":
            time.sleep(0.02)
        client.call("MULTI")
        assert client.call("EXEC").raw == b"*-1\r\n"
