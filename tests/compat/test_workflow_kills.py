"""The official SDKs run workflows to their end while nodes are killed in their steps."""

from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import pytest

from flo.wire.runs import workflow as codecs
from tests.compat import go_workflows
from tests.compat.kit import run_with_faults, start_program

LONG = [pytest.mark.long, pytest.mark.timeout(900)]


class Killer(ThreadPoolExecutor):
    """Kills the nodes in turn. Each one starts again while the test continues."""

    def __init__(self, cluster, order):
        super().__init__(1)
        self.cluster, self.order = cluster, cycle(order)
        self.restart = self.submit(int)
        self.killed = []

    def kill(self):
        self.restart.result()
        self.killed.append(next(self.order))
        self.cluster.kill(self.killed[-1])
        self.restart = self.submit(self.cluster.start, self.killed[-1])

    def living_port(self):
        return self.cluster.client_ports[self.killed[-1] % 3 + 1 if self.killed else 1]


@pytest.mark.parametrize(
    ("steps", "order"),
    [
        pytest.param((1, 5), (1, 2), id="short", marks=pytest.mark.timeout(300)),
        *[pytest.param(range(7), each, marks=LONG) for each in ((1, 2, 3), (2, 3, 1), (3, 1, 2))],
    ],
)
def test_the_recorded_go_programs_get_the_same_answers(steps, order, cluster):
    """A step ends with the completion of its action, or with its signal."""
    with Killer(cluster, order) as killer:
        replay, step = go_workflows.Replay(killer.living_port), 0
        for call in go_workflows.recorded_calls():
            if call[0] in (go_workflows.COMPLETE, go_workflows.SIGNAL):
                if step in steps:
                    killer.kill()
                step += 1
            replay.call(*call)
        killer.restart.result()
    assert (step, len(killer.killed), len(set(replay.ids.values()))) == (7, len(steps), 8)


_ALL = ("reserve", "charge", "approval", "ship")


@pytest.mark.parametrize(
    ("steps", "order"),
    [
        pytest.param(_ALL[1:3], (2, 1), id="short", marks=pytest.mark.timeout(300)),
        *[pytest.param(_ALL, each, marks=LONG) for each in ((1, 2, 3), (2, 3, 1), (3, 1, 2))],
    ],
)
def test_the_official_python_sdk_runs_a_workflow(steps, order, official_sdk, cluster):
    """It is connected to node 1."""
    endpoint = f"127.0.0.1:{cluster.client_ports[1]}"
    with Killer(cluster, order) as killer:
        program = start_program("workflow_user", official_sdk, endpoint)
        seen = run_with_faults(program, lambda step: killer.kill() if step in steps else None)
        killer.restart.result()
    assert len(killer.killed) == len(steps)

    def rows(name, codec):
        return codec.decode_result(bytes.fromhex(seen.pop(name)), None)[0]

    runs, definitions = (
        rows("list_runs", codecs.LIST_RUNS),
        rows("list_definitions", codecs.LIST_DEFINITIONS),
    )
    assert [each[:3] for each in runs] == [(b"shipment-1", b"shipment", b"completed")]
    assert [each[:2] for each in definitions] == [(b"shipment", b"1.0.0")]
    kinds = [each.kind for each in rows("history", codecs.HISTORY)]
    assert (kinds[0], kinds[-1]) == (b"workflow_started", b"workflow_completed")
    assert [kinds.count(each) for each in (b"action_completed", b"signal_matched")] == [3, 1]
    assert seen == {
        "synced": "unchanged",
        "started": ["shipment-1"] * 2,
        "waiting": ["approval", "approved"],
        "ended": ["completed", "1.0.0", "ship"],
        "calls": [["reserve", {"sum": 1}], ["charge", {"sum": 2}], ["ship", {"sum": 10}]],
    }
