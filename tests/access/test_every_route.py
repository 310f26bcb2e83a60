"""Every HTTP route and read-only command succeeds on node processes with engines, keys and TLS.

Compiled nodes check casts and annotations at run time, so run this on both builds. Routes and
commands come from the product's tables: a new one fails here until it is called.
"""

from contextlib import contextmanager
from hashlib import sha1

import click
import httpx
import pytest
import redis
from click.testing import CliRunner

from cluster.assembly.status import build
from cluster.engine.ironflow.catalog import call_of
from cluster.engine.ironflow.routes import ROUTES
from cluster.protocols.resp.table import GROUPS
from cluster.testing import HOST
from flo.cli import main
from flo.web._table import FILES, TABLE
from tests.access import client_port_calls, ironflow_calls
from tests.access.certificates import Authority
from tests.access.kit import PATIENCE_S, ROOT_KEY, SECRET
from tests.access.route_caller import RouteCaller
from tests.support.stable_clusters import StableLocalCluster
from tests.support.waiting import until_sync

READING_COMMANDS = """
    action list; action runs resize; action status {run}; audit; backup check {backup};
    backup list {backup}; cluster status; cluster upgrade; cluster wait; completion bash; doctor;
    event ls; export; key list; kv exists k; kv get k; kv history k; kv jget k; kv list; kv mget k;
    kv ttl k; kv watch k --limit 1; namespace list; projection get totals; projection ls;
    cluster verify; function ls; namespace usage; queue usage;
    queue dlq list q; queue info q; queue ls; queue peek q; run history {run}; run ls;
    run show {run}; schedule ls; secret list; stream group dlq list s g; stream group info s g;
    stream group pending s g; stream groups s; stream info s; stream ls; stream read s; worker ls;
    workflow check {definition}; workflow definition w; workflow history {workflow_run};
    workflow list-definitions; workflow list-runs; workflow status {workflow_run}"""
OTHER_COMMANDS = {
    "": "bench chaos import node restore up",
    "action": "delete invoke register",
    "backup": "create follow forget",
    "cluster": "compact drain freeze rebalance remove set unfreeze",
    "event": "emit",
    "function": "delete",
    "key": "create remove require",
    "kv": "begin commit delete incr jdel jset persist rollback set touch",
    "namespace": "limit set",
    "projection": "cancel delete pause rebuild resume",
    "queue": "ack configure delete dequeue enqueue limit nack purge touch",
    "queue dlq": "purge requeue",
    "run": "accept cancel delete patch pause resume retry rollback send start",
    "schedule": "delete pause resume run",
    "secret": "delete set",
    "stream": "alter append create delete trim",
    "stream group": "ack claim configure create delete join leave nack read touch",
    "stream group dlq": "purge requeue",
    "worker": "check drain start",
    "workflow": "cancel create disable enable signal start sync",
}
"""They write, or start processes."""

SCRIPT = "return{redis.call('get',KEYS[1]),redis.sha1hex(1),struct.pack('f',1),cmsgpack.pack(.5)}"
SHA = sha1(SCRIPT.encode()).hexdigest()
REDIS_DATA = f"""
    set k 1 ex 3600; hset h a 1; rpush l 1 2; sadd s a; zadd z 1.5 a; xadd x * a 1;
    xgroup create x g 0; xreadgroup group g c streams x >; script load {SCRIPT};
    pfadd p a; geoadd places 1 1 a 2 2 b"""
