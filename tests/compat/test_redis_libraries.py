"""Unmodified libraries for Redis work on three nodes while the database's leader is killed."""

import asyncio
import json
from contextlib import ExitStack, contextmanager

from bench.harness.cluster_view import leader_of_database
from bench.harness.isolated_env import installed
from bench.harness.local_cluster import LocalCluster
from tests.compat.javascript import start_node
from tests.compat.kit import PROGRAMS, start_program
from tests.support.prerequisites import require_packages

PACKAGES = (
    "arq==0.28.0",
    # The newest that arq accepts.
    "redis==5.3.1",
    "django==5.2.20",
    "flask==3.1.3",
    "flask-session==0.8.0",
    "cachelib==0.17.2",
    "aiocache==0.12.3",
)
LIBRARIES = (
    *("django-cache", "django-sessions", "flask-session", "cachelib", "aiocache", "arq"),
    *("connect-redis", "keyv"),
)
NOTHING = {name: [] for name in LIBRARIES}


@contextmanager
def working(port, prefix):
    """All libraries at one port. Yields a function for the commands of programs/redis_work.py."""
    with require_packages():
        packages = installed(*PACKAGES)
    programs = []

    def ask(command):
        answers = {}
        for program in programs:
            assert program.poll() is None, program.stderr.read()
            print(command, file=program.stdin, flush=True)
            line = program.stdout.readline()
            assert line, program.stderr.read()
            answers |= json.loads(line)
        return answers

    with ExitStack() as stack:
        # Python is asked last, since Django clears the whole database.
        for start in (
            lambda: start_node(PROGRAMS / "redis_work.cjs", port, prefix),
            lambda: start_program("redis_work", packages, str(port), prefix),
        ):
            programs.append(stack.enter_context(start()))
            stack.callback(programs[-1].kill)
        yield ask


def test_nothing_acknowledged_is_lost_when_the_leader_is_killed(cluster: LocalCluster) -> None:
    leader = asyncio.run(leader_of_database(cluster, 0))
    with (
        working(cluster.client_ports[leader], "killed") as at_killed,
        working(cluster.client_ports[leader % 3 + 1], "survivor") as at_survivor,
    ):
        assert at_killed("start") == at_survivor("start") == NOTHING
        assert at_killed("work") == at_survivor("work") == NOTHING
        assert asyncio.run(leader_of_database(cluster, 0)) == leader
        cluster.kill(leader)
        assert at_survivor("work") == at_survivor("stop") == NOTHING
        assert at_survivor("check") == NOTHING

        cluster.start(leader)
        at_survivor("start")
        at_killed("work")
        assert at_survivor("stop") == NOTHING
        for library, errors in at_killed("stop").items():
            assert errors, f"{library} did not notice that its node was killed"
            wrong = [each for each in errors if each.startswith(("Assertion", "ResponseError"))]
            assert not wrong, library

        assert at_killed("check") == at_survivor("check") == NOTHING
        assert at_survivor("clear") == NOTHING
