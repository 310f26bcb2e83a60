"""Scripts on one node: the libraries beside those of Redis, and where the two differ."""

from contextlib import closing
from hashlib import sha1
from random import Random
from secrets import randbits

import pytest

from tests.resp.comparison import SPREAD, Comparison
from tests.resp.connection import Connection
from tests.resp.grammar_scripts import expression
from tests.resp.scenarios import Step

SAME = (
    "rawset(_G, 'a', 1)",
    "table.insert(string, 1)",
    "getmetatable('').__index = 1",
    "KEYS[1] = 2 return KEYS",
    "return {verbatim_string = {format = 'm', string = 'a'}}",
    "redis.setresp(3) redis.call('hset', 'h', 'a', 1) return redis.call('hgetall', 'h')",
    "redis.setresp(3) redis.call('sadd', 's', 'a') return redis.call('smembers', 's')",
    "return cjson.encode(redis.pcall('incrby', 'a', 'x'))",
    "return setmetatable({}, {__index = function(t, k) return k == 1 and 5 or nil end})",
    "local function f()\nerror('a', 2) end\n\nf()",
    "local call = redis.call\nlocal function f()\nreturn call('x') end\nreturn f()",
    "return {pcall(cjson.decode, '{'), pcall(nil), pcall(error, {err = 'x'})}",
    "local t = {} t[1] = t return cjson.encode(t)",
    "local t = {} t[1] = t return cmsgpack.pack(t)",
    "return cjson.decode(string.rep('[', 1001))",
    "return {redis.replicate_commands(), redis.log(redis.LOG_DEBUG, 'a', 1), redis.set_repl(3)}",
    "redis.log(9, 'a')",
    "local t = {3, 1, 2} table.sort(t) table.insert(t, 1, 9) return {table.remove(t, 2), t}",
    "local t = {} for i = 1, 9000 do t[i] = i end return table.concat(t, ',', 5)",
    "return {table.maxn({[7] = 1}), table.foreachi({4}, math.max), table.foreach({4}, math.min)}",
    "return {struct.size('!bi'), struct.unpack('Bc0', '\\2abc')}",
    "return #cjson.encode(string.rep('a\\n', 40000))",
    "return {" + "1, " * 26_000 + "}",
    "#!lua flags=allow-oom,x\n",
    "#!lua name=x\n",
    "#!js\n",
    "\x1bLua",
)
DIFFERENT = {
    "return loadstring('return 1')()": b"nonexistent global variable 'loadstring'",
    "return type(coroutine)": b"nonexistent global variable 'coroutine'",
    "return next(string) and 'listed' or 'hidden'": b"hidden",
    "local function f(a, b, c, d, ...) end": b"more than 3 parameters before '...'",
    "local function f(n) if n > 0 then return f(n - 1) end end f(30000)": b"nested too deeply",
    "return redis.call('select', 0)": b"not allowed from script",
    "redis.set_repl(redis.REPL_NONE)": b"Flo replicates every write",
    "cjson.encode_max_depth(1000)": b"attempt to call field 'encode_max_depth'",
    "return redis.REDIS_VERSION": b"7.2.0",
}


def sha_of(text):
    return sha1(text).hexdigest()


def evaluations(scripts):
    return [Step(0, (b"EVAL", each.encode(), b"0", b"given"), True) for each in scripts]


def test_same_replies(ports, protocol):
    Comparison(ports, protocol).check(evaluations(SAME))


@pytest.mark.parametrize("count", [400, pytest.param(20_000, marks=pytest.mark.long)])
def test_libraries_agree(ports, protocol, count, only_seed):
    seed = only_seed or (protocol if count == 400 else randbits(48))
    rng = Random(seed)
    for _ in range(count // 200):
        scripts = [f"return {expression(rng)}" for _ in range(200)]
        Comparison(ports, protocol).check(evaluations(scripts), f"--seed {seed}")


@pytest.mark.parametrize(("script", "expected"), DIFFERENT.items())
def test_differs(redis, flo, script, expected):
    assert expected in flo.call("EVAL", script.encode(), b"0").raw
    assert expected not in redis.call("EVAL", script.encode(), b"0").raw


def test_each_database_has_its_own_scripts(flo):
    sha = flo.call("SCRIPT LOAD", b"return 'of 0'").text.decode()
    flo.call("SELECT 1")
    assert flo.call(f"EVALSHA {sha} 0").text.startswith(b"NOSCRIPT")
    flo.call("SCRIPT FLUSH")
    flo.call("SELECT 0")
    assert flo.call(f"EVALSHA {sha} 0").text == b"of 0"


def test_a_read_stores_no_script(flo):
    assert flo.call("EVAL_RO", b"return 'read'", b"0").text == b"read"
    assert flo.call("SCRIPT EXISTS", sha_of(b"return 'read'").encode()).texts == [b"0"]


def test_time_stands_still_and_random_numbers_move_on(flo):
    script = (
        b"local t = redis.call('time') for _ = 1, 2e5 do end"
        b" return {t, redis.call('time'), math.random(1e9)}"
    )
    replies = [flo.call("EVAL", script, b"0").items for _ in range(3)]
    assert all(before == after for before, after, _ in replies)
    assert len({drawn for _, _, drawn in replies}) > 1


def test_a_spread_namespace_has_scripts_in_every_partition(flo_port):
    text, keys = b"return redis.call('incr', KEYS[1])", [f"spread{each}" for each in range(20)]
    with closing(Connection(flo_port)) as client:
        client.call(f"SELECT {SPREAD}")
        assert client.call("EVAL", text, b"1", b"one").text == b"1"
        assert client.call(f"SCRIPT EXISTS {sha_of(text)}").texts == [b"0"]
        assert client.call("SCRIPT LOAD", text).text.decode() == sha_of(text)
        assert client.call(f"SCRIPT EXISTS x {sha_of(text)}").texts == [b"0", b"1"]
        assert {client.call(f"EVALSHA {sha_of(text)} 1 {key}").text for key in keys} == {b"1"}
        assert client.call(f"EVALSHA {sha_of(text)} 20 {' '.join(keys)}").text[:9] == b"CROSSSLOT"
        undeclared = b"for i = 0, 19 do redis.call('get', 'spread' .. i) end"
        assert client.call("EVAL", undeclared, b"1", b"one").text[:9] == b"CROSSSLOT"
        assert client.call("SCRIPT LOAD (").text.startswith(b"ERR Error compiling")
        assert client.call("SCRIPT FLUSH").text == b"OK"
        assert {client.call(f"EVALSHA {sha_of(text)} 1 {key}").text[:8] for key in keys} == {
            b"NOSCRIPT"
        }
