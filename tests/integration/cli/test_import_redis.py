"""`flo import redis` from a real Redis."""

import asyncio
import json
import signal
import subprocess
import sys
import time
from contextlib import closing, contextmanager

import pytest
from click.testing import CliRunner
from redis import Redis, ResponseError

from bench.harness.cluster_view import wait_until_led
from cluster.testing import HeldPorts
from flo.cli import main
from flo.cli.import_redis.copying import STAGING_PREFIX, RedisKeyCopier
from flo.cli.import_redis.servers import RedisConnection
from tests.integration.redis_data import content, fill
from tests.support.redis_server import redis_server

PASSWORD = "s3cret"
INFINITY = float("inf")


class Move:
    """Both sides, and the command between them."""

    def __init__(self, port, endpoints):
        self.address = f"127.0.0.1:{port}"
        self.url = f"redis://:{PASSWORD}@{self.address}"
        self.host, *_, other = endpoints.split(",")
        self.source = Redis.from_url(self.url, protocol=2, socket_timeout=60)
        self.target = Redis.from_url(f"redis://{other}", protocol=2, socket_timeout=60)

    def close(self):
        self.source.close()
        self.target.close()

    def run(self, *arguments, **environment):
        ran = CliRunner().invoke(
            main,
            ["--host", self.host, "import", *arguments],
            env=environment,
            catch_exceptions=False,
        )
        assert PASSWORD not in ran.stdout + ran.stderr
        return ran

    def __call__(self, *options):
        """The counts that are not 0. `causes` has the problems by key."""
        ran = self.run("redis", self.url, "--format", "json", *options)
        assert ran.stdout, ran.stderr
        result = json.loads(ran.stdout)
        problems = result.pop("problems")
        self.causes = {key["key"]: each["cause"] for each in problems for key in each["keys"]}
        assert (ran.exit_code, result.pop("source")) == (int(bool(problems)), self.address)
        return {name: count for name, count in result.items() if count}

    @contextmanager
    def stopped_in_a_large_key(self):
        self.source.zadd("large", {f"m{at}": at for at in range(12_000)})
        command = [sys.executable, "-m", "flo", "--host", self.host, "import", "redis", self.url]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                while not self.target.keys(STAGING_PREFIX + b"*"):
                    assert process.poll() is None
                    time.sleep(0.002)
                process.send_signal(signal.SIGSTOP)
                yield process
            finally:
                process.kill()


@pytest.fixture
def move(live_cluster):
    with (
        redis_server("--requirepass", PASSWORD, "--databases", "20") as port,
        closing(Move(port, live_cluster.endpoints)) as both,
    ):
        both.target.flushall()
        yield both


def test_values_and_times_to_live_arrive_once(move):
    source, target = move.source, move.target
    source.mset({f"k{at}": at for at in range(600)})
    source.mset({b"\xff\n": bytes(1 << 20), "k" * 4085: "", "": 1})
    source.zadd("small", {"": -INFINITY, b"\0": 0.1, "c": 5e-324, "d": INFINITY})
    source.zadd("large", {f"m{at}": at / 7 for at in range(2500)})
    source.zadd("long", {bytes([at]) * (1 << 20): at for at in range(2)})
    for key in ("k1", "small", "large"):
        source.expire(key, 9000)
    assert move() == {"written": 606}
    assert content(target) == content(source)
    for key in ("k1", "small", "large", "k2", "long"):
        assert target.pexpiretime(key) == pytest.approx(source.pexpiretime(key), abs=5000)
    again = move.run("redis", f"redis://{move.address}", REDISCLI_AUTH=PASSWORD)
    assert again.stdout == "imported and compared 0 keys, 606 were there already\n"


def test_all_types_arrive_once_though_every_pipeline_is_repeated(move, monkeypatch):
    source, target = move.source, move.target
    fill(source, "small:", 3)
    fill(source, "large:", 1900)
    source.rpush("long", b"a", bytes(16 << 20), b"b")
    for key in source.keys("*:*")[::2]:
        source.expire(key, 9000)
    send = RedisConnection.send

    def send_twice(server, commands, **options):
        send(server, commands, **options)
        return send(server, commands, **options)

    with monkeypatch.context() as patched:
        patched.setattr(RedisConnection, "send", send_twice)
        assert move() == {"written": 9}
    assert content(target) == content(source)
    for key in source.scan_iter():
        assert target.pexpiretime(key) == pytest.approx(source.pexpiretime(key), abs=5000)
    assert move() == {"there": 9}


