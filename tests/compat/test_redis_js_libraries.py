"""Unmodified JavaScript libraries for Redis work on three nodes, also while the leader is killed.

The programs count in their own memory how often a job runs, a lock has holders, a user is admitted
or a message arrives. They report what happened `too_rare` or `too_often`.
"""

import asyncio
import json
from contextlib import contextmanager

import pytest

from bench.harness.cluster_view import leader_of_database
from bench.harness.local_cluster import LocalCluster
from tests.compat.javascript import run_node, start_node
from tests.compat.kit import PROGRAMS

QUEUES = ("bullmq", "bull", "bee-queue")
LIMITERS = ("rate-limiter-flexible", "rate-limit-redis")
PUBLISHERS = ("socket.io", "socket.io-sharded")
LIBRARIES = (*QUEUES, "redlock", *LIMITERS, *PUBLISHERS, "socket.io-streams")
CASES = (
    *("order", "failures", "management", "failed-child", "stalled", "limiter", "relay"),
    "bull-management",
)
LARGE_CASES = ("bulk", "due-at-once", "bull-due-at-once", "stalled-at-once", "clean", "obliterate")
NO_ERRORS = {name: [] for name in LIBRARIES}
EXACT = {"errors": [], "too_rare": [], "too_often": []}


def leader_and_others(cluster):
    """The node that leads database 0, and the ports of the two others."""
    leader = asyncio.run(leader_of_database(cluster, 0))
    return leader, [port for node, port in cluster.client_ports.items() if node != leader]


def check_cases(ports, *names):
    results = json.loads(run_node(PROGRAMS / "redis_js" / "cases.cjs", *ports, *names))
    assert results == dict.fromkeys(names, "ok")


@contextmanager
def working(ports, balanced_to=0):
    """All libraries at work. Yields a function for the commands of programs/redis_js/work.cjs."""
    with start_node(PROGRAMS / "redis_js" / "work.cjs", *ports, balanced_to, *LIBRARIES) as program:

        def ask(command):
            print(command, file=program.stdin, flush=True)
            line = program.stdout.readline()
            assert line, program.stderr.read()
            return json.loads(line)

        try:
            yield ask
        finally:
            program.kill()


@pytest.mark.early
def test_clients_of_surviving_nodes_do_everything_exactly_once(cluster: LocalCluster) -> None:
    check_cases(leader_and_others(cluster)[1], *CASES)
    leader, ports = leader_and_others(cluster)
    with working(ports) as ask:
        assert ask("work") == NO_ERRORS
        assert asyncio.run(leader_of_database(cluster, 0)) == leader
        cluster.kill(leader)
        assert ask("work") == NO_ERRORS
        assert ask("stop") == dict.fromkeys(LIBRARIES, EXACT)


@pytest.mark.long
def test_clients_that_lose_replies_with_their_node_lose_no_job(cluster: LocalCluster) -> None:
    leader, ports = leader_and_others(cluster)
    with working(ports, balanced_to=cluster.client_ports[leader]) as ask:
        assert ask("work") == NO_ERRORS
        assert ask("mute") == NO_ERRORS
        cluster.kill(leader)
        ask("work")
        reports = ask("stop")

    for name, report in reports.items():
        # A program that is stuck or finds a wrong result says so in an assertion.
        wrong = [each for each in report["errors"] if each.startswith(("Assertion", "Reply"))]
        assert not wrong, name
    # A client sends again what has no reply: that may add a job twice, or count a request twice.
    for name in (*QUEUES, "redlock", "socket.io-streams"):
        assert reports[name]["too_rare"] == [], name
    for name in (*LIMITERS, "redlock"):
        assert reports[name]["too_often"] == [], name
    for name in ("bullmq", "bull"):
        assert not [job for job in reports[name]["too_often"] if job.startswith("named")], name


@pytest.mark.long
@pytest.mark.parametrize("name", LARGE_CASES)
def test_large_queues_stay_within_the_limits_of_a_script(cluster: LocalCluster, name: str) -> None:
    check_cases(leader_and_others(cluster)[1], name)
