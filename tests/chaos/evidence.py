"""Checks that a load had enough to judge, and that no node logged an error of its own."""

from pathlib import Path

from bench.chaos.histories.deliveries import DeliveryCheckCounts
from bench.chaos.loads.queue_accounts import DeliveryHistory

_SURE_MIN = 0.5


def check_evidence(account: DeliveryHistory, evidence: DeliveryCheckCounts, faults: int) -> None:
    """Fails unless there was enough to judge. What clients do is spread so that there is."""
    told = (account.target.name, evidence, dict(account.counts))
    assert account.least() >= faults, told
    assert evidence.again >= faults, told
    assert evidence.certain >= 5 * faults, told
    assert evidence.sure >= _SURE_MIN * (evidence.delivered + evidence.again), told
    assert account.counts["given back"], told


def check_logs(directory: Path) -> None:
    """No node ran into a mistake of its own, not even one that it survived."""
    for log in directory.glob("node-*.log"):
        assert "Traceback" not in log.read_text(), log.read_text()
