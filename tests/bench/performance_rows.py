"""Small results for each part of the performance page, in the shapes that the benchmarks write."""

SETTINGS = {"keys": 1_000_000, "rates": [10, 200], "count": 100_000}


def beside(peer, *operations, ops_s=12_000.4, loads=(1, 64), disturbed=0):
    ratio = {"median": 1.649, "lowest": 1.5, "highest": 2.0, "reps": [1.5, 1.649, 2.0]}
    paired = dict.fromkeys(("ops_s", "p99_ms", "server_cpu"), ratio) | {"disturbed": disturbed}
    common = {"p99_ms": 2.5, "errors": 0, "commits_least": 3, "commits_most": 4}
    return [
        {"operation": operation, "outstanding": load, **common, **own}
        for operation in operations
        for load in loads
        for own in (
            {"system": "flo", "ops_s": ops_s * load / 64},
            {"system": peer, "ops_s": 1, "version": "3.2.1", "paired": paired},
        )
    ]


def contest(peer, about, *workloads):
    return [
        {"system": system, "workload": workload, "outstanding": 64, "ops_s": ops_s, "about": about}
        for workload in workloads
        for system, ops_s in (("flo", 3000), (peer, 1000))
    ]


_WATCHES = {"watches": 10_000, "added_cpu_percents": [-9, 7, 37]} | dict.fromkeys(
    ("open_s", "servers_mib", "client_mib", "p50_ms", "p99_ms"), 3.0
)
_AGENT = {"turns": 100, "cpu_ms": 0.9, "log_bytes": 1381, "grown_mib": 0.2}

ROWS = {
    "callers-put": beside("etcd", "put", ops_s=7000, loads=(1, 8, 64)),
    "callers-get": beside("etcd", "get", ops_s=20_000),
    "callers-interpreted": beside("etcd", "put", ops_s=3000),
    "callers-ycsb": beside("etcd", "ycsb-a", loads=[64]),
    "callers-queues": beside("rabbitmq", "enqueue", "consume", loads=[64]),
    "callers-streams": beside("nats", "group", loads=[64]),
    "put": beside("etcd", "put"),
    "get": beside("etcd", "get", ops_s=70_000),
    "interpreted": beside("etcd", "put", ops_s=6000),
    "many-keys": beside("etcd", "put", loads=[64]),
    "ycsb": beside("etcd", "ycsb-a", disturbed=1),
    "queues": beside("rabbitmq", "enqueue", "prefetch"),
    "single-messages": beside("rabbitmq", "consume", loads=[64]),
    "appends": beside("nats", "publish", loads=(1,)),
    "streams": beside("nats", "pull"),
    "single-records": beside("nats", "group", loads=[64]),
    "redis": beside("redis-wait", "set", "lock"),
    "equal": beside("flo-peer", "put"),
    "transactions": beside("etcd", "transfer", "hot-8", loads=[64]),
    "watches": [_WATCHES, _WATCHES],
    "expiry": [{"keys": 50_000, "late_s": late_s} for late_s in (0.11, 2.8)],
    "jobs": contest("celery", "Redis 7.0.15, ONE node; celery[redis]==5.7.0", "job", "call"),
    "steps": contest("restate", "Restate 1.3.2, ONE node; restate-sdk==1.2.0", "local", "start"),
    "agent": [_AGENT],
    "agent-temporal": [_AGENT | {"cpu_ms": 5.7, "about": "temporalio==1.35.0; uvloop==0.24.0"}],
    "maps": [{"children": 10_000, "worker_us": 130, "log_bytes": 375, "worker_mib": 46}],
    "throttles": [
        {"percent": 99.5},
        {"percent": 98.9},
        {"name": "100", "keys": 10, "node_us": 680},
    ],
    "tags": [{"p50_ms": 2, "max_ms": 9}, {"p50_ms": 16, "max_ms": 28}],
    "client": [
        {"client": name, "operation": "put", "concurrency": 1, "clients": 1, "cpu_us_per_op": cost}
        for name, cost in (("flo", 148), ("flo.sync (threads)", 169), ("redis==5.2.1", 61))
    ],
    "kill": [{"gap_s": 0.05}, {"gap_s": 0.09}],
    "freeze": [{"gap_s": 0.41}, {"gap_s": 0.3}],
}
