"""Redis clients and transactions on real nodes that fail."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.transfers import AccountState, BalanceRead, Transfer
from bench.chaos.load import LoadContext
from bench.chaos.loads.redis import RedisLoad
from bench.chaos.loads.transactions import TransactionLoad
from bench.chaos.rounds import ChaosSettings, InconclusiveRun
from tests.chaos.kit import good_run_of

NAMES = ("kill a node", "cut answers of a node")


async def test_both_add_up_while_nodes_fail(tmp_path: Path) -> None:
    settings = ChaosSettings(1, rounds_max=len(NAMES), fault_s=(0.6, 0.8), names=NAMES)
    result = await good_run_of(tmp_path, settings, RedisLoad, TransactionLoad)
    assert {"redis", "transactions"} <= {each.subject for each in result.checks}
    assert (tmp_path / "cluster" / "state.txt").exists(), "a judge could still have failed the run"


def test_redis_clients_that_did_nothing_prove_nothing(tmp_path):
    cluster = SimpleNamespace(reach=ClientConnectSettings(""), partitions=1, directory=tmp_path)
    with pytest.raises(InconclusiveRun, match="MULTI, pop, read, script"):
        RedisLoad(LoadContext(cluster, seed=1)).judge(has_ended=True)


def test_no_leap_of_time_excuses_a_refused_commit_that_took_effect(tmp_path: Path) -> None:
    clocks = SimpleNamespace(unsteady=[(1.5, 1.6)])
    cluster = SimpleNamespace(
        reach=ClientConnectSettings(""), partitions=1, clocks=clocks, directory=tmp_path
    )
    load = TransactionLoad(LoadContext(cluster, seed=1))
    written = (AccountState(0, -5, 1, 1), AccountState(1, 5, 1, 1))
    refused = Transfer(1, (AccountState(0), AccountState(1)), written, start=1.0, end=2.0)
    load._banks[0].transfers.append(refused)
    load._banks[0].reads.append(BalanceRead(5.0, 6.0, written, count=1))
    with pytest.raises(Violation, match="not committed"):
        load.judge(has_ended=False)