REDIS_READS = f"""
    get k; mget k h; strlen k; getrange k 0 1; exists k; touch k; type k; object|encoding k;
    memory|usage k; ttl k; pttl k; expiretime k; pexpiretime k; scan 0; keys *; randomkey; dbsize;
    sort_ro l; hget h a; hmget h a; hexists h a; hstrlen h a; hlen h; hgetall h; hkeys h; hvals h;
    hscan h 0; hrandfield h; llen l; lrange l 0 -1; lindex l 0; lpos l 2; srandmember s; scard s;
    sismember s a; smismember s a; smembers s; sscan s 0; sinter s; sunion s; sdiff s;
    sintercard 1 s; zcard z; zscore z a; zmscore z a; zcount z 0 2; zlexcount z - +; zrank z a;
    zrevrank z a; zrange z 0 -1 withscores; zrevrange z 0 -1; zrangebyscore z 0 2;
    zrevrangebyscore z 2 0; zrangebylex z - +; zrevrangebylex z + -; zscan z 0; zrandmember z;
    zinter 1 z; zunion 1 z; zdiff 1 z; zintercard 1 z; xlen x; xrange x - +; xrevrange x + -;
    xread streams x 0; xpending x g; xinfo|stream x; xinfo|groups x; xinfo|consumers x g;
    getbit k 0; bitcount k; bitpos k 1; bitfield_ro k get u8 0; pfcount p; geopos places a;
    geohash places a; geodist places a b; geosearch places frommember a bybox 1 1 km;
    georadius_ro places 1 1 1 km; georadiusbymember_ro places a 1 km;
    role; sentinel|get-master-addr-by-name mymaster; sentinel|master mymaster; sentinel|masters;
    sentinel|replicas mymaster; sentinel|slaves mymaster; sentinel|sentinels mymaster;
    sentinel|ckquorum mymaster; sentinel|myid; sentinel|help;
    eval_ro {SCRIPT} 1 k; evalsha_ro {SHA} 1 k; script|exists {SHA}; watch k; unwatch; multi; exec;
    multi; discard; publish c a; spublish c a; subscribe c; unsubscribe c; psubscribe c;
    punsubscribe c; ssubscribe c; sunsubscribe c; pubsub|channels; pubsub|numsub c; pubsub|numpat;
    pubsub|shardchannels; pubsub|shardnumsub c; ping; echo a; hello; client|id; client|info;
    client|list; client|kill laddr {HOST}:1; client|setname a; client|getname;
    client|setinfo lib-name a; client|no-evict on; client|no-touch on; client|reply on; info; time;
    wait 0 0; config|get *; config|set notify-keyspace-events E;
    slowlog|get; module|list; function|flush; command; command|count;
    command|list; command|info get; command|docs get; command|getkeys get k; select 0; reset;
    auth {ROOT_KEY}; quit"""


class SecureCluster(StableLocalCluster):
    """Two nodes, so that requests are also forwarded."""

    def __init__(self, directory):
        secret = directory / "secret"
        secret.touch(0o600)
        secret.write_bytes(SECRET)
        super().__init__(2, 2, directory, secret_files={1: secret, 2: secret})
        self.authority = Authority(directory / "tls")
        self._files = self.authority.server()
        self.key = ROOT_KEY

    def _environment(self, node):
        return super()._environment(node) | {
            "FLO_ACCESS": "required",
            "FLO_TLS_CERTIFICATE": str(self._files.certificate),
            "FLO_TLS_KEY": str(self._files.key),
        }

    def client_port(self, node=1):
        return self._caller(f"https://{HOST}:{self.client_ports[node]}")

    def ironflow_port(self, node=1):
        return self._caller(self.ironflow_urls[node].replace("http", "https"))

    @contextmanager
    def _caller(self, url):
        tls, headers = self.authority.client_context(), {"authorization": f"Bearer {self.key}"}
        options = {"timeout": PATIENCE_S, "trust_env": False, "follow_redirects": True}
        with httpx.Client(base_url=url, headers=headers, verify=tls, **options) as http:
            yield RouteCaller(http, tls)

    @contextmanager
    def redis(self, **options):
        options |= {"password": self.key, "ssl_ca_certs": str(self.authority.path)}
        connection = redis.SSLConnection(host=HOST, port=self.client_ports[1], **options)
        try:
            connection.connect()
            yield connection
        finally:
            connection.disconnect()

    def flo(self, *words):
        options = ["--host", f"{HOST}:{self.client_ports[1]}", "--tls-ca", str(self.authority.path)]
        runner = CliRunner(env={"FLO_KEY": self.key})
        done = runner.invoke(main, [*options, *words], catch_exceptions=False)
        # The doctor exits with 1 for any finding, such as a slow disk of this machine.
        assert done.exit_code in ((0, 1) if words == ("doctor",) else (0,)), (words, done.output)
        return done.stdout


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    with SecureCluster(tmp_path_factory.mktemp("routes")) as cluster:
        cluster.flo("cluster", "wait", "--leaders")
        cluster.key = cluster.flo("key", "create", "operator", "--allow", "admin").strip()
        cluster.flo("action", "register", "resize")
        for node in cluster.client_ports:
            with cluster.ironflow_port(node) as call:  # The first call starts the engine.
                until_sync(lambda: call.http.get("/api/v1/functions").is_success)
        yield cluster


