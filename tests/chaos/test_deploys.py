"""Rolling deploys and rollbacks, and their judge."""

import pytest

from bench.chaos.histories.deploys import judge_deploys
from bench.chaos.histories.explain import Violation
from bench.chaos.loads.runs import DurableRunLoad
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import good_run_of


async def test_a_deploy_blocks_a_run_that_ends_after_the_rollback(tmp_path):
    settings = ChaosSettings(
        1, rounds_max=1, fault_s=(0.1, 0.4), names=("deploy an inserted step",)
    )
    result = await good_run_of(tmp_path, settings, DurableRunLoad)
    (evidence,) = [each.evidence for each in result.checks if "deploy" in each.claim]
    assert "deploys and rollbacks: 1, seen to block a run: 1" in evidence


END = ["reserve a", "charge b", "ship c"]
SAID = [
    *("ran 7 reserve 9 x", "ran 7 reserve 10 a", "stored 7 reserve 10", "stored 7 reserve 12"),
    *("ran 7 charge 10 b", "stored 7 charge 10", "ran 7 ship 12 c", "stored 7 ship 12"),
]


@pytest.mark.parametrize(
    ("end", "line", "verdict"),
    [
        (END, "ran 7 reserve 11 d", "stored step reserve of order 7 ran again"),
        (END, "undone 7 charge 11", "a compensation ran"),
        (None, SAID[0], "has not ended"),
        ("a bad deploy", SAID[0], "has failed"),
        (["reserve a", "charge b", "charge b", "ship c"], SAID[0], "result of another"),
        (["reserve d", *END[1:]], SAID[0], "no execution"),
    ],
)
def test_judge_notices(end, line, verdict):
    assert judge_deploys({"7": END, "8": None}, SAID, has_ended=False) == 3
    with pytest.raises(Violation, match=verdict):
        judge_deploys({"7": end}, [*SAID, line], has_ended=True)