def test_streams_keep_last_ids_idle_consumers_and_ages(move):
    source, target = move.source, move.target
    fill(source, "", 5)
    source.xgroup_createconsumer("stream", "workers", "idle")
    source.xgroup_create("stream", "late", "$")
    source.xclaim("stream", "workers", "alan", 0, ["0-2"], idle=600_000, retrycount=7)
    source.xdel("stream", "0-3")
    source.xadd("emptied", {"a": 1}, "7-7", maxlen=0, approximate=False)
    source.xgroup_create("new", "waiting", "$", mkstream=True)
    for at in (1, 2):
        source.xadd("cut", {"a": 1}, f"{at}-0")
    source.xgroup_create("cut", "beyond", "$")
    source.xdel("cut", "2-0")
    assert move() == {"written": 7}
    source.xack("stream", "workers", "0-3")  # Its entry is gone.
    assert target.xinfo_stream("cut")["last-generated-id"] == b"2-0"
    assert content(target) == content(source)
    (claimed,) = target.xpending_range("stream", "workers", "-", "+", 9, "alan")
    assert 600_000 <= claimed["time_since_delivered"] < 900_000


def test_any_difference_in_a_collection_is_found_and_replaced(move):
    source, target = move.source, move.target
    for side in (source, target):
        fill(side, "", 4)
    target.hset("hash", b"\xff1", "other")
    target.smove("set", "set2", b"\xff1")
    target.sadd("set", "other")
    target.delete("set2")
    target.lmove("list", "list")
    target.xack("stream", "workers", "0-1")
    before = content(target)
    assert move() == {"existing": 4}
    assert "pending entries" in move.causes["stream"]
    assert content(target) == before
    assert move("--replace") == {"written": 4}
    assert content(target) == content(source)


def test_other_content_stays_without_replace(move):
    for score, side in enumerate((move.source, move.target)):
        side.mset({"same": 1, "value": score, "ttl": 1, f"type{score}": 1})
        side.zadd(f"type{1 - score}", {"a": 1})
        side.zadd("more", dict.fromkeys(range(1 + score), 1))
        side.zadd("large", dict.fromkeys(range(1500), 1) | {"one": score})
    move.target.expire("ttl", 9000)
    before = content(move.target)
    assert move() == {"there": 1, "existing": 6}
    assert "another time to live" in move.causes["ttl"]
    assert content(move.target) == before
    assert move("--replace") == {"there": 1, "written": 6}
    assert (content(move.target), move.target.ttl("ttl")) == (content(move.source), -1)


def test_keys_that_cannot_be_copied_are_named(move):
    source, long = move.source, bytes((16 << 20) + 1)
    source.mset({"good": 1, "k" * 4086: 1, "a\0": 1, "value": long})
    source.zadd("member", dict.fromkeys([*range(3000), long], 1))
    source.rpush("list", *range(1000), long)
    source.xadd("stream", dict.fromkeys(range(257), 1))
    assert move() == {"written": 1, "refused": 6}
    assert "256" in move.causes["stream"]
    assert "value_bytes_max" in move.causes["value"] == move.causes["member"] == move.causes["list"]
    assert content(move.target) == {b"good": b"1"}
    assert "no NUL\n  'a\\x00'\n  'kkk" in move.run("redis", move.url).stderr


def test_databases_and_keys_are_chosen(move):
    for database in (1, 2, 19):
        move.source.select(database)
        move.source.mset({"a*": database, "ab": database})
    move.source.zadd("large}", dict.fromkeys(range(1500), 1))
    assert "0 to 15, not 19" in move.run("redis", move.url).stderr
    assert "one database" in move.run("redis", move.url, "--into", "3").stderr
    assert move("--db", "1", "--db", "2", "--prefix", "a*") == {"written": 2}
    move.url += "/19"
    assert move("--into", "2", "--match", "?b") == {"written": 1}
    move.target.select(2)
    assert content(move.target) == {b"a*": b"2", b"ab": b"19"}
    for prefix in ("", "a:b:", "{tag}", "}"):
        fill(move.source, prefix, 2)
    assert move("--into", "spread") == {"written": 19}
    move.target.select("spread")
    assert content(move.target) == content(move.source)


def test_changes_during_the_copy_are_found(move, monkeypatch):
    move.source.mset({"changed": 1, "deleted": 1, "lost": 1, "same": 1})
    copy = RedisKeyCopier.copy

    def copy_and_change(copier, group):
        yield from copy(copier, group)
        move.source.mset({"changed": 2, "new": 1})
        move.source.delete("deleted")
        move.target.delete("lost")

    monkeypatch.setattr(RedisKeyCopier, "copy", copy_and_change)
    assert move() == {"written": 1, "different": 4}
    assert set(move.causes) == {"changed", "deleted", "lost", "new"}


def test_the_first_key_of_another_database_is_found(move, monkeypatch):
    move.source.set("old", 1)
    copy = RedisKeyCopier.copy

    def copy_and_create(copier, group):
        yield from copy(copier, group)
        move.source.copy("old", "new", destination_db=5)

    monkeypatch.setattr(RedisKeyCopier, "copy", copy_and_create)
    assert move() == {"written": 1, "different": 1}


