"""The benchmarks behind the performance page, and the other systems that they need."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias

from bench.harness.isolated_env import REDIS, NotInstalledError, installed
from bench.peers import PEERS
from bench.runs import systems as run_systems
from bench.workflows import systems as workflow_systems

Row: TypeAlias = Mapping[str, Any]

OPTIONAL_PEERS = ("rabbitmq", "nats", "redis", "celery", "restate", "temporal")
"""The headline needs etcd."""


class Part(NamedTuple):
    """One call of a benchmark."""

    name: str
    command: str
    """The arguments of `python -m`."""
    smallest: str
    """Options that override those of the command in a smoke run."""
    seconds: int
    """About how long it takes on two cores."""
    peers: tuple[str, ...] = ()
    compared: int = 1
    """How many rows each operation must have at each load: one for each system."""
    is_compiled: bool = True

    def arguments(self, *, is_smoke: bool) -> list[str]:
        return f"{self.command} {self.smallest if is_smoke else ''}".split()

    def is_whole(self, rows: Sequence[Row]) -> bool:
        """A benchmark goes on without a peer that fails, but the page must not."""
        if self.name == "client":
            return any(row["client"].startswith("redis") for row in rows)
        cases = [
            (row.get("operation", row.get("workload")), row.get("outstanding")) for row in rows
        ]
        return bool(rows) and all(cases.count(each) >= self.compared for each in cases)


_SHORT = "--seconds 1 --repetitions 6 --warmup 0.5 --retries 6"
_LONG = "--seconds 2 --repetitions 5 --warmup 2 --retries 4"
_STORES = "--seconds 5 --repetitions 5 --warmup 2 --retries 10"
"""A repetition of two systems takes 10 s, within which a node stores and makes a checkpoint."""
_FULL = "--history full --keys 10000"
_ONCE = "--seconds 0.1 --repetitions 1 --warmup 0 --retries 0"
_CONTEST_ONCE = "--seconds 0.5 --repetitions 1 --warmup 0.5 --outstanding 64"


def _beside(name: str, peer: str, options: str, seconds: int) -> Part:
    return Part(
        name,
        f"bench peers --systems {peer} --operations {options}",
        f"{_ONCE} --outstanding 64 --keys 100",
        seconds,
        () if peer == "flo" else (peer,),
        compared=2,
    )


def _callers(name: str, peer: str, options: str, seconds: int) -> Part:
    return _beside(f"callers-{name}", peer, f"{options} --connections per-caller", seconds)


PARTS = (
    _callers("put", "etcd", f"put --outstanding 1,8,64 {_FULL} {_STORES}", 250),
    _callers("get", "etcd", f"get --outstanding 1,64 {_FULL} {_SHORT}", 120),
    _callers("interpreted", "etcd", f"put --outstanding 1,64 {_FULL} {_STORES}", 240)._replace(
        is_compiled=False
    ),
    _callers("ycsb", "etcd", f"ycsb-a,ycsb-b,ycsb-f --outstanding 64 {_FULL} {_STORES}", 260),
    _callers("queues", "rabbitmq", f"enqueue,consume --outstanding 64 {_STORES}", 170),
    _callers("streams", "nats", f"group --outstanding 64 {_STORES}", 110),
    _beside("put", "etcd", f"put {_LONG}", 120),
    _beside("get", "etcd", f"get {_SHORT}", 80),
    _beside("interpreted", "etcd", f"put --outstanding 1,64 {_LONG}", 95)._replace(
        is_compiled=False
    ),
    _beside("many-keys", "etcd", f"put --outstanding 64 --keys 1000000 {_LONG}", 150),
    _beside("ycsb", "etcd", f"ycsb-a,ycsb-b,ycsb-f --outstanding 64 {_SHORT}", 85),
    _beside("queues", "rabbitmq", f"enqueue,prefetch {_SHORT}", 180),
    _beside("single-messages", "rabbitmq", f"consume --outstanding 64 {_SHORT}", 55),
    # More appends in flight would measure a weakness of NATS 2.10, which gains little from them.
    _beside("appends", "nats", f"publish --outstanding 1 {_SHORT}", 30),
    _beside("streams", "nats", f"pull {_SHORT}", 80),
    _beside("single-records", "nats", f"group --outstanding 64 {_SHORT}", 35),
    Part(
        "redis",
        f"bench redis --systems redis-wait --operations set,list,lock --outstanding 64 {_STORES}",
        _ONCE,
        180,
        ("redis",),
        compared=2,
    ),
    _beside("equal", "flo", f"put {_SHORT}", 70),
    Part(
        "transactions",
        "bench transactions --seconds 1 --repetitions 4 --warmup 0.5",
        f"{_ONCE} --workloads transfer-8,hot --callers 8",
        80,
        ("etcd",),
        compared=2,
    ),
    Part(
        "watches",
        "bench.scenarios.watches --rounds 9",
        "--watches 100 --rounds 1",
        120,
        ("etcd",),
        compared=2,
    ),
    Part("expiry", "bench.scenarios.expiry", "--keys 100", 50),
    Part(
        "jobs",
        "bench runs --systems flo,celery --workloads job,call --seconds 2",
        _CONTEST_ONCE,
        95,
        ("celery", "redis"),
        compared=2,
    ),
    Part(
        "steps",
        "bench workflows --systems flo,restate --nodes 1 --workloads local,start",
        _CONTEST_ONCE,
        85,
        ("restate",),
        compared=2,
    ),
    Part("agent", "bench agent --systems flo", "--turns 3", 20),
    Part("agent-temporal", "bench agent --systems temporal", "--turns 3", 60, ("temporal",)),
    Part("maps", "bench maps --nodes 1", "--counts 100", 50),
    Part(
        "throttles", "bench flow-control --seconds 2", "--waiting 100 --rates 200 --seconds 0.1", 50
    ),
    Part("tags", "bench tags", "--count 200", 35),
    Part("client", "bench client-cost", "--operations 64 --repetitions 1", 90, ("redis",)),
    Part("kill", "bench failover --trials 6", "--trials 1", 40),
    Part("freeze", "bench failover --trials 6 --freeze", "--trials 1", 35),
)


def missing(peer: str) -> str | None:
    """Why a peer cannot run here, or None. Installs what its benchmark would install."""
    if peer in PEERS and (reason := PEERS[peer].missing()):
        return reason
    try:
        if peer == "redis":
            installed(REDIS)
        elif peer not in PEERS:
            system = (workflow_systems.SYSTEMS | run_systems.SYSTEMS)[peer]
            for requirement in system.requirements:
                installed(requirement)
            with system.serve(run_systems.ServerSetup(None, 1, 1, ())):
                pass
    except (NotInstalledError, RuntimeError, OSError) as error:
        return str(error)
    return None
