"""Redis clients and transactions on real nodes that fail."""

from pathlib import Path

from bench.chaos.loads.redis import Redis
from bench.chaos.loads.transactions import Transactions
from bench.chaos.rounds import Settings
from tests.chaos.kit import good_run_of

NAMES = ("kill a node", "cut answers of a node")


async def test_both_add_up_while_nodes_fail(tmp_path: Path) -> None:
    settings = Settings(1, rounds_max=len(NAMES), fault_s=(0.6, 0.8), names=NAMES)
    result = await good_run_of(tmp_path, settings, Redis, Transactions)
    assert {"redis", "transactions"} <= {each.subject for each in result.checks}
