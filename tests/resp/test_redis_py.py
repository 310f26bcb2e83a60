"""Each command through redis-py, which parses the replies: it returns the same for both servers."""

import time

import pytest
from redis import Redis, ResponseError, WatchError

LATER_S = 7_258_118_400


def strings(client):
    yield client.set("a", "1", nx=True, px=900_000)
    yield client.set("a", "2", xx=True, get=True, keepttl=True)
    yield client.get("a"), client.mget("a", "b"), client.strlen("a")
    yield client.setnx("b", "text"), client.getrange("b", 1, -2)
    yield client.execute_command("SETEX", "c", 900, "x")
    yield client.execute_command("PSETEX", "d", 900_000, "y")
    yield client.getset("c", "z"), client.getdel("c"), client.getex("d", persist=True)
    yield client.mset({"e": 1, "f": 2}), client.msetnx({"f": 3, "g": 4})
    yield client.append("b", "s"), client.setrange("b", 8, "!"), client.get("b")
    yield client.execute_command("INCR", "a"), client.execute_command("DECR", "a")
    yield client.incrby("a", 5), client.decrby("a", 2), client.incrbyfloat("a", 0.1)


def keys(client):
    yield client.set("a", 1), client.randomkey(), client.type("a")
    yield client.copy("a", "b"), client.rename("b", "c"), client.renamenx("a", "c")
    yield client.exists("a", "b"), client.touch("a", "c"), client.dbsize()
    yield sorted(client.keys()), set(client.scan_iter("[ab]", count=1, _type="string"))
    yield client.expire("a", 9000, nx=True), round(client.ttl("a"), -3)
    yield client.pexpire("a", 5_000_000, lt=True), round(client.pttl("a"), -6)
    yield client.expireat("a", LATER_S, gt=True), client.expiretime("a")
    yield client.pexpireat("a", LATER_S * 1000 + 1, xx=True), client.pexpiretime("a")
    yield client.persist("a"), client.delete("a", "b"), client.unlink("c")
    yield client.set("a", 1), client.flushdb(), client.dbsize()
    yield client.set("a", 1), client.flushall(asynchronous=True), client.dbsize()


def sorted_sets(client):
    yield client.zadd("z", {"a": 0.1}), client.zrandmember("z", -2, withscores=True)
    yield client.zadd("z", {name: at for at, name in enumerate("abcdefgh")}, gt=True, ch=True)
    yield client.zadd("z", {"h": float("inf")}, incr=True), client.zincrby("z", 0.5, "b")
    yield client.zscore("z", "a"), client.zmscore("z", ["b", "x"]), client.zcard("z")
    yield client.zcount("z", "(2", "Infinity"), client.zrank("z", "b"), client.zrevrank("z", "b")
    yield client.zrange("z", 0, -1, withscores=True), client.zrevrange("z", 0, 1, withscores=True)
    yield client.zrangebyscore("z", 1, 5, 1, 2), client.zrevrangebyscore("z", 5, 1, withscores=True)
    yield client.zrangestore("y", "z", 1, 3), sorted(client.zscan_iter("y", count=1))
    yield client.zpopmin("z"), client.zpopmax("z", 2), client.zrem("z", "b", "x")
    yield client.zremrangebyscore("z", 2, 3), client.zremrangebyrank("z", 0, 0)
    yield client.zadd("l", dict.fromkeys("abcd", 0)), client.zlexcount("l", "(a", "+")
    yield client.zrangebylex("l", "-", "[b"), client.zrevrangebylex("l", "+", "[b", 1, 1)
    yield client.zremrangebylex("l", "[b", "(d")


def hashes(client):
    yield client.hset("h", "a", 1), client.hrandfield("h"), client.hrandfield("h", -2, True)
    yield client.hset("h", mapping={"a": 2, "b": "x"}), client.hsetnx("h", "c", 0.5)
    yield client.execute_command("HMSET", "h", "d", ""), client.hdel("h", "d", "e")
    yield client.hincrby("h", "a", 3), client.hincrbyfloat("h", "c", 0.25)
    yield client.hget("h", "a"), client.hmget("h", "b", "e"), client.hgetall("h")
    yield client.hexists("h", "b"), client.hstrlen("h", "c"), client.hlen("h")
    yield sorted(client.hkeys("h")), sorted(client.hvals("h")), dict(client.hscan_iter("h", "[ab]"))


def sets(client):
    yield client.sadd("s", 1), client.srandmember("s"), client.srandmember("s", -2)
    yield client.spop("s"), client.sadd("s", 1), client.spop("s", 2)
    yield client.sadd("s", 1, 2, 3, 10), client.sadd("t", 3, 4), client.srem("s", 1, 5)
    yield client.smove("s", "t", 2), client.smembers("s"), client.scard("t")
    yield client.sismember("s", 3), client.smismember("s", [2, 3]), set(client.sscan_iter("t"))
    yield client.sinter("s", "t"), client.sunion("s", "t"), client.sdiff("s", "t")
    yield client.sinterstore("u", "s", "t"), client.sdiffstore("u", "t", "s")
    yield client.sunionstore("u", "s", "t"), client.sintercard(2, ["u", "t"], limit=2)
    yield client.sort("u", 1, 2, desc=True), client.sort_ro("u", alpha=True)
    yield client.zadd("z", {"3": 0.5, "x": 2}), client.zintercard(2, ["z", "s"])
    yield client.zunion({"z": 2, "s": 3}, withscores=True), client.zinter(["z", "s"], "MIN", True)
    yield client.zdiff(["z", "s"], withscores=True), client.zdiffstore("y", ["z", "s"])
    yield client.zunionstore("y", ["y", "t"]), client.zinterstore("y", ["y", "z"], "MAX")


def transactions(client):
    with client.pipeline() as pipe:
        yield repr(pipe.set("a", 1).zcard("a").incr("a").execute(raise_on_error=False))
        yield pipe.watch("a"), pipe.get("a"), client.incr("a")
        pipe.multi()
        with pytest.raises(WatchError):
            pipe.set("a", 0).execute()
        yield pipe.watch("a"), pipe.unwatch()
    yield client.execute_command("MULTI"), client.execute_command("DISCARD"), client.get("a")


def connection(client):
    yield client.ping(), client.echo("text"), client.select(1)
    yield abs(client.time()[0] - time.time()) < 300
    yield [client.info()[each] for each in ("redis_mode", "loading", "role", "maxmemory_policy")]
    yield client.config_get("maxmemory-policy"), client.config_get("databases")
    yield client.command()["get"]["arity"], client.command_count() > 80
    yield client.client_setname("mine"), client.client_getname(), client.client_info()["db"]
    yield [each["name"] for each in client.client_list() if int(each["id"]) == client.client_id()]
    yield client.client_no_evict("ON"), client.client_reply("ON")
    yield client.client_kill_filter(_id=2**40)
    with pytest.raises(ResponseError, match="NOPROTO"):
        client.execute_command("HELLO", 4)
    yield client.auth("any", "default"), client.reset(), client.quit()


@pytest.mark.parametrize(
    "calls", [strings, keys, sorted_sets, hashes, sets, transactions, connection]
)
def test_same_results(ports, protocol, calls):
    def results(port):
        with Redis("127.0.0.1", port, protocol=protocol, socket_timeout=60) as client:
            client.flushall()
            return list(calls(client))

    assert results(ports.flo) == results(ports.redis)