def warnings_of(move, url, *options):
    ran = move.run("redis", url, "--format", "json", *options)
    assert (ran.exit_code, "warnings" in json.loads(ran.stdout)) == (0, False), ran.stderr
    return [json.loads(line)["warning"]["message"] for line in ran.stderr.splitlines()]


def test_what_flo_lacks_is_named_before_the_copy(move, monkeypatch):
    source = move.source
    source.mset({"a": "x", "b": "y"})
    source.config_set("maxmemory-policy", "allkeys-lru", "notify-keyspace-events", "K")
    source.bgsave(), source.slowlog_len(), source.memory_stats(), source.function_list()
    with pytest.raises(ResponseError):
        source.fcall("missing", 0)
    assert warnings_of(move, move.url) == warnings_of(move, move.url) == []

    source.config_set("maxmemory", "1gb", "notify-keyspace-events", "Ex")
    source.function_load("#!lua name=l\nredis.register_function('f', function() return 1 end)")
    source.fcall("f", 0), source.fcall("f", 0), source.client_tracking_on(), source.lcs("a", "b")
    source.copy("a", "a", destination_db=19)
    source.execute_command("ACL SETUSER", "shop")
    expected = [
        "use FCALL (2 calls), FUNCTION LOAD (1 call), which Flo does not support: use EVAL",
        "use CLIENT TRACKING (1 call), which Flo does not support: turn client-side caching off",
        "use LCS (1 call), which Flo does not support: read the values",
        "beyond 1073741824 bytes (maxmemory-policy allkeys-lru)",
        "keyspace notifications (xE)",
        "database 19, and Flo has only 0 to 15",
        "has functions",
        "has 2 users",
    ]
    for part, warning in zip(expected, warnings_of(move, move.url, "--db", "0"), strict=True):
        assert part in warning

    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(RedisKeyCopier, "copy", interrupt)
    assert move.run("redis", f"{move.url}/0").stderr.count("flo: warning: ") == len(expected)


def test_the_remedy_for_keyspace_notifications_ends_their_warning(move):
    move.source.config_set("notify-keyspace-events", "E$x")
    [warning] = warnings_of(move, move.url)
    assert warning.endswith("send Flo CONFIG SET notify-keyspace-events '$xE'")
    try:
        for flags, count in (("KA", 1), ("$xE", 0), ("KEA", 0)):
            move.target.config_set("notify-keyspace-events", flags)
            assert len(warnings_of(move, move.url)) == count
    finally:
        move.target.config_set("notify-keyspace-events", "")


def test_a_source_may_refuse_info_and_config(move):
    move.source.set("a", 1)
    move.source.config_set("maxmemory", "1gb", "maxmemory-policy", "volatile-lru")
    move.source.execute_command("ACL SETUSER", "ro", "on", f">{PASSWORD}", "~*", "+@read")
    url = f"redis://ro:{PASSWORD}@{move.address}"
    ran = move.run("redis", url)
    assert (ran.exit_code, "name them with --db" in ran.stderr) == (3, True)
    info, config = warnings_of(move, url, "--db", "0")
    assert ("refuses INFO" in info, "refuses CONFIG GET" in config) == (True, True)
    assert move.target.get("a") == b"1"
    move.source.execute_command("ACL SETUSER", "ro", "+info")
    evicts, config = warnings_of(move, url)
    assert ("volatile-lru" in evicts, "refuses CONFIG GET" in config) == (True, True)


def test_statistics_of_other_versions_and_of_modules(move, monkeypatch):
    lines = ["client:calls=3", "flushall|async:calls=1", "JSON.GET:calls=9", "config:calls=1"]
    lines += [f"x.c{number}:calls=1,usec=1" for number in range(51)]
    send = RedisConnection.send

    def as_another_redis(server, commands, **options):
        replies = send(server, commands, **options)
        if commands == [("INFO", "commandstats")]:
            return ["".join(f"cmdstat_{line}\r\n" for line in lines).encode()]
        return (
            [replies[0] + b"module:name=ReJSON,ver=1\r\n"] if commands == [("INFO",)] else replies
        )

    monkeypatch.setattr(RedisConnection, "send", as_another_redis)
    move.target.set("stays", 1)
    known, unknown, more, modules = warnings_of(move, move.url)
    assert "use JSON.GET (9 calls), which Flo does not support: use the JSON documents" in known
    assert (unknown.count("X.C"), "2 more" in more, "(ReJSON)" in modules) == (49, True, True)
    assert move.target.get("stays") == b"1"


def test_a_replica_without_its_master_is_refused(move):
    with HeldPorts(1) as held:
        move.source.replicaof("127.0.0.1", held.numbers[0])
        ran = move.run("redis", move.url)
    assert (ran.exit_code, "not in sync" in ran.stderr) == (2, True)


