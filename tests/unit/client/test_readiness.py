"""How the verdicts in a status document become a `Readiness`."""

import pytest

from flo import ConnectionFailedError, UnauthorizedError, _readiness
from flo._readiness import check_readiness

VITALS = {"unready": [], "incoming": [], "plan_revision": 4}
OLD = {"columns": ["partition", "leader", "takes_part", "broken", "learning"], "vitals": {}}


def status(own=(), peer=(), node=(), **fields):
    second = {"id": 2, "connected": True, "state": "active", "silent_s": 0.0, **dict(node)}
    return {
        "node_id": 1,
        "nodes": [{"id": 1, "connected": True}, second],
        "vitals": VITALS | dict(own),
        "reports": [{"node_id": 2, "vitals": VITALS | dict(peer)}],
        **fields,
    }


async def check(*answers, local=False, wait_s=0):
    left = list(answers)

    async def read():
        answer = left.pop(0) if len(left) > 1 else left[0]
        if isinstance(answer, Exception):
            raise answer
        return answer

    return await check_readiness(read, local=local, wait_s=wait_s)


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(_readiness, "_POLL_S", 0)


@pytest.mark.parametrize(
    ("document", "issue"),
    [
        (
            status(peer={"unready": [3, 65535]}),
            "node 2 has no ready replica of partitions 3, control",
        ),
        (status(peer={"unready": range(1000)}), "6, 7 and 992 more"),
        (
            status(own={"unready": [3], "incoming": [3]}),
            "node 1 has no ready replica of partition 3",
        ),
        (status(node={"connected": False}), "node 2 is unreachable from node 1"),
        (status(node={"state": "leaving"}), "node 2 is leaving"),
        (status(plan={"moving": [{"partition": 5}]}), "replicas are moving in partition 5"),
        (status(reports=[]), "node 2 has not reported its replicas"),
        (status(node={"silent_s": 900}), "node 2 has not reported its replicas"),
        (status(peer={"plan_revision": 5}), "nodes 2 and 1 know different plans"),
        (
            status(reports=[{"node_id": 2, "rows": [[0, 1, True, None, True]], **OLD}]),
            "partition 0",
        ),
    ],
)
async def test_what_the_cluster_lacks_does_not_make_a_member_unready(document, issue, monkeypatch):
    monkeypatch.setattr(_readiness, "_REPORT_WAIT_S", 0)
    found = await check(document)
    assert not found
    assert [issue in each for each in found.issues] == [True]
    assert await check(document, local=True)


async def test_a_member_needs_its_own_replicas():
    assert not await check(status(own={"unready": [3, 4], "incoming": [3]}), local=True)


async def test_a_peer_of_an_earlier_release_is_judged_by_its_rows():
    assert await check(status(reports=[{"node_id": 2, "rows": [[0, 1, True, None, False]], **OLD}]))


async def test_a_report_from_before_the_call_decides_nothing():
    earlier = status(node={"silent_s": 900})
    assert await check(earlier, status())
    assert not await check(earlier, status(node={"connected": False}))


async def test_an_outage_is_an_issue_and_a_refused_key_is_an_error():
    down = ConnectionFailedError("refused")
    assert (await check(down, status())).issues == ("no node responds: refused",)
    assert await check(down, status(peer={"unready": [0]}), status(), wait_s=60)
    with pytest.raises(UnauthorizedError):
        await check(UnauthorizedError(), wait_s=60)
