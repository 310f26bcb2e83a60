"""The sandbox of scripts by itself."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from greenlet import getcurrent, greenlet

from cluster.primitives.redis.lua.sandbox import Sandbox, sandbox, sha_of
from cluster.primitives.redis.replies import OK, TooMuchError, bulk, bulks
from cluster.primitives.redis.scripts import stopwatch
from cluster.primitives.redis.scripts.stopwatch import Stopwatch
from cluster.primitives.redis.seeded_random import SeededRandom
from cluster.primitives.view import ClockBehindError
from flo.wire.resp import decode_reply
from tests.resp.grammar_scripts import search

MANY = "local t = {} for i = 1, 7000 do t[i] = %s end "
SHARED = "local t = {} for _ = 1, 60 do t = {t, t, t, t} end "
ENDLESS = (
    "while true do xpcall(function() while true do end end, function() while true do end end) end",
    "local s = 'x' while true do pcall(function() s = s .. s end) end",
    "local t = setmetatable({}, {__index = function(t) return t.x end}) pcall(table.maxn, t.x)",
    "local function f() ('a'):gsub('a', f) end f()",
    "local s = ('\\0'):rep(4e6) while true do if s < s then end end",
    "local s = ('1'):rep(1e6) " + MANY % "s" + "return math.max(unpack(t))",
    "local s = ('1'):rep(1e6) " + MANY % "s" + "return redis.pcall(unpack(t))",
    "return ('x'):rep(2 ^ 31)",
    "return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40) .. 'b')",
    "return ('a'):rep(4e6):find(('a'):rep(2e6) .. 'b', 1, true)",
    "return ('('):rep(1e6):match('%b()')",
    "return ('a'):rep(1e6):gsub('(b?)', ('%1'):rep(1e5))",
    "for _ in ('a'):rep(1e6):gmatch('[' .. ('b'):rep(1e3) .. ']') do end",
    "table.insert({}, -2 ^ 31 + 5, 1)",
    "local s = ('1'):rep(1e6) " + MANY % "s .. ''" + "table.sort(t)",
    "local s, t = ('a'):rep(4000), {} for i = 1, 1e6 do t[s .. i .. 'aaaa'] = 1 end",
    SHARED + "return t",
    SHARED + "pcall(cjson.encode, t)",
    SHARED + "pcall(cmsgpack.pack, t)",
    "pcall(cmsgpack.unpack, ('\\145'):rep(1e6))",
    "local a return a" + " or a" * 200_000,
)
ORDINARY = {
    "local n = 0 for _ in ('abc,defg,'):rep(3000):gmatch('[^,]+') do n = n + 1 end return n": 6000,
    "local n = 0 for _ in ('a=bc,'):rep(1000):gmatch('%w+=%w+') do n = n + 1 end return n": 1000,
    "return #(' ' .. ('abcd efgh,'):rep(2000) .. ' '):match('^%s*(.-)%s*$')": 20_000,
    "return #(('x'):rep(1e6) .. ':abc'):match('.*:(.*)')": 3,
    "return (('x'):rep(1e6) .. ('y'):rep(1000)):find(('y'):rep(1000), 1, true)": 1_000_001,
    "return #(''):rep(2 ^ 31)": 0,
    "for _ = 1, 200 do local _ = ('x'):rep(2e5) end return 1": 1,
}
HIDDEN = (
    "python coroutine io os debug package require module load loadstring loadfile dofile print"
    " getfenv setfenv newproxy string.dump"
)
CHANGES = (
    "x = 1",
    "_G.tostring = nil",
    "rawset(_G, 'x', 1)",
    "redis.call = nil",
    "rawset(string, 'len', 1)",
    "table.insert(math, 1)",
    "setmetatable(_G, nil)",
    "setmetatable(cjson, {})",
    "getmetatable(_G).__index.x = 1",
    "getmetatable('').__index = {}",
    "getmetatable('').__index.len = nil",
    "getmetatable(cjson.null).__gc = error",
    "rawget(_G, 'bit').band = nil",
)


def run(script, call=lambda _words, _resp3: OK, box=None, seconds=0.3, rest=lambda: True):
    box, text = box or sandbox(), script.encode()
    sha = sha_of(text)
    if sha not in box.compiled:
        box.compile(sha, text, started(0.3), writes=None)
    watch = started(seconds, rest)
    return box.run(sha, ((), (b"a",)), call, watch, resp3=False, rng=lambda: SeededRandom(b""))


def started(seconds, rest=lambda: True):
    watch = Stopwatch(seconds, rest)
    watch.start()
    return watch


@pytest.mark.parametrize("script", ENDLESS, ids=lambda each: each[-50:])
@pytest.mark.extended(after=4)
def test_a_script_ends_at_a_limit_that_it_cannot_catch(script):
    with pytest.raises(TooMuchError, match=r"^ERR script (ran too long|too large)"):
        run(script, seconds=0.1)
    assert run("return 1") == b":1\r\n"


def test_small_scripts_leave_little_garbage():
    box = Sandbox()
    before = box._memory_used()
    for _ in range(200):
        run("local t = {} for i = 1, 500 do t[i] = i end", box=box, seconds=10)
        assert box._memory_used() < before + (512 << 10)


def test_instructions_are_counted():
    box = Sandbox()
    box._flo[b"INSTRUCTIONS_MAX"] = 50_000
    assert run("for _ = 1, 45000 do end", box=box) == b"$-1\r\n"
    with pytest.raises(TooMuchError, match="instructions"):
        run("for _ = 1, 55000 do end", box=box)


@pytest.mark.parametrize(("script", "expected"), ORDINARY.items())
def test_long_texts_are_usable(script, expected):
    assert decode_reply(run(script)) == expected


@pytest.mark.parametrize("count", [800, pytest.param(100_000, marks=pytest.mark.long)])
def test_the_matcher_in_lua_agrees_with_that_in_c(count):
    rng, without_c = Random(count), Sandbox()
    without_c._flo[b"C_STEPS_MAX"] = -1
    for _ in range(count):
        script = f"return {{{search(rng)}}}"
        assert run(script, box=without_c) == run(script), script


@pytest.mark.parametrize("name", HIDDEN.split())
def test_what_leads_out_of_the_sandbox_is_missing(name):
    script = f"local ok, found = pcall(function() return {name} end) return ok and found and 1"
    assert run(script) == b"$-1\r\n"


@pytest.mark.parametrize("script", CHANGES)
def test_nothing_shared_can_be_changed(script):
    assert run(script).startswith(b"-ERR")


def test_a_script_leaves_nothing_to_the_next():
    probe = "return {ARGV, true, math.random(1e9)}"
    before = run(probe)
    run("ARGV[2] = 1 redis.setresp(3) math.randomseed(1) collectgarbage('stop')")
    assert run(probe) == before


@pytest.mark.parametrize("failure", [ClockBehindError(), TooMuchError("ERR"), KeyError()], ids=repr)
def test_what_a_command_raises_leaves_the_script(failure):
    calls = []

    def call(words, _resp3):
        calls.append(words)
        raise failure

    script = "xpcall(function() redis.pcall('a') end, function() redis.call(1) end) redis.call(2)"
    with pytest.raises(type(failure)) as caught:
        run(script, call)
    assert caught.value is failure
    assert calls == [(b"a",)]


@pytest.mark.parametrize("count", [30, pytest.param(2000, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "made",
    [
        "redis.call('get', i), redis.pcall('keys', i), redis.sha1hex(i), cmsgpack.pack(i / 7)",
        "pcall(cjson.encode, {i}), xpcall(error, tostring), (('a'):rep(999) .. i):match('a(.*)')",
    ],
    ids=("while Python pushes", "in Lua"),
)
def test_memory_may_end_anywhere(made, count):
    def call(words, _resp3):
        return bulk(words[1] * 3000) if words[0] == b"get" else bulks([words[1]] * 9)

    box, rng = Sandbox(), Random(count)
    for _ in range(count):
        box = Sandbox() if box.is_broken else box
        box.memory_bytes_max = rng.randrange(500_000)
        with pytest.raises(TooMuchError, match="memory"):
            run(f"local t = {{}} for i = 1, 1e9 do t[i] = {{{made}}} end", call, box)


def test_a_full_cache_begins_anew():
    box = Sandbox()
    for number in range(12):
        assert run(f"return #'{'x' * 900_000}' + {number}", box=box) == b":%d\r\n" % (
            900_000 + number
        )
    assert len(box.compiled) < 12


def test_scripts_that_rest_do_not_disturb_each_other(monkeypatch):
    monkeypatch.setattr(stopwatch, "SAMPLE_S", 0)
    main, replies, rests = getcurrent(), {}, 0

    def rest():
        main.switch()
        return True

    def count(step):
        script = f"local n = 0 for _ = 1, 2000 do n = n + {step} pcall(error) end return n"
        replies[step] = decode_reply(run(script, seconds=30, rest=rest))

    running = {step: greenlet(count) for step in (1, 2, 3)}
    while len(replies) < 3:
        rests += 1
        for step, each in running.items():
            each.switch(step)
    assert replies == {1: 2000, 2: 4000, 3: 6000}
    assert rests > 10


def test_a_script_on_a_busy_machine_ends_by_the_clock(monkeypatch):
    monkeypatch.setattr(stopwatch, "perf_counter", itertools.count().__next__)
    monkeypatch.setattr(stopwatch, "thread_time", itertools.count(0, 0.001).__next__)
    watch = started(1.0)
    assert 100 <= next(looks for looks in itertools.count(1) if watch.is_late()) <= 102


def test_each_thread_has_its_own():
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(sandbox).result() is not sandbox()


def test_short_scripts_share_a_reading_of_the_threads_clock(monkeypatch):
    now, readings = 0.0, []
    monkeypatch.setattr(stopwatch, "perf_counter", lambda: now)
    monkeypatch.setattr(stopwatch, "thread_time", lambda: readings.append(now) or min(now, 0.01))
    watch = Stopwatch(1.0)
    for seconds in [0.000_01] * 1000 + [5.0]:  # During the last one, the thread does not run.
        watch.start()
        now += seconds
        watch.stop()
    assert watch.used == pytest.approx(0.01)
    assert len(readings) <= 12