def test_a_pipeline_is_repeated_after_tryagain(move):
    script = "return redis.call('INCR', 'tries') > 1 or redis.error_reply('TRYAGAIN not run')"
    with closing(RedisConnection("Redis", [move.url], 60)) as server:
        assert server.send([("EVAL", script, 0), ("GET", "tries")]) == [1, b"2"]


def test_keys_that_expire_meanwhile_are_no_problem(move):
    with move.source.pipeline() as pipeline:
        for at in range(1, 600):
            pipeline.set(f"k{at}", 1, px=at).zadd(f"z{at}", {"a": 1}).pexpire(f"z{at}", at)
        pipeline.execute()
    assert set(move()) <= {"written", "expired"}, move.causes


def test_a_killed_import_leaves_no_half_key_and_is_repeated(move):
    with move.stopped_in_a_large_key():
        assert move.target.zcard("large") in (0, 12_000)
    assert move() in ({"written": 1}, {"there": 1})
    assert content(move.target) == content(move.source)


def test_the_import_outlives_the_only_node_it_was_given(move, live_cluster):
    with move.stopped_in_a_large_key() as process:
        live_cluster.kill(1)
        process.send_signal(signal.SIGCONT)
        printed, _ = process.communicate()
    live_cluster.start(1)
    asyncio.run(wait_until_led(live_cluster))
    assert (process.returncode, printed) == (0, "imported and compared 1 keys\n")
    assert content(move.target) == content(move.source)


def test_mistakes_are_named_without_the_password(move):
    with (
        HeldPorts(2) as held,
        redis_server(
            "--cluster-enabled", "yes", "--cluster-port", str(held.numbers[1])
        ) as clustered,
    ):
        for arguments, code, words in [
            (["redis", f"redis://:{PASSWORD}@127.0.0.1:{held.numbers[0]}"], 3, "does not answer"),
            (["redis", f"redis://:{PASSWORD}x@{move.address}"], 3, "user and password"),
            (["redis", f"redis://{move.address}"], 3, "user and password"),
            (["redis", f"redis://127.0.0.1:{clustered}"], 2, "Redis Cluster"),
            (["redis", f"redis://{move.host}"], 2, "both source and target"),
            (["redis", f"redis://{move.host.replace('127.0.0.1', 'localhost')}"], 2, "a Flo node"),
            (["redis", f"redis://:{PASSWORD}/x@{move.address}"], 2, "%2F"),
            (["redis", f"{move.url}?decode_responses=1"], 2, "unknown option"),
            (["redis", f"{move.url}/30", "--into", "1"], 3, "out of range"),
            (["redis", move.url, "-n", "shop"], 2, "--into"),
            (["redis", move.address], 2, "the URL must be"),
            (["redis", move.url, "--host", move.url], 2, "--host must be the Flo address"),
            (["redis", f"rediss://{move.address}?ssl_keyfile={__file__}"], 2, "needs ssl_certfile"),
            (["redis", f"rediss://{move.address}?ssl_ca_certs=missing"], 2, "an existing file"),
            (["redis"], 2, "flo import redis redis://"),
            ([move.url], 2, "flo import redis redis://"),
            (["reddis", move.url], 2, "flo import redis redis://"),
            (["-", "--db", "1"], 2, "apply only to `flo import redis URL`"),
        ]:
            ran = move.run(*arguments)
            assert (ran.exit_code, words in ran.stderr) == (code, True), ran.stderr


def test_a_read_only_user_over_tls(move, tmp_path):
    key, certificate = str(tmp_path / "key"), str(tmp_path / "certificate")
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext"
    names = ["subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate]
    subprocess.run([*request.split(), *names], check=True, capture_output=True)
    move.source.set("a", 1)
    move.source.execute_command("ACL SETUSER", "ro", "on", f">{PASSWORD}", "~*", "+@read", "+info")
    with HeldPorts(1) as held:
        files = ("tls-key-file", key, "tls-cert-file", certificate)
        move.source.config_set(*files, "tls-auth-clients", "no", "tls-port", held.numbers[0])
    url = f"rediss://ro:{PASSWORD}@127.0.0.1:{held.numbers[0]}"
    assert "certificate verify failed" in move.run("redis", url).stderr
    assert move.run("redis", f"{url}?ssl_ca_certs={certificate}").exit_code == 0
    assert move.target.get("a") == b"1"


def test_an_exported_file_may_be_named_redis(move, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    move.target.zadd("z", {"a": 1})
    CliRunner().invoke(main, ["--host", move.host, "export", "redis", "-n", "redis0"])
    move.target.flushdb()
    assert move.run("redis").stdout == "imported 1 objects\n"
    assert content(move.target) == {b"z": [(b"a", 1)]}
