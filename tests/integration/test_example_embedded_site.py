"""Three instances of examples/embedded_site under a ledger of writes and jobs.

Nothing acknowledged is lost, no write is applied twice, and every acknowledged job runs. A request
may fail only if it was in flight at a killed web worker, and a job may run again only if its
process or that process's node was killed. With `-rP`, pytest shows the counts.
"""

import json
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest

from cluster.testing import HeldPorts
from tests.integration.embedded_site_kit import WORKERS, Instance, Ledger, settled_terms
from tests.support.web_servers import HOST, node_pid, request

pytestmark = [pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]

RELOADS = 20


@pytest.fixture(scope="module", params=["plain", "preload"])
def instances(request, tmp_path_factory):
    folder, preload = tmp_path_factory.mktemp("site"), request.param == "preload"
    with HeldPorts(6) as held, ExitStack() as stack:
        cluster = ",".join(f"{n}={HOST}:{port}" for n, port in enumerate(held.numbers[3:], 1))
        instances = [
            Instance(folder / str(n), n, port, cluster, preload=preload)
            for n, port in enumerate(held.numbers[:3], 1)
        ]
        for instance in instances:
            stack.callback(instance.kill)
            instance.start_jobs()
        for instance in instances:
            instance.jobs.until(partial(node_pid, instance.directory))
            instance.start_web()
        for instance in instances:
            instance.workers()
        yield instances


@pytest.fixture
def ledger(instances):
    settled_terms(instances)
    return Ledger(instances)


def check(ledger):
    counts = ledger.check()
    sys.stdout.write(f"{counts}\n")
    return counts


def node_pids(instances):
    return [node_pid(each.directory) for each in instances]


@pytest.mark.timeout(900)
def test_reloads_fail_no_request_and_restart_no_node(instances, ledger):
    nodes = node_pids(instances)
    with ledger.load():
        for reload in range(RELOADS):
            instance = instances[reload % len(instances)]
            old = instance.workers()
            held = [ledger.hold(instance) for _ in range(reload % 2)]
            os.kill(instance.web.pid, signal.SIGHUP)
            instance.workers(without=old)
            ledger.progress()
            for entry in held:
                entry.finish()
            instance.until_gone(old)
    assert check(ledger)["excused failures"] == 0
    assert node_pids(instances) == nodes


def test_killed_workers_fail_only_their_own_requests(instances, ledger):
    nodes = node_pids(instances)
    with ledger.load():
        # One, two, and all four; among them is then the one that has started the node.
        for instance, victims in zip(instances, (1, 2, WORKERS), strict=True):
            killed = set(sorted(instance.workers())[:victims])
            held = ledger.hold(instance)
            for pid in killed:
                ledger.kill_web_worker(instance, pid)
            held.finish()
            ledger.kill_job_process(instance)
            instance.workers(without=killed)
            ledger.progress()
    assert check(ledger)["excused failures"] >= 1
    assert node_pids(instances) == nodes


def test_a_killed_node_fails_no_request(instances, ledger):
    workers = [each.workers() for each in instances]
    with ledger.load():
        for instance in instances:
            ledger.kill_node(instance)
            ledger.progress()
            settled_terms(instances)
    assert check(ledger)["excused failures"] == 0
    assert [each.workers() for each in instances] == workers


def test_two_instances_serve_while_the_third_is_killed_and_returns(instances, ledger):
    victim = instances[0]
    with ledger.load():
        held = ledger.hold(victim)
        ledger.kill_instance(victim)
        held.finish()
        for _ in range(10):
            ledger.progress()
        assert node_pid(victim.directory) is None
        victim.start_jobs()
        restarted = victim.jobs.until(lambda: node_pid(victim.directory))
        victim.start_web()
        victim.workers()
        ledger.serve(victim)
        ledger.progress()
        settled_terms(instances)
    assert check(ledger)["excused failures"] >= 1
    assert node_pid(victim.directory) == restarted


def test_busy_handlers_cause_no_election(instances, ledger):
    count = 100_000_000  # Several election timeouts, without releasing the GIL.
    with ledger.load(), ThreadPoolExecutor(WORKERS) as pool:
        terms = settled_terms(instances)
        calls = [
            pool.submit(request, instances[0].port, "GET", f"/sum/{count}") for _ in range(WORKERS)
        ]
        for status, body in (call.result() for call in calls):
            assert (status, json.loads(body)) == (200, {"sum": count * (count - 1) // 2})
    assert settled_terms(instances) == terms
    assert check(ledger)["excused failures"] == 0