@pytest.fixture
def cluster(started):
    yield started
    for node, process in started.processes.items():
        log = (started.directory / f"node-{node}.log").read_text()
        assert process.poll() is None, log
        assert "Traceback" not in log, log


def finished_run(cluster, function, status):
    with cluster.ironflow_port() as call:
        ironflow_calls.register(call, function)
        (run,) = call("IronflowService/Trigger", {"event": function, "data": {}})["runIds"]
        ironflow_calls.finish_job(call, status)
        return run


def lines_of(text):
    return [each.split() for each in text.split(";")]


def reading_commands(command=main, path=()):
    if not isinstance(command, click.Group):
        yield list(path)
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        if name not in OTHER_COMMANDS.get(" ".join(path), "").split():
            yield from reading_commands(command.get_command(context, name), (*path, name))


def test_each_node_has_the_imported_build_and_lists_its_engine(cluster):
    for node in cluster.client_ports:
        with cluster.client_port(node) as call:
            assert f'"{build()}"' in call("GET /metrics")
            assert "unknown" in [each["address"] for each in call("GET /v1/clients")["clients"]]


def test_every_route_of_the_client_port(cluster):
    run = finished_run(cluster, "pack", "failed")
    with cluster.client_port() as call:
        call.parts.update(run=run, function="pack", action="resize")
        for scenario in client_port_calls.SCENARIOS:
            scenario(call)
        with cluster.redis(client_name="unwanted"):
            clients = call("GET /v1/clients")["clients"]
            (call.parts["id"],) = [each["id"] for each in clients if each["name"] == "unwanted"]
            call("DELETE /v1/clients/{id}")
        call("POST /v1/cluster/hand-over")
    assert call.called == {f"{each.method} {each.path}" for each in (*TABLE, *FILES)}


def test_every_route_of_ironflows_port(cluster):
    with cluster.ironflow_port() as call:
        for scenario in ironflow_calls.SCENARIOS:
            scenario(call)
    assert call.called == set(map(call_of, ROUTES))


def test_every_reading_command(cluster, tmp_path):
    lines = lines_of(READING_COMMANDS)
    for command in reading_commands():
        assert any(line[: len(command)] == command for line in lines), command
    names = {"backup": tmp_path / "backup", "definition": tmp_path / "w.yaml"}
    names["definition"].write_text(client_port_calls.WORKFLOW.format("w"))
    names["run"] = finished_run(cluster, "print", "completed")
    with cluster.client_port() as call:
        client_port_calls.fill_queue(call, "q")
        dead, _ = client_port_calls.fill_stream(call, "s")
        cluster.flo(
            "stream", "group", "configure", "s", "g", "--max-deliver", "1", "--ack-timeout", "1h"
        )
        cluster.flo("stream", "group", "nack", "s", "g", dead)
        names["workflow_run"] = client_port_calls.start_workflow(call, "w")
    with cluster.ironflow_port() as call:
        ironflow_calls.project(call, "totals")
        call("POST /api/v1/secrets", {"name": "token", "value": "a"})
    with cluster.redis(db=4) as connection:
        run_redis(connection, REDIS_DATA)
    cluster.flo("kv", "set", "k", "{}", "--ttl", "1h")
    cluster.flo("backup", "create", str(names["backup"]))
    for line in lines:
        cluster.flo(*[word.format(**names) for word in line])


def run_redis(connection, commands):
    for name, *words in lines_of(commands):
        connection.send_command(*name.split("|"), *words)
        assert connection.read_response(push_request=True) is not None, name


@pytest.mark.parametrize("protocol", [2, 3])
def test_every_redis_command_that_does_not_write(cluster, protocol):
    reads = {row.name for rows in GROUPS.values() for row in rows if not row.is_write}
    assert {line[0] for line in lines_of(REDIS_READS)} == reads
    with cluster.redis(db=protocol, protocol=protocol) as connection:
        run_redis(connection, REDIS_DATA)
        run_redis(connection, REDIS_READS)
